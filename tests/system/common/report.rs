//! Output of passing tests.

use std::io::Write as _;

/// Prints to the real standard error. The test harness hides what a passing test prints with `eprintln!`.
pub(crate) fn say(text: &str) {
    let line = format!("{text}\n");
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
