//! A bounded queue of log lines, and the thread that writes them out. Only that thread waits for the output.
//!
//! `tracing-appender` does not fit: it bounds lines instead of bytes, drops the newest ones, does not count failed
//! writes, and cannot be flushed from a panic hook.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::env::task;

/// Memory for lines that wait: several thousand ordinary lines.
const QUEUED_BYTES_MAX: usize = 1 << 20;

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
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    is_writing: bool,
    dropped: u64,
}

impl Queue {
    /// Starts the thread that writes to `output` for the rest of the process.
    pub(super) fn start(output: impl Write + Send + 'static) -> io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let shared = Arc::clone(&queue);
        task::thread("server-log", move || shared.write_lines(output))?;
        Ok(queue)
    }

    /// Adds a line without waiting. A full queue drops its oldest lines, so the reason for an exit is never dropped.
    pub(super) fn push(&self, line: Vec<u8>) {
        let mut state = self.state.lock();
        state.bytes += line.len();
        while state.bytes > QUEUED_BYTES_MAX
            && let Some(oldest) = state.lines.pop_front()
        {
            state.bytes -= oldest.len();
            state.dropped += 1;
        }
        state.lines.push_back(line);
        self.filled.notify_one();
    }

    /// Waits until every line is written or dropped, or until the timeout.
    pub(super) fn flush(&self, timeout: Duration) {
        let is_busy = |state: &mut State| state.is_writing || !state.lines.is_empty();
        self.drained
            .wait_while_for(&mut self.state.lock(), is_busy, timeout);
    }

    /// Lines lost so far, to a full queue or to a failed write.
    pub(super) fn dropped(&self) -> u64 {
        self.state.lock().dropped
    }

    fn write_lines(&self, mut output: impl Write) {
        let mut reported = 0;
        let mut state = self.state.lock();
        loop {
            let Some(mut line) = state.lines.pop_front() else {
                state.is_writing = false;
                self.drained.notify_all();
                self.filled.wait(&mut state);
                continue;
            };
            state.bytes -= line.len();
            state.is_writing = true;
            let dropped = state.dropped;
            let written = MutexGuard::unlocked(&mut state, || {
                if dropped > reported {
                    let gap = dropped - reported;
                    let text =
                        format!("{gap} log lines were dropped: standard error was full or closed");
                    let notice = super::json::line("WARN", &text);
                    let notice = notice.unwrap_or_else(|| format!("WARN {text}\n"));
                    line.splice(..0, notice.into_bytes());
                }
                write_all(&mut output, &line)
            });
            match written {
                Ok(()) => reported = dropped,
                Err(_) => state.dropped += 1,
            }
        }
    }
}

/// Like `Write::write_all`, but also waits for an output that the parent process has made non-blocking.
fn write_all(output: &mut impl Write, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match output.write(bytes) {
            Ok(0) => return Err(ErrorKind::WriteZero.into()),
            Ok(count) => bytes = bytes.get(count..).unwrap_or_default(),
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

    #[test]
    fn a_stalled_output_loses_the_oldest_lines_and_reports_each_gap() {
        const LINES: u64 = 4_000;
        for is_nonblocking in [false, true] {
            let (output, input) = UnixStream::pair().unwrap();
            output.set_nonblocking(is_nonblocking).unwrap();
            let queue = Queue::start(output).unwrap();
            for number in 0..LINES {
                queue.push(format!("{number:01000}\n").into_bytes());
            }
            assert!(queue.state.lock().bytes <= QUEUED_BYTES_MAX);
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
        (0..3).for_each(|_| queue.push(b"line\n".to_vec()));
        queue.flush(Duration::from_secs(30));
        assert_eq!(queue.dropped(), 3);
    }
}
