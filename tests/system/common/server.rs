//! A server process under test: started on a port and a directory, stopped, killed, started again.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

pub(crate) use super::ports::free_port;
use super::wire::{Reply, Wire};

/// How long a start may take; generous, since a debug build replays a log on a busy machine.
const START: Duration = Duration::from_mins(1);

/// How a server is started.
#[derive(Clone, Debug)]
pub(crate) struct Launch {
    pub(crate) data: PathBuf,
    pub(crate) port: u16,
    /// The host that clients connect to.
    pub(crate) host: String,
    /// The server binary.
    pub(crate) program: PathBuf,
    /// An optional wrapper command, placed before the program's name.
    pub(crate) wrapper: Vec<OsString>,
    settings: Vec<String>,
    environment: Vec<(String, OsString)>,
    flags: Vec<OsString>,
}

impl Launch {
    /// The durable engine on `data`, on a free port.
    pub(crate) fn fjall(data: &Path, durability: &str) -> Self {
        Self::new(data)
            .set("storage.engine=fjall")
            .set(&format!("storage.durability={durability}"))
    }

    /// The engine without a disk.
    pub(crate) fn memory(data: &Path) -> Self {
        Self::new(data).set("storage.engine=memory")
    }

    fn new(data: &Path) -> Self {
        Self {
            data: data.to_owned(),
            port: free_port(),
            host: "127.0.0.1".to_owned(),
            program: binary(),
            wrapper: Vec::new(),
            settings: vec!["http.enabled=false".to_owned()],
            environment: Vec::new(),
            flags: Vec::new(),
        }
    }

    /// Adds a `--set`.
    pub(crate) fn set(mut self, setting: &str) -> Self {
        self.settings.push(setting.to_owned());
        self
    }

    /// Adds an argument as it is.
    pub(crate) fn flag(mut self, flag: impl Into<OsString>) -> Self {
        self.flags.push(flag.into());
        self
    }

    /// Adds an environment variable.
    pub(crate) fn environment(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    /// Starts the process and waits for its first PONG.
    pub(crate) fn start(&self) -> Server {
        let mut server = self.spawn();
        let deadline = Instant::now() + START;
        while Instant::now() < deadline {
            if let Some(status) = server.child.try_wait().unwrap() {
                panic!("the server ended with {status}:\n{}", server.output());
            }
            if Wire::connect_to(&self.host, self.port)
                .and_then(|mut wire| wire.ask("PING"))
                .is_ok_and(|reply| {
                    // NOAUTH and FENCED also show that the server is up.
                    let is_up =
                        |text: &str| text.starts_with("NOAUTH") || text.starts_with("FENCED");
                    reply == Reply::Simple("PONG".to_owned())
                        || matches!(&reply, Reply::Error(text) if is_up(text))
                })
            {
                return server;
            }
            sleep(Duration::from_millis(10));
        }
        panic!("the server is not up after {START:?}:\n{}", server.output());
    }

    /// Starts a process that must refuse to start, and waits for its exit.
    pub(crate) fn start_refused(&self) -> (ExitStatus, String) {
        let mut server = self.spawn();
        let deadline = Instant::now() + START;
        while Instant::now() < deadline {
            if let Some(status) = server.child.try_wait().unwrap() {
                return (status, server.output());
            }
            sleep(Duration::from_millis(10));
        }
        panic!("the server did not refuse to start:\n{}", server.output());
    }

    /// Starts the process and does not wait.
    pub(crate) fn spawn(&self) -> Server {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut words = self
            .wrapper
            .iter()
            .cloned()
            .chain([self.program.clone().into()]);
        let mut command = Command::new(words.next().unwrap());
        command
            .args(words)
            .arg("server")
            .arg("--port")
            .arg(self.port.to_string());
        command.arg("--data-dir").arg(&self.data);
        for setting in &self.settings {
            command.arg("--set").arg(setting);
        }
        command.args(&self.flags);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        let out = File::options().append(true).open(log.path()).unwrap();
        let child = command
            .stdin(Stdio::null())
            .stdout(out.try_clone().unwrap())
            .stderr(out)
            .spawn()
            .unwrap();
        Server {
            child,
            host: self.host.clone(),
            port: self.port,
            log,
        }
    }
}

/// A running process; killed when dropped.
#[derive(Debug)]
pub(crate) struct Server {
    child: Child,
    host: String,
    pub(crate) port: u16,
    log: tempfile::NamedTempFile,
}

impl Server {
    pub(crate) fn connect(&self) -> Wire {
        Wire::connect_to(&self.host, self.port).unwrap()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Waits until the process exits.
    pub(crate) fn wait(&mut self) -> ExitStatus {
        let deadline = Instant::now() + START;
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait().unwrap() {
                return status;
            }
            sleep(Duration::from_millis(10));
        }
        panic!("the server does not end:\n{}", self.output());
    }

    /// Sends SIGKILL and waits for the exit.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    pub(crate) fn signal(&self, signal: rustix::process::Signal) {
        let pid = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(pid, signal).unwrap();
    }

    /// Sends SIGTERM and waits for the exit.
    pub(crate) fn terminate(mut self) -> (ExitStatus, String) {
        self.signal(rustix::process::Signal::TERM);
        let deadline = Instant::now() + START;
        while Instant::now() < deadline {
            if let Some(status) = self.child.try_wait().unwrap() {
                return (status, self.output());
            }
            sleep(Duration::from_millis(10));
        }
        panic!(
            "the server is still there {START:?} after SIGTERM:\n{}",
            self.output()
        );
    }

    pub(crate) fn is_running(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// The end of the process's standard output and error.
    pub(crate) fn output(&self) -> String {
        let text = fs::read(self.log.path()).unwrap_or_default();
        let from = text.len().saturating_sub(8000);
        String::from_utf8_lossy(&text[from..]).into_owned()
    }

    /// All of that output.
    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log.path()).unwrap()).into_owned()
    }

    /// Waits for this text in the output. A separate thread writes the log, so a line can follow its effect.
    pub(crate) fn expect_output(&self, text: &str) {
        let deadline = Instant::now() + START;
        while !self.output().contains(text) {
            assert!(
                Instant::now() < deadline,
                "no {text:?} in:\n{}",
                self.output()
            );
            sleep(Duration::from_millis(10));
        }
    }

    /// Resident memory in bytes.
    pub(crate) fn resident(&self) -> u64 {
        self.memory("VmRSS:")
    }

    /// The most that was ever resident.
    pub(crate) fn peak_resident(&self) -> u64 {
        self.memory("VmHWM:")
    }

    /// The bytes that count against `ulimit -d`.
    pub(crate) fn mapped(&self) -> u64 {
        self.memory("VmData:")
    }

    fn memory(&self, field: &str) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).unwrap();
        let line = status.lines().find(|line| line.starts_with(field)).unwrap();
        let kilobytes = line.split_whitespace().nth(1).unwrap();
        kilobytes.parse::<u64>().unwrap() * 1024
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The program under test: this build's, or another one named by `DYNAMO_BINARY`.
pub(crate) fn binary() -> PathBuf {
    std::env::var_os("DYNAMO_BINARY").map_or_else(
        || PathBuf::from(env!("CARGO_BIN_EXE_dynamo")),
        PathBuf::from,
    )
}

/// Status and body of a page.
pub(crate) fn page(port: u16, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, body.to_owned())
}
