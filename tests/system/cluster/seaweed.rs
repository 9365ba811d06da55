//! A real S3 server on loopback: `seaweedfs`, with one bucket and one user.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use rusty_s3::{Bucket, Credentials, S3Action as _, UrlStyle};
use ureq::Agent;

use super::certificates::Authority;
use crate::common::needs::require;
use crate::common::ports::free_ports;
use crate::common::writers::until;

const KEY: &str = "test-key";
const SECRET: &str = "only-for-this-test";
const LIFETIME: Duration = Duration::from_mins(10);

/// The flags of its ports, in their order. The first serves S3, and the second S3 with TLS.
const PORTS: [&str; 9] = [
    "s3.port",
    "s3.port.https",
    "s3.port.grpc",
    "master.port",
    "master.port.grpc",
    "volume.port",
    "volume.port.grpc",
    "filer.port",
    "filer.port.grpc",
];

pub(super) struct Seaweed {
    process: Child,
    port: u16,
    ca: PathBuf,
    bucket: Bucket,
    credentials: Credentials,
    agent: Agent,
}

impl Seaweed {
    /// Starts a server with the bucket `backups`.
    pub(super) fn start(directory: &Path) -> Self {
        require!(Part("seaweedfs"));
        fs::create_dir(directory).unwrap();
        let user = serde_json::json!({
            "name": "test",
            "credentials": [{"accessKey": KEY, "secretKey": SECRET}],
            "actions": ["Admin", "Read", "Write", "List"],
        });
        let users = serde_json::json!({ "identities": [user] });
        fs::write(directory.join("users.json"), users.to_string()).unwrap();
        let authority = Authority::new(directory, "ca");
        authority.issue("s3", 1);
        let port = free_ports(PORTS.len() as u16);
        let ports = (port..).zip(PORTS).map(|(n, flag)| format!("-{flag}={n}"));
        let process = Command::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/target/compat/bin/weed"
        ))
        .env_clear()
        .current_dir(directory)
        .args(["server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1"])
        .args(["-master.peers=none", "-master.telemetry=false"])
        .args(["-volume.max=20", "-volume.minFreeSpace=0"])
        .args(["-s3", "-s3.config=users.json", "-s3.port.iceberg=0"])
        .args(["-s3.cert.file=s3.crt", "-s3.key.file=s3.key"])
        .args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"])
        .args(ports)
        .stderr(File::create(directory.join("log")).unwrap())
        .spawn();
        let endpoint = format!("http://127.0.0.1:{port}").parse().unwrap();
        let server = Self {
            process: process.unwrap(),
            port,
            ca: authority.file,
            bucket: Bucket::new(endpoint, UrlStyle::Path, "backups", "us-east-1").unwrap(),
            credentials: Credentials::new(KEY, SECRET),
            agent: Agent::config_builder().proxy(None).build().new_agent(),
        };
        let create = server.bucket.create_bucket(&server.credentials);
        until("the S3 server has a bucket", || {
            let request = server.agent.put(create.sign(LIFETIME).as_str());
            request.send_empty().is_ok()
        });
        until("the S3 server stores data", || {
            server.try_put("ready", b"1").is_ok()
        });
        server
    }

    /// The environment of a client that uses TLS.
    pub(super) fn variables(&self) -> Vec<(&'static str, String)> {
        let endpoint = format!("https://127.0.0.1:{}", self.port + 1);
        vec![
            ("AWS_ENDPOINT_URL", endpoint),
            ("AWS_CA_BUNDLE", self.ca.display().to_string()),
            ("AWS_ACCESS_KEY_ID", KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
        ]
    }

    fn try_put(&self, key: &str, bytes: &[u8]) -> Result<(), ureq::Error> {
        let action = self.bucket.put_object(Some(&self.credentials), key);
        let request = self.agent.put(action.sign(LIFETIME).as_str());
        request.send(bytes).map(drop)
    }

    pub(super) fn put(&self, key: &str, bytes: &[u8]) {
        self.try_put(key, bytes).unwrap();
    }

    pub(super) fn get(&self, key: &str) -> Vec<u8> {
        let action = self.bucket.get_object(Some(&self.credentials), key);
        let response = self.agent.get(action.sign(LIFETIME).as_str()).call();
        response.unwrap().body_mut().read_to_vec().unwrap()
    }

    pub(super) fn delete(&self, key: &str) {
        let action = self.bucket.delete_object(Some(&self.credentials), key);
        let request = self.agent.delete(action.sign(LIFETIME).as_str());
        request.call().unwrap();
    }

    /// Starts a relay to the server, and returns its URL. Once clients have sent `limit` bytes, one connection stalls.
    /// The receiver then gets the client's socket, and can close it.
    pub(super) fn relay(&self, limit: usize) -> (String, Receiver<TcpStream>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let (port, (sender, stalled)) = (self.port, sync_channel(1));
        let total = Arc::new(AtomicUsize::new(0));
        let spawn =
            |job: Box<dyn FnOnce() + Send>| drop(thread::Builder::new().spawn(job).unwrap());
        spawn(Box::new(move || {
            for mut client in listener.incoming().flatten() {
                let mut server = TcpStream::connect(("127.0.0.1", port)).unwrap();
                let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
                spawn(Box::new(move || drop(std::io::copy(&mut from, &mut to))));
                let (sender, total) = (sender.clone(), Arc::clone(&total));
                spawn(Box::new(move || {
                    let mut buffer = vec![0; 1 << 16];
                    while let Ok(count @ 1..) = client.read(&mut buffer) {
                        let before = total.fetch_add(count, Ordering::Relaxed);
                        if (before..before + count).contains(&limit) {
                            sender.send(client).unwrap();
                            break;
                        }
                        let _ = server.write_all(&buffer[..count]);
                    }
                    let _ = server.shutdown(Shutdown::Both);
                }));
            }
        }));
        (url, stalled)
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        // No flag moves these sockets.
        for (port, flag) in (self.port..).zip(PORTS) {
            if let Some(service) = flag.strip_suffix(".port.grpc") {
                let _ = fs::remove_file(format!("/tmp/seaweedfs-{service}-grpc-{port}.sock"));
            }
        }
    }
}
