//! A disk that fills up at any byte of a group, a seal or a segment header.

use super::*;

/// What a restart finds after a crash at this moment.
pub(super) fn recovered(disk: &SimDisk, survival: Survival) -> u64 {
    let disk = disk.copy();
    disk.crash(survival);
    disk.set_capacity(None);
    let (_, recovery) = Log::open(disk.clone(), config()).unwrap();
    assert!(replayed(&disk).into_iter().eq(1..=recovery.last_sequence));
    recovery.last_sequence
}

#[test]
#[ignore = "second tier: slow"]
fn the_log_resumes_wherever_the_disk_fills_and_is_a_prefix_meanwhile() {
    for mut capacity in 60..700 {
        let disk = SimDisk::new();
        let (mut log, _) = Log::open(disk.clone(), config()).unwrap();
        disk.set_capacity(Some(capacity));
        let (mut prepared, mut written) = (None, 0);
        for group in 1..=12 {
            let (count, bytes) = payload(group);
            match log.append_group(WallMs(1000 + group), count, &bytes) {
                Ok(sequence) => written = sequence,
                Err(error) => assert_eq!(error.queued().unwrap(), group),
            }
            // A rotation begins before one group and ends after it, as in a node.
            if let Some(prepared) = prepared.take() {
                log.rotate(prepared, WallMs(1)).unwrap();
            } else if log.is_full() {
                prepared = log.rotation().and_then(Rotation::prepare).ok();
            }
        }
        assert!(written < 12, "{capacity} bytes");
        assert_eq!(log.sync().unwrap().sequence, written);
        assert_eq!(recovered(&disk, Survival::Synced), written);
        // Room comes back in small steps.
        while let Err(error) = log.resume() {
            assert_eq!(error.queued().unwrap(), 12);
            assert!(recovered(&disk, Survival::Torn(capacity)) >= written);
            capacity += 97;
            disk.set_capacity(Some(capacity));
        }
        disk.set_capacity(None);
        assert_eq!(append(&mut log, 8), 8);
        log.sync().unwrap();
        assert_eq!(recovered(&disk, Survival::Synced), 20);
    }
}

#[test]
fn an_fsync_that_reports_a_full_disk_still_fails_the_log() {
    let disk = SimDisk::new();
    let (mut log, _) = Log::open(disk.clone(), config()).unwrap();
    let prepared = log.rotation().unwrap().prepare().unwrap();
    disk.script(Some(Operation::Write), 1, Fault::Short(3));
    log.rotate(prepared, WallMs(1)).unwrap();
    let full = Fault::Fail(io::ErrorKind::StorageFull);
    disk.script(Some(Operation::Sync), 1, full);
    for _ in 0..2 {
        assert!(matches!(log.resume(), Err(LogError::Failed(_))));
    }
}
