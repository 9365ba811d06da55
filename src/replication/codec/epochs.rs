//! Wire format of seat epochs.
//!
//! Epochs travel as frame extensions: with writes to a replica that has not promised them yet, in acknowledgements of
//! writes from a non-seat, and in answers to an unseated coordinator. None of those is sent while every partition has
//! its seat. Epochs also go with the receipts of writes that decide.
//!
//! ```text
//!   frame                 tag   field
//!   apply                  1    stamps: entries, one for each partition whose writes need an epoch
//!                          2    empty: requests an acknowledgement after the receiver's fsync
//!                          3    empty: nothing waits for the acknowledgement before that
//!                          4    empty: nothing waits for the acknowledgement at all (`pairing.rs`)
//!   receipts               1    decided: entries, the epochs under which the writes have decided
//!   ack                    1    notices: entries, the sender's promised epochs for the written partitions
//!                          2    shadowed: count, numbers of shadowed operations
//!                          3    empty: the sender may have lost data or promises
//!                          4    empty: the sender has no disk
//!                          5    the sender's monotonic clock, in microseconds (8 bytes)
//!                          6    the sender's offer (`pairing.rs`)
//!                          7    interrupted: count, partitions with a notice, if the sender's previous promise was
//!                               not to the writer
//!                          8    served: count, partitions with a notice that the sender has coordinated since
//!   read                   1    empty: requests the promised epochs
//!   read-answer            1    promises: for each item in order, hlc (varint), node (16 bytes)
//!                          2    unheard: count, numbers of items that the sender lacks, and may have lost
//!                          4    locked: count, numbers of items whose keys a transaction has locked
//!                          6    digests: see `DIGESTS`
//!
//!   entries = count (varint), count × (partition (varint), hlc (varint), node (16 bytes))
//! ```
//!
//! An *epoch* identifies one claim to a partition's seat. A replica's *promise* is the latest epoch that it has
//! accepted. A *stamp* is the writer's epoch, and a *notice* tells the writer that the replica has promised another.
//!
//! An operation is *shadowed* if a sibling with a later timestamp hides it. Each kind of frame has its own tags, so
//! several constants share a value.

use super::{Malformed, finish, put_numbers};
use crate::protocol::seat::{Epoch, MAX_PARTITIONS};
use crate::types::{Hlc, NodeId, PartitionId};
use crate::version::wire::{Reader, put_varint};

/// On apply frames: the sender's epochs that the receiver has not promised yet.
pub(in crate::replication) const STAMPS: u64 = 1;
/// On apply frames: the sender wants another acknowledgement after the fsync.
pub(in crate::replication) const DISK: u64 = 2;
/// On apply frames with `DISK`: nothing waits for the first acknowledgement, so both may share a message.
pub(in crate::replication) const ONLY_FSYNC: u64 = 3;
/// On apply frames: the receiver holds its acknowledgement until it is hurried.
pub(in crate::replication) const UNAWAITED: u64 = 4;
/// On frames of receipts: the sender's epochs, for the partitions in which their writes have decided.
pub(in crate::replication) const DECIDED: u64 = 1;
/// On acknowledgements: the replica's promised epochs, for partitions whose seat the writer does not hold.
pub(super) const NOTICES: u64 = 1;
/// On acknowledgements: the operations that a sibling shadows.
pub(super) const SHADOWED: u64 = 2;
/// On acknowledgements to a peer that has asked for an fsync: the replica must not count towards a majority.
pub(in crate::replication) const ABSTAINS: u64 = 3;
/// Likewise: the replica has no disk, and will acknowledge no fsync.
pub(in crate::replication) const DISKLESS: u64 = 4;
/// On acknowledgements with a notice or a shadowed operation: the replica's clock, for the writer's client lease.
pub(in crate::replication) const UPTIME: u64 = 5;
/// On acknowledgements: see `Acknowledged::interrupted` and `Acknowledged::served`.
pub(super) const INTERRUPTED: u64 = 7;
pub(super) const SERVED: u64 = 8;
/// On reads: requests the replica's promised epochs. On their answers: holds those epochs.
pub(in crate::replication) const PROMISES: u64 = 1;
/// On answers to reads: the answers that do not count towards R.
pub(in crate::replication) const UNHEARD: u64 = 2;
/// On answers to reads: the keys that a transaction has locked at this seat. Sent only if all members support
/// transactions.
pub(in crate::replication) const LOCKED: u64 = 4;
/// On answers to reads: the replica's own digests, each after its request's number, in the order of the answers.
pub(in crate::replication) const DIGESTS: u64 = 6;

/// An epoch for each of some partitions.
pub type Epochs = Vec<(PartitionId, Epoch)>;

fn put_epoch(out: &mut Vec<u8>, epoch: Epoch) {
    put_varint(out, epoch.hlc.0);
    out.extend_from_slice(&epoch.node.0.to_le_bytes());
}

