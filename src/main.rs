//! The `dynamo` binary.

use std::process::ExitCode;

use dynamo::env::log;

#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    let code = dynamo::cli::run().unwrap_or_else(|error| {
        for problem in told(&error).lines() {
            log::write_line(&format!("dynamo: {problem}"));
        }
        ExitCode::FAILURE
    });
    log::flush();
    code
}

/// Formats an error and its causes, omitting those that the message already includes.
fn told(error: &anyhow::Error) -> String {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
