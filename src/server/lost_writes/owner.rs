//! An owner's side of the search for lost writes: the internal request `receipts`.
//!
//! If a seat fails before it answers a forwarded write, the client's node (the *entry node*) asks the other owners
//! whether they have received that write. See `protocol::receipts`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::node::replication::routing_table::NodeIndex;
use crate::protocol::missed_keys::MissedKey;
use crate::protocol::receipts::{Holding, Report, RequestId};
use crate::repair::sender::Sending;
use crate::types::{NodeId, PartitionId};
use crate::version::wire::{Reader, put_varint};
use crate::worker::Worker;

/// The entry node's request for the state of some writes.
pub(super) struct Inquiry {
    /// The node that the writes were sent to, and how long ago.
    pub(super) seat: NodeId,
    pub(super) age_us: u64,
    /// The owner first copies the written keys to the other owners.
    pub(super) spreads: bool,
    pub(super) ids: Vec<RequestId>,
}

impl Inquiry {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.seat.0.to_le_bytes().to_vec();
        put_varint(&mut out, self.age_us);
        out.push(self.spreads.into());
        out.extend(self.ids.iter().flat_map(|id| id.encode()));
        out
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (seat, rest) = bytes.split_first_chunk()?;
        let mut reader = Reader::new(rest);
        Some(Self {
            seat: NodeId(u128::from_le_bytes(*seat)),
            age_us: reader.varint().ok()?,
            spreads: reader.byte().ok()? != 0,
            ids: reader
                .rest()
                .chunks(16)
                .map(RequestId::decode)
                .collect::<Option<_>>()?,
        })
    }

    /// Returns one report for each of `ids`, or `None` if copying the keys to the other owners failed.
    pub(super) async fn answer(&self, worker: &Worker) -> Option<Vec<Report>> {
        let node = &worker.node;
        let sent = (self.seat, node.mono_us().saturating_sub(self.age_us));
        let reports = node
            .receipts
            .report(&self.ids, sent, node.view.load().written);
        if self.spreads {
            self.spread(worker, reports.iter().map(|it| it.w).max()?)
                .await?;
        }
        Some(reports)
    }

    /// Sends the written keys to the other reachable owners, except the failed seat. Fails unless at least `w` owners
    /// then have each key.
    async fn spread(&self, worker: &Worker, w: u8) -> Option<()> {
        let (node, view) = (&worker.node, worker.node.view.load_full());
        let seat = view.index_of(self.seat);
        let others = |partition: PartitionId| {
            let mut owners = worker.refreshed().owners_up(partition);
            owners.retain(|owner| *owner != NodeIndex::ME && Some(*owner) != seat);
            (view.route(partition).mine && owners.len() + 1 >= usize::from(w)).then_some(owners)
        };
        let mut wanted: BTreeMap<NodeIndex, Vec<MissedKey>> = BTreeMap::new();
        for (database, key) in node.receipts.keys_of(&self.ids)? {
            let place = node.keyspace.place(&key);
            for owner in others(place.partition)? {
                wanted.entry(owner).or_default().push(MissedKey {
                    partition: place.partition,
                    database,
                    token: place.token,
                    key: key.to_vec().into(),
                });
            }
        }
        for (owner, keys) in wanted {
            let mut sending = Sending::new(worker, owner);
            for key in &keys {
                sending.has_room().await.then_some(())?;
                sending.send(key, true).await?;
            }
            sending.arrived().await.then_some(())?;
        }
        Some(())
    }
}

/// Answers another node's inquiry.
pub(in crate::server) async fn serve(worker: &Worker, body: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let inquiry = Inquiry::decode(body)?;
    // After this time, the entry node has stopped waiting for the answer.
    let limit = Duration::from_millis(2 * worker.node.view.load().request_timeout_ms);
    let reports = tokio::time::timeout(limit, inquiry.answer(worker)).await;
    for report in reports.ok()?? {
        let flags = u8::from(report.has_closed) | u8::from(report.has_restarted) << 1;
        out.extend_from_slice(&[report.holding as u8, report.w, flags]);
        put_varint(&mut out, report.reply.len() as u64);
        out.extend_from_slice(&report.reply);
    }
    Some(out)
}

pub(super) fn decode_reports(bytes: &[u8]) -> Option<Vec<Report>> {
    let (mut reader, mut reports) = (Reader::new(bytes), Vec::new());
    while !reader.is_empty() {
        let &[holding, w, flags] = reader.bytes(3).ok()?.first_chunk::<3>()?;
        let length = reader.varint().ok()?;
        reports.push(Report {
            holding: match holding {
                0 => Holding::Nothing,
                1 => Holding::Pending,
                2 => Holding::Clean,
                _ => Holding::Trace,
            },
            w,
            reply: reader.bytes(length).ok()?.to_vec(),
            has_closed: flags & 1 != 0,
            has_restarted: flags & 2 != 0,
        });
    }
    Some(reports)
}
