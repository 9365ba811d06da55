//! One interface to the helpers of all languages. Each keeps JSON lists of words, and merges them by union.
//!
//! The Rust helper runs in this process. The programs of `compat/helpers` take a mode (`resp2`, `resp3` or `cluster`)
//! and a port. They read lines of `RETRY_MS TTL_MS get|add|delete KEY [ITEM]`, and answer each with `ok [ITEM...]`,
//! `missing`, `wrongtype`, `unknown` or `error TEXT`. `add` appends, so a change that is applied twice shows.
//!
//! redis-py also has the mode `cached`, with its client-side cache. ioredis has `pipelined`: a cluster client with
//! automatic pipelining, which runs further updates beside each other.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use dynamo_siblings::{Error, Siblings};

use crate::compat::root;

pub(super) const LIBRARIES: [&str; 5] =
    ["redis-py", "ioredis", "node-redis", "go-redis", "redis-rs"];

pub(super) struct Driver {
    pub(super) name: String,
    pub(super) retry_for: Duration,
    pub(super) ttl: Option<Duration>,
    helper: Helper,
}

enum Helper {
    Rust(Box<Siblings<Vec<String>>>),
    Process(Child),
}

fn union(lists: Vec<Vec<String>>) -> Vec<String> {
    let items: BTreeSet<String> = lists.into_iter().flatten().collect();
    items.into_iter().collect()
}

impl Driver {
    pub(super) fn start(library: &str, mode: &str, port: u16) -> Self {
        let helper = if library == "redis-rs" {
            let url = format!("redis://127.0.0.1:{port}/?protocol={mode}");
            let client = redis::Client::open(url).unwrap();
            let wishes = Siblings::new(move || client.get_connection(), union);
            Helper::Rust(Box::new(wishes))
        } else {
            let mut command = program(library);
            command.args([mode, &port.to_string()]);
            command.stdin(Stdio::piped()).stdout(Stdio::piped());
            Helper::Process(command.spawn().unwrap())
        };
        Self {
            name: format!("{library}-{mode}"),
            retry_for: Duration::from_mins(1),
            ttl: None,
            helper,
        }
    }

    /// `request` is `get`, `delete` or `add ITEM`.
    pub(super) fn call(&mut self, key: &str, request: &str) -> String {
        let (verb, item) = request.split_once(' ').unwrap_or((request, ""));
        let outcome = match &mut self.helper {
            Helper::Rust(wishes) => {
                (wishes.retry_for, wishes.ttl) = (self.retry_for, self.ttl);
                match call_rust(wishes, verb, key, item) {
                    Ok(Some(items)) => format!("ok {}", items.join(" ")),
                    Ok(None) => "missing".to_owned(),
                    Err(Error::WrongType) => "wrongtype".to_owned(),
                    Err(Error::OutcomeUnknown(_)) => "unknown".to_owned(),
                    Err(error) => format!("error {error}"),
                }
            }
            Helper::Process(child) => {
                let retry_ms = self.retry_for.as_millis();
                let ttl_ms = self.ttl.unwrap_or_default().as_millis();
                let input = child.stdin.as_mut().unwrap();
                writeln!(input, "{retry_ms} {ttl_ms} {verb} {key} {item}").unwrap();
                let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
                lines.next().expect("the driver has ended").unwrap()
            }
        };
        outcome.trim().to_owned()
    }

    /// The outcome `error` stands for any error of the client library or of the decoder.
    #[track_caller]
    pub(super) fn check(&mut self, key: &str, request: &str, outcome: &str) {
        let found = self.call(key, request);
        if outcome != "error" || !found.starts_with("error ") {
            assert_eq!(found, outcome, "{}: {request} on {key}", self.name);
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        if let Helper::Process(child) = &mut self.helper {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn program(library: &str) -> Command {
    let installed = root().join("target/compat");
    match library {
        "redis-py" => {
            let mut python = Command::new(installed.join("venv/bin/python"));
            python.env("PYTHONPATH", installed.join("helpers/python"));
            python.arg(root().join("compat/helpers/driver.py"));
            python
        }
        "go-redis" => Command::new(installed.join("helpers/go-driver")),
        _ => {
            let mut node = Command::new("node");
            node.arg(installed.join("helpers/driver.mjs")).arg(library);
            node
        }
    }
}

fn call_rust(
    wishes: &mut Siblings<Vec<String>>,
    verb: &str,
    key: &str,
    item: &str,
) -> Result<Option<Vec<String>>, Error> {
    Ok(match verb {
        "get" => wishes.get(key)?,
        "delete" => wishes.delete(key).map(|()| Some(Vec::new()))?,
        _ => Some(wishes.update(key, |old| {
            let mut items = old.unwrap_or_default();
            items.push(item.to_owned());
            items
        })?),
    })
}
