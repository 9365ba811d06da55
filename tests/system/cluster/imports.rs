//! An import applies each batch once, also if its seat fails.

use std::io::Write as _;
use std::process::{Command, Stdio};

use super::backups::run;
use super::nodes::Cluster;
use crate::common::server::binary;
use crate::common::writers::until;

/// Regression: with one partition, the old seat kept a piece that its successor got too.
#[test]
#[ignore = "second tier: a long fault test"]
fn a_list_of_several_pieces_is_not_doubled_by_a_seat_that_was_cut_off() {
    const ELEMENTS: u16 = 500;
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start_with(directory.path(), 3, &["cluster.partitions=1"]);
    let owners = cluster.owners(&["k".to_owned()]).remove("k").unwrap();
    let (seat, others) = owners.split_at(1);
    let wire = &mut cluster.wire(others[0]);
    run(wire, "QUORUM TIMEOUT 20000");
    // A list in an RDB file, with elements of 8 KiB. A piece has about 1 MiB.
    let element = [&[0x60, 0][..], &[b'x'; 8 << 10]].concat();
    let count = (0x4000 | ELEMENTS).to_be_bytes();
    let elements = element.repeat(ELEMENTS.into());
    let file = [&b"REDIS0004\x01\x01k"[..], &count, &elements, b"\xff"].concat();
    let (early, late) = file.split_at(3 << 19);

    let port = cluster.address(others[0]).1.to_string();
    let mut import = Command::new(binary())
        .args(["admin", "-p", &port, "import", "/dev/stdin"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut input = import.stdin.take().unwrap();
    input.write_all(early).unwrap();
    until("the first piece has arrived", || run(wire, "LLEN k") != "0");
    // The read can repair a piece that is not acknowledged yet. The cut must hit the next one.
    let reached = run(&mut cluster.wire(seat[0]), "SET marker 1; WAIT 2 0");
    assert!(reached.ends_with('2'), "{reached}");
    // The seat goes on hearing the others, so it takes the next piece before it notices.
    for other in others {
        cluster.cut_one_way(seat[0], *other);
    }
    input.write_all(late).unwrap();
    drop(input);
    assert!(import.wait().unwrap().success());

    cluster.heal();
    cluster.until_whole();
    assert_eq!(run(wire, "QUORUM R 3; LLEN k"), ELEMENTS.to_string());
}
