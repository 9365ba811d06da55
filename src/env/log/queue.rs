//! A bounded queue of log lines, and the thread that writes them out. Only that thread waits for the output.
//!
//! `tracing-appender` does not fit: it bounds lines instead of bytes, drops the newest ones, does not count failed
//! writes, and cannot be flushed from a panic hook.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::backlog::{Backlog, Source};
use super::{AUDIT_TARGET, json};
use crate::env::task;

/// Pause before the writer retries a non-blocking output that is full.
const RETRY_DELAY: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct Queue {
    state: Mutex<State>,
    /// Signalled when a line is added.
    filled: Condvar,
    /// Signalled when the writer has finished all lines.
    drained: Condvar,
}

#[derive(Debug, Default)]
struct State {
    ordinary: Backlog,
    /// Audit lines have their own room, so no other line displaces one.
    audit: Backlog,
    next_number: u64,
    is_writing: bool,
}

impl State {
    fn backlog(&mut self, is_audit: bool) -> &mut Backlog {
        if is_audit {
            &mut self.audit
        } else {
            &mut self.ordinary
        }
    }

    /// Whether the oldest line is an audit line.
    fn is_audit_next(&self) -> bool {
        let ordinary = self.ordinary.first_number().unwrap_or(u64::MAX);
        self.audit.first_number().is_some_and(|it| it < ordinary)
    }
}

impl Queue {
    /// Starts the thread that writes to `output` for the rest of the process.
    pub(super) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        task::thread("server-log", move || shared.write_lines(output))?;
        Ok(queue)
    }

    /// Adds a line without waiting. Only an audit line has a source.
    pub(super) fn push(&self, line: Vec<u8>, source: Option<Source>) {
        let mut state = self.state.lock();
        let number = state.next_number;
        state.next_number += 1;
        let backlog = state.backlog(source.is_some());
        backlog.push(source.unwrap_or_default(), number, line);
        self.filled.notify_one();
    }

    /// Waits until every line is written or dropped, or until the timeout.
    pub(super) fn flush(&self, timeout: Duration) {
        let is_busy =
            |state: &mut State| state.is_writing || state.ordinary.bytes + state.audit.bytes > 0;
        self.drained
            .wait_while_for(&mut self.state.lock(), is_busy, timeout);
    }

    /// Lines lost so far, to a full queue or to a failed write.
    pub(super) fn dropped(&self) -> u64 {
        let state = self.state.lock();
        state.ordinary.dropped + state.audit.dropped
    }

    fn write_lines(&self, mut output: impl Write) {
        let mut state = self.state.lock();
        loop {
            let is_audit = state.is_audit_next();
            let backlog = state.backlog(is_audit);
            let (dropped, gap) = (backlog.dropped, backlog.dropped - backlog.reported);
            let Some(mut line) = backlog.pop() else {
                state.is_writing = false;
                self.drained.notify_all();
                self.filled.wait(&mut state);
                continue;
            };
            state.is_writing = true;
            let written = MutexGuard::unlocked(&mut state, || {
                if gap > 0 {
                    line.splice(..0, gap_notice(gap, is_audit).into_bytes());
                }
                write_all(&mut output, &line)
            });
            let backlog = state.backlog(is_audit);
            match written {
                Ok(()) => backlog.reported = dropped,
                Err(_) => backlog.dropped += 1,
            }
        }
    }
}

/// The notice of a gap in the audit log has that log's target, so that a filter on the target keeps it.
fn gap_notice(lines: u64, is_audit: bool) -> String {
    let text = format!("{lines} log lines were dropped: standard error was full or closed");
    if is_audit {
        let object = json::line_with_target("WARN", AUDIT_TARGET, &text);
        return object.unwrap_or_else(|| format!("WARN {AUDIT_TARGET}: {text}\n"));
    }
    json::line("WARN", &text).unwrap_or_else(|| format!("WARN {text}\n"))
}

/// Like `Write::write_all`, but also waits for an output that the parent process has made non-blocking.
fn write_all(output: &mut impl Write, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match output.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => bytes = bytes.split_at(count).1,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(RETRY_DELAY),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::net::UnixStream;

    use super::*;
    use crate::env::log::backlog::BYTES_MAX;

    #[test]
    fn a_stalled_output_loses_the_oldest_lines_and_reports_each_gap() {
        const LINES: u64 = 4_000;
        for is_nonblocking in [false, true] {
            let (output, input) = UnixStream::pair().unwrap();
            output.set_nonblocking(is_nonblocking).unwrap();
            let queue = Queue::start(output).unwrap();
            for number in 0..LINES {
                queue.push(format!("{number:01000}\n").into_bytes(), None);
            }
            assert!(queue.state.lock().ordinary.bytes <= BYTES_MAX);
            queue.flush(Duration::from_millis(20));

            let (mut next, mut reported) = (0, 0);
            let mut lines = BufReader::new(input).lines();
            while next < LINES {
                let line = lines.next().unwrap().unwrap();
                if let Some(notice) = line.strip_prefix("WARN ") {
                    let gap: u64 = notice.split(' ').next().unwrap().parse().unwrap();
                    next += gap;
                    reported += gap;
                } else {
                    assert_eq!(line.parse(), Ok(next));
                    next += 1;
                }
            }
            assert!(0 < reported && reported < LINES - 1_000, "{reported}");
            assert_eq!(queue.dropped(), reported);
        }
    }

    #[test]
    fn failed_writes_are_counted() {
        let (input, output) = io::pipe().unwrap();
        drop(input);
        let queue = Queue::start(output).unwrap();
        (0..3).for_each(|_| queue.push(b"line\n".to_vec(), None));
        queue.flush(Duration::from_secs(30));
        assert_eq!(queue.dropped(), 3);
    }
}
