//! How the operator ends a tool that follows a source, to switch the application over.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::progress::note;
use crate::cli::signals::Signals;
use crate::env::task;

/// The first SIGINT or SIGTERM sets the flag, and the second ends the process with the message `aborted`.
pub(super) fn watch_signals(aborted: &'static str) -> io::Result<Arc<AtomicBool>> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build()?;
    let mut signals = runtime.block_on(async { Signals::new() })?;
    let is_finishing = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&is_finishing);
    task::thread("signals", move || {
        runtime.block_on(signals.next());
        note(
            "finishing once the source takes no more writes and the lag is zero; press Ctrl-C again to abort",
        );
        flag.store(true, Ordering::Relaxed);
        runtime.block_on(signals.next());
        note(aborted);
        std::process::exit(1);
    })?;
    Ok(is_finishing)
}
