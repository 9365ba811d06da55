//! The console in a real browser: `compat/console.mjs`.

use std::process::Command;

use super::{compat, consecutive_ports, root, run, set_up};
use crate::common::report::skip;
use crate::common::server::binary;

#[test]
fn the_console_shows_a_partition_and_resolves_its_siblings() {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|folder| folder.join("chromium"));
    let Some(chromium) = candidates.find(|it| it.is_file()) else {
        return skip("the console's browser test needs `chromium` on PATH");
    };
    set_up();
    run(Command::new("node")
        .arg(compat().join("console.mjs"))
        .args([binary(), chromium])
        .arg(consecutive_ports(5).to_string())
        .env("COMPAT_DIR", root().join("target/compat")));
}
