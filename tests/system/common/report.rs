//! What a test has to say although it passes: seeds that were run, and what could not be tested here. `cargo test`
//! shows nothing of that, so it goes to a file as well, which `.ci/run` shows in the end.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;

/// Says a line, or several.
pub(crate) fn say(text: &str) {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join("report.txt");
    let opened = File::options().create(true).append(true).open(file);
    // One write: other tests say something at the same time.
    let said = opened.and_then(|mut file| file.write_all(format!("{text}\n").as_bytes()));
    assert!(said.is_ok(), "{text}: {said:?}");
    #[allow(clippy::print_stdout, reason = "for whoever looks at one test")]
    {
        println!("{text}");
    }
}

/// Reports a test that cannot run on this machine. In CI, where every test must run, this fails the test.
#[allow(dead_code, reason = "not every test binary skips tests")]
pub(crate) fn skip(reason: &str) {
    let is_ci = std::env::var("CI").is_ok_and(|value| !matches!(&*value, "" | "0" | "false"));
    assert!(!is_ci, "CI may not skip this test: {reason}");
    say(&format!("SKIPPED, {reason}"));
}
