//! A light load on a large LSM tree is flushed rarely. Its writes survive a kill, and deletes still free their space.

use std::time::{Duration, Instant};

use super::pressure::info;
use crate::common::server::Launch;
use crate::common::wire::Reply;
use crate::common::writers::until;

const KEYS: usize = 4_000;

#[test]
#[ignore = "second tier: waits for the flusher's timers"]
fn a_trickle_is_not_flushed_but_a_mass_delete_frees_its_space() {
    let directory = tempfile::tempdir().unwrap();
    let launch = Launch::fjall(directory.path(), "os");
    let server = launch.start();
    let figure = |name| info(&server, name).parse::<u64>().unwrap();
    let (mut wire, value) = (server.connect(), vec![7; 20_000]);
    for key in 0..KEYS {
        wire.call(&[b"SET", key.to_string().as_bytes(), &value])
            .unwrap();
    }
    wire.ask("SAVE").unwrap();
    let (flushes, full, began) = (figure("drains"), figure("tree_bytes"), Instant::now());
    let (mut writer, mut length) = (server.connect(), Reply::Integer(0));
    let mut trickle = || length = writer.ask("APPEND trickle x").unwrap();
    until("a small tree would have been flushed twice", || {
        trickle();
        began.elapsed() > Duration::from_secs(21)
    });
    // A stall of this test counts as a lull.
    assert!(figure("drains") <= flushes + 1);
    for key in 0..KEYS * 2 / 5 {
        wire.ask(&format!("DEL {key}")).unwrap();
    }
    until("the space is free", || {
        trickle();
        figure("tree_bytes") < full - (25 << 20)
    });
    server.kill();
    assert_eq!(
        launch.start().connect().ask("STRLEN trickle").unwrap(),
        length
    );
}
