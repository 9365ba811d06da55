//! Signal handlers. Once a handler is installed, its signal no longer kills the process.

use std::sync::Arc;

use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::node::Node;
use crate::node::control::credentials::reload_files;

/// Keeps the process alive when its terminal closes (SIGHUP) or its log file reaches `ulimit -f` (SIGXFSZ).
/// The write fails instead. Returns the stream of SIGHUPs, for [`reload_on`].
pub(super) fn ignore_output_signals(runtime: &Runtime) -> std::io::Result<Signal> {
    let _context = runtime.enter();
    let file_too_large = SignalKind::from_raw(rustix::process::Signal::XFSZ.as_raw());
    drop(signal(file_too_large)?);
    signal(SignalKind::hangup())
}

/// Reloads the node's files after each SIGHUP, including one that came while the node was starting.
pub(super) async fn reload_on(mut hangups: Signal, node: Arc<Node>) {
    while hangups.recv().await.is_some() {
        reload_files(&node);
    }
}

/// SIGTERM and SIGINT.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(super) fn new() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for a signal and returns its name. A signal received since the last call counts.
    pub(super) async fn next(&mut self) -> &'static str {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }

    /// Waits until the process is told to stop.
    pub(super) async fn stop(&mut self) {
        let name = self.next().await;
        tracing::info!("{name}: stopping");
    }
}
