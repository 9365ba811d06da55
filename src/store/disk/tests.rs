//! A contract test for both disks, and tests of simulated faults.

use super::simulated::{Fault, Operation, SimDisk, Survival};
use super::*;

fn contract<D: Disk>(disk: &D) {
    let file = disk.create("b").unwrap();
    assert!(disk.create("b").is_err(), "a taken name is refused");
    disk.create("a").unwrap();
    assert_eq!(disk.list().unwrap(), ["a", "b"]);
    file.append([b"one", b"two"]).unwrap();
    file.append([b"", b""]).unwrap();
    file.write_at(1, b"X").unwrap();
    file.append([b"", b"three"]).unwrap();
    file.sync().unwrap();
    assert_eq!(disk.read("b").unwrap(), b"oXetwothree");
    assert_eq!(disk.read_range("b", 3, 3).unwrap(), b"two");
    assert_eq!(disk.read_range("b", 9, 100).unwrap(), b"ee");
    assert_eq!(disk.read_range("b", 90, 100).unwrap(), b"");
    drop(file);
    disk.truncate("b", 6).unwrap();
    assert_eq!(disk.length("b").unwrap(), 6);
    let again = disk.open("b").unwrap();
    again.append([b"!", b""]).unwrap();
    assert_eq!(disk.read("b").unwrap(), b"oXetwo!");
    disk.rename("b", "a").unwrap();
    disk.sync_directory().unwrap();
    assert_eq!(disk.list().unwrap(), ["a"]);
    assert_eq!(disk.read("a").unwrap(), b"oXetwo!");
    assert!(disk.open("b").is_err() && disk.unlink("b").is_err());
    disk.unlink("a").unwrap();
    assert!(disk.list().unwrap().is_empty());
    assert!(disk.free_space().unwrap() > 0);
}

#[test]
fn a_real_directory_keeps_the_contract() {
    let directory = tempfile::tempdir().unwrap();
    contract(&RealDisk::open_directory(directory.path().join("new")).unwrap());
}

#[test]
fn a_simulated_directory_keeps_the_contract() {
    contract(&SimDisk::new());
}

#[test]
fn a_crash_loses_what_was_not_synced() {
    let disk = SimDisk::new();
    let file = disk.create("f").unwrap();
    file.append([b"kept", b""]).unwrap();
    file.sync().unwrap();
    file.append([b"lost", b""]).unwrap();
    let killed = disk.copy();
    killed.crash(Survival::All);
    assert_eq!(killed.read("f").unwrap(), b"keptlost");
    for seed in 0..50 {
        let torn = disk.copy();
        torn.crash(Survival::Torn(seed));
        assert!(torn.read("f").unwrap().starts_with(b"kept"));
    }
    disk.crash(Survival::Synced);
    assert_eq!(disk.read("f").unwrap(), b"kept");
    assert!(
        file.append([b"x", b""]).is_err(),
        "a crash invalidates open files"
    );
}

#[test]
fn retrying_a_failed_sync_does_not_make_data_durable() {
    let disk = SimDisk::new();
    let file = disk.create("f").unwrap();
    file.append([b"gone", b""]).unwrap();
    disk.script(Some(Operation::Sync), 1, Fault::Fail(io::ErrorKind::Other));
    assert!(file.sync().is_err());
    file.sync().unwrap();
    disk.crash(Survival::Synced);
    assert_eq!(disk.read("f").unwrap(), b"");
}

#[test]
fn short_writes_and_full_disks_are_simulated() {
    let disk = SimDisk::new();
    let file = disk.create("f").unwrap();
    disk.script(Some(Operation::Write), 2, Fault::Short(3));
    file.append([b"abcdef", b""]).unwrap();
    assert!(file.append([b"ghi", b"jkl"]).is_err());
    assert_eq!(disk.read("f").unwrap(), b"abcdefghi");
    disk.set_capacity(Some(10));
    assert_eq!(disk.free_space().unwrap(), 1);
    assert_eq!(
        file.append([b"xy", b""]).unwrap_err().kind(),
        io::ErrorKind::StorageFull
    );
}

/// Regression test: one unreadable sector made the entire file unreadable.
#[test]
fn only_unreadable_pages_are_replaced_by_zeros() {
    let whole: Vec<u8> = (0..10_000_u32).map(|at| (at % 250) as u8 + 1).collect();
    let fails_with = |errno: Errno| {
        read_around(whole.len(), |at, page| {
            let at = at as usize;
            page.copy_from_slice(&whole[at..at + page.len()]);
            if (at..at + page.len()).contains(&5_000) {
                return Err(errno.into());
            }
            Ok(())
        })
    };
    let read = fails_with(Errno::IO).unwrap();
    let expected = [&whole[..4_096], &[0; 4_096], &whole[8_192..]].concat();
    assert!(read == expected);
    assert!(
        fails_with(Errno::MFILE).is_err(),
        "other errors are returned"
    );
}
