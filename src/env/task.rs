//! Tasks and threads, each with a name that an operator sees in `top -H`.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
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
    let builder = std::thread::Builder::new().name(name.to_owned());
    builder.stack_size(STACK_BYTES).spawn(run)
}

/// How much of a processor a thread takes beside another one that wants it, too.
#[derive(Clone, Copy, Debug)]
pub enum Share {
    /// A third of what that takes: work without which the disk grows.
    Third = 5,
    /// A tenth: work that may take long.
    Tenth = 10,
}

/// From now on this thread leaves the processor to others of the machine that want it. Where threads have no
/// priority of their own it does nothing.
pub fn stand_back(share: Share) {
    #[cfg(target_os = "linux")]
    // Refused, it works as before.
    let _ = rustix::process::nice(share as i32);
}

/// Starts a task on this thread's runtime, for as long as the runtime lives.
pub fn local<F>(_name: &'static str, future: F) -> tokio::task::JoinHandle<()>
where
    F: Future<Output = ()> + 'static,
{
    tokio::task::spawn_local(future)
}

/// How long one thread has been on a processor, for any thread to read.
#[derive(Debug)]
pub struct ProcessorTime(File);

impl ProcessorTime {
    /// Of the calling thread; `None`: this system does not tell.
    pub fn of_this_thread() -> Option<Self> {
        let time = Self(File::open("/proc/thread-self/schedstat").ok()?);
        time.nanoseconds().map(|_| time)
    }

    /// Since the thread began.
    pub fn nanoseconds(&self) -> Option<u64> {
        field(&self.0, 0)
    }
}

/// How long the processors of this machine have had nothing to do, all together.
#[derive(Debug)]
pub struct IdleTime(File);

impl IdleTime {
    /// `None`: this system does not tell. Some sandboxes have the file, and always say zero.
    pub fn of_this_machine() -> Option<Self> {
        let time = Self(File::open("/proc/uptime").ok()?);
        time.nanoseconds().filter(|idle| *idle > 0).map(|_| time)
    }

    /// Since the machine began, in steps of ten milliseconds.
    pub fn nanoseconds(&self) -> Option<u64> {
        let seconds: f64 = field(&self.0, 1)?;
        Some((seconds * 1e9) as u64)
    }
}

/// One of the numbers in a short file of the system, as it is now.
fn field<T: FromStr>(file: &File, place: usize) -> Option<T> {
    let mut text = [0; 64];
    let length = file.read_at(&mut text, 0).ok()?;
    let text = std::str::from_utf8(text.get(..length)?).ok()?;
    text.split_ascii_whitespace().nth(place)?.parse().ok()
}
