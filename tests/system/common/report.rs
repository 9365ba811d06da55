//! Output of passing tests, above all why a test cannot run on this machine.

use std::io::Write as _;

/// Prints to the real standard error. The test harness hides what a passing test prints with `eprintln!`.
pub(crate) fn say(text: &str) {
    let line = format!("{text}\n");
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// Reports a test that cannot run on this machine. In CI, where every test must run, this fails the test.
pub(crate) fn skip(reason: &str) {
    let is_ci = std::env::var("CI").is_ok_and(|value| !matches!(&*value, "" | "0" | "false"));
    assert!(!is_ci, "CI may not skip this test: {reason}");
    let thread = std::thread::current();
    say(&format!(
        "SKIPPED {}: {reason}",
        thread.name().unwrap_or("a test")
    ));
}
