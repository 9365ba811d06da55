//! Tasks and threads, each with a name that an operator sees in `top -H`.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::pin::Pin;
use std::str::FromStr;
use std::thread::JoinHandle;

/// Starts a named thread. A panic in any thread aborts the process in release builds: a node with
/// half its threads is worse than one that is down.
pub fn thread<F>(name: &str, run: F) -> std::io::Result<JoinHandle<()>>
where
    F: FnOnce() + Send + 'static,
{
    /// Room for a script's deepest values. Untouched pages take no memory.
    const STACK_BYTES: usize = 16 << 20;
    thread_with_stack(name, STACK_BYTES, Box::new(run))
}

/// Like [`thread`], with a stack of this size.
pub fn thread_with_stack(
    name: &str,
    stack_bytes: usize,
    run: Box<dyn FnOnce() + Send>,
) -> std::io::Result<JoinHandle<()>> {
    let builder = std::thread::Builder::new().name(name.to_owned());
    builder.stack_size(stack_bytes).spawn(|| {
        super::arena::join();
        run();
    })
}

/// A thread's CPU share when it competes with a normal thread. The value is the nice level.
#[derive(Clone, Copy, Debug)]
pub enum Share {
    /// A third of a normal share, for work that keeps disk usage from growing.
    Third = 5,
    /// A tenth of a normal share, for work that is not urgent.
    Tenth = 10,
}

/// Lowers the calling thread's priority. Does nothing on systems without per-thread priorities.
pub fn stand_back(share: Share) {
    #[cfg(target_os = "linux")]
    // If this fails, the thread keeps its priority.
    let _ = rustix::process::nice(share as i32);
}

/// Starts a task on this thread's runtime, for as long as the runtime lives.
pub fn local<F>(_name: &'static str, future: F) -> tokio::task::JoinHandle<()>
where
    F: Future<Output = ()> + 'static,
{
    // With one type for all futures, Tokio's task code is compiled once.
    let future: Pin<Box<dyn Future<Output = ()>>> = Box::pin(future);
    tokio::task::spawn_local(future)
}

/// The CPU time of one thread, which any thread can read.
#[derive(Debug)]
pub struct ProcessorTime(File);

impl ProcessorTime {
    /// Tracks the calling thread. `None` if the system does not report its CPU time.
    pub fn of_this_thread() -> Option<Self> {
        let time = Self(File::open("/proc/thread-self/schedstat").ok()?);
        time.nanoseconds().map(|_| time)
    }

    /// The CPU time since the thread started.
    pub fn nanoseconds(&self) -> Option<u64> {
        field(&self.0, 0)
    }
}

/// The total idle time of this machine's CPUs.
#[derive(Debug)]
pub struct IdleTime(File);

impl IdleTime {
    /// Returns `None` if the system does not report idle time. Some sandboxes have the file, but always report zero.
    pub fn of_this_machine() -> Option<Self> {
        let time = Self(File::open("/proc/uptime").ok()?);
        time.nanoseconds().filter(|idle| *idle > 0).map(|_| time)
    }

    /// The idle time since boot, with a resolution of 10 ms.
    pub fn nanoseconds(&self) -> Option<u64> {
        let seconds: f64 = field(&self.0, 1)?;
        Some((seconds * 1e9) as u64)
    }
}

/// Rereads a short `/proc` file, and parses the field at index `place`.
fn field<T: FromStr>(file: &File, place: usize) -> Option<T> {
    let mut text = [0; 64];
    let length = file.read_at(&mut text, 0).ok()?;
    let text = std::str::from_utf8(text.get(..length)?).ok()?;
    text.split_ascii_whitespace().nth(place)?.parse().ok()
}

/// How often this thread has blocked, as for a disk. Being preempted does not count. Only Linux tells.
pub fn thread_waits() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/thread-self/status").ok()?;
    let mut lines = status.lines().rev();
    let count = lines.find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
    count.trim().parse().ok()
}
