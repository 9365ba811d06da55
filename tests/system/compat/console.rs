//! The console in a real browser: `compat/console.mjs`.

use std::process::Command;

use super::{compat, root, run};
use crate::common::needs::{find_program, require};
use crate::common::ports::free_ports;
use crate::common::server::binary;

#[test]
#[ignore = "second tier: the browser"]
fn the_console_shows_a_partition_and_resolves_its_siblings() {
    require!(Program("chromium"), Part("node"));
    run(Command::new("node")
        .arg(compat().join("console.mjs"))
        .args([binary(), find_program("chromium").unwrap()])
        .arg(free_ports(5).to_string())
        .env("COMPAT_DIR", root().join("target/compat")));
}