fn take_epoch(reader: &mut Reader<'_>) -> Result<Epoch, Malformed> {
    let hlc = Hlc(reader.varint()?);
    let mut node = [0; 16];
    node.copy_from_slice(reader.bytes(16)?);
    Ok(Epoch {
        hlc,
        node: NodeId(u128::from_le_bytes(node)),
    })
}

/// Encodes stamps or notices, which must be sorted by partition.
pub(in crate::replication) fn put_epochs(epochs: &[(PartitionId, Epoch)]) -> Vec<u8> {
    let mut out = Vec::with_capacity(4 + epochs.len() * 28);
    put_varint(&mut out, epochs.len() as u64);
    for (partition, epoch) in epochs {
        put_varint(&mut out, u64::from(partition.0));
        put_epoch(&mut out, *epoch);
    }
    out
}

/// Decodes stamps or notices. Partitions must ascend and be below `MAX_PARTITIONS`.
pub(in crate::replication) fn take_epochs(field: &[u8]) -> Result<Epochs, Malformed> {
    let mut reader = Reader::new(field);
    let mut epochs = Epochs::new();
    for _ in 0..reader.varint()? {
        let id = u16::try_from(reader.varint()?).map_err(|_| Malformed)?;
        let after = epochs.last().is_none_or(|(before, _)| before.0 < id);
        if id >= MAX_PARTITIONS || !after {
            return Err(Malformed);
        }
        epochs.push((PartitionId(id), take_epoch(&mut reader)?));
    }
    finish(&reader, epochs)
}

/// Encodes a list of request numbers, for the `SHADOWED`, `UNHEARD` and `LOCKED` extensions.
pub(in crate::replication) fn put_number_list(numbers: &[u64]) -> Vec<u8> {
    let mut out = Vec::new();
    put_numbers(&mut out, &[numbers.len() as u64]);
    put_numbers(&mut out, numbers);
    out
}

/// Decodes a list of request numbers.
pub(in crate::replication) fn take_number_list(field: &[u8]) -> Result<Vec<u64>, Malformed> {
    let mut reader = Reader::new(field);
    let mut numbers = Vec::new();
    for _ in 0..reader.varint()? {
        numbers.push(reader.varint()?);
    }
    finish(&reader, numbers)
}

/// Encodes the promised epoch of each read item's partition.
pub(in crate::replication) fn put_promises(promises: &[Epoch]) -> Vec<u8> {
    let mut out = Vec::new();
    for epoch in promises {
        put_epoch(&mut out, *epoch);
    }
    out
}

/// Decodes the promised epochs.
pub(in crate::replication) fn take_promises(field: &[u8]) -> Result<Vec<Epoch>, Malformed> {
    let mut reader = Reader::new(field);
    let mut promises = Vec::new();
    while !reader.is_empty() {
        promises.push(take_epoch(&mut reader)?);
    }
    Ok(promises)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::types::hex;

    fn epoch(hlc: u64, node: u128) -> Epoch {
        Epoch {
            hlc: Hlc(hlc),
            node: NodeId(node),
        }
    }

    #[test]
    fn version_1_is_frozen() {
        let epochs = [
            (PartitionId(3), epoch(300, 7)),
            (PartitionId(4095), epoch(0x0123_4567_89ab_0001, u128::MAX)),
        ];
        let fields = [
            put_epochs(&epochs),
            put_number_list(&[5, 1_000]),
            put_promises(&[epoch(1, 2), Epoch::NONE]),
        ];
        let text = include_str!("../../../tests/fixtures/epochs_v1.hex");
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines, fields.each_ref().map(|field| hex(field)));
        assert_eq!(take_epochs(&fields[0]), Ok(epochs.to_vec()));
        assert_eq!(take_number_list(&fields[1]), Ok(vec![5, 1_000]));
        assert_eq!(
            take_promises(&fields[2]),
            Ok(vec![epoch(1, 2), Epoch::NONE])
        );
    }

    #[test]
    fn partitions_out_of_order_or_range_are_refused() {
        let twice = put_epochs(&[(PartitionId(3), epoch(1, 1)), (PartitionId(3), epoch(2, 1))]);
        assert_eq!(take_epochs(&twice), Err(Malformed));
        let beyond = put_epochs(&[(PartitionId(4096), epoch(1, 1))]);
        assert_eq!(take_epochs(&beyond), Err(Malformed));
    }

    proptest! {
        #[test]
        fn any_bytes_are_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            if let Ok(epochs) = take_epochs(&bytes) {
                prop_assert_eq!(put_epochs(&epochs), bytes.clone());
            }
            if let Ok(numbers) = take_number_list(&bytes) {
                prop_assert_eq!(put_number_list(&numbers), bytes.clone());
            }
            if let Ok(promises) = take_promises(&bytes) {
                prop_assert_eq!(put_promises(&promises), bytes);
            }
        }
    }
}
