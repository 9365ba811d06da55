//! One interface to the helpers of all languages. Each keeps JSON lists of words, which it merges by union, and carts.
//!
//! The Rust helper runs in this process. The programs of `compat/helpers` take a library, a mode and a port. They read
//! lines of `RETRY_MS TTL_MS VERB KEY [ITEM]`, and answer each with `ok [ITEM...]`, `missing`, `wrongtype`, `unknown`
//! or `error TEXT`.
//!
//! - The verbs for lists are `get`, `add` and `delete`. `add` appends, so a change that is applied twice shows.
//! - Those for carts are `cart-get`, `cart-add`, `cart-remove` and `cart-clear`. Only the first answers with items.
//!   In a cart's item, `|` stands for a line break.
//! - Go also has `nil-map` and `nil-slice`, which store such a value.
//!
//! Besides its [`modes`], a library can have the mode `cluster`. There, asyncio runs further updates beside each other.
//! So does ioredis in the mode `pipelined`: a cluster client with automatic pipelining.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use dynamo_siblings::cart::{self, Cart};
use dynamo_siblings::{Error, Siblings};

use crate::common::needs::require;
use crate::compat::root;

pub(super) const LIBRARIES: [&str; 12] = [
    "redis-py",
    "jedis",
    "ioredis",
    "lettuce",
    "go-redis",
    "node-redis",
    "spring-lettuce",
    "redis-rs",
    "redis-rb",
    "spring-jedis",
    "phpredis",
    "asyncio",
];

pub(super) const CLUSTER_LIBRARIES: [&str; 8] = [
    "redis-py",
    "asyncio",
    "ioredis",
    "go-redis",
    "jedis",
    "lettuce",
    "spring-jedis",
    "spring-lettuce",
];

/// The modes for a single server. `cached` uses a client-side cache, and `pool` a `JedisPool`.
pub(super) fn modes(library: &str) -> &'static [&'static str] {
    match library {
        "redis-py" => &["resp3", "resp2", "cached"],
        "jedis" => &["default", "resp2", "cached", "pool"],
        "lettuce" => &["default", "resp2"],
        "spring-jedis" | "spring-lettuce" | "redis-rb" | "phpredis" => &["default"],
        _ => &["resp3", "resp2"],
    }
}

/// Ruby and its client come with Sidekiq.
pub(super) fn install_helpers() {
    require!(
        Part("helpers"),
        Part("java-helper"),
        Part("sidekiq"),
        Part("php")
    );
}

pub(super) struct Driver {
    pub(super) name: String,
    pub(super) retry_for: Duration,
    pub(super) ttl: Option<Duration>,
    helper: Helper,
}

enum Helper {
    Rust(Box<Siblings<Vec<String>>>, Box<Siblings<Cart>>),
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
            let other = client.clone();
            let wishes = Siblings::new(move || other.get_connection(), union);
            let connect = move || client.get_connection();
            let carts = Siblings::with_codec(connect, cart::merge, cart::CODEC);
            Helper::Rust(Box::new(wishes), Box::new(carts))
        } else {
            let mut command = program(library);
            command.args([library, mode, &port.to_string()]);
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

    /// `request` is a verb, with its item if it takes one.
    pub(super) fn call(&mut self, key: &str, request: &str) -> String {
        let (verb, item) = request.split_once(' ').unwrap_or((request, ""));
        let outcome = match &mut self.helper {
            Helper::Rust(wishes, carts) => {
                (wishes.retry_for, wishes.ttl) = (self.retry_for, self.ttl);
                (carts.retry_for, carts.ttl) = (self.retry_for, self.ttl);
                let result = match verb.strip_prefix("cart-") {
                    Some(verb) => call_rust_cart(carts, verb, key, &item.replace('|', "\n")),
                    None => call_rust(wishes, verb, key, item),
                };
                match result {
                    Ok(Some(items)) => format!("ok {}", items.join(" ")),
                    Ok(None) => "missing".to_owned(),
                    Err(Error::WrongType) => "wrongtype".to_owned(),
                    Err(Error::OutcomeUnknown(_)) => "unknown".to_owned(),
                    Err(Error::Codec(error)) => format!("error {error}"),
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
    let (installed, drivers) = (root().join("target/compat"), root().join("compat/helpers"));
    let (program, arguments) = match library {
        "redis-py" | "asyncio" => ("venv/bin/python".into(), vec![drivers.join("driver.py")]),
        "go-redis" => ("helpers/go-driver".into(), Vec::new()),
        "redis-rb" => ("bin/ruby".into(), vec![drivers.join("driver.rb")]),
        "phpredis" => ("bin/php".into(), vec![drivers.join("driver.php")]),
        "ioredis" | "node-redis" => {
            let mut node = Command::new("node");
            node.arg(installed.join("helpers/driver.mjs"));
            return node;
        }
        _ => {
            // Optimising a short run costs more than it saves.
            let words = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Driver"];
            (format!("bin/java-{library}"), words.map(Into::into).into())
        }
    };
    let mut command = Command::new(installed.join(program));
    command.env("PYTHONPATH", installed.join("helpers/python"));
    command.args(arguments);
    command
}

fn call_rust_cart(
    carts: &mut Siblings<Cart>,
    verb: &str,
    key: &str,
    item: &str,
) -> Result<Option<Vec<String>>, Error> {
    match verb {
        "add" => {
            let change = cart::add(item).map_err(|error| Error::Codec(error.into()))?;
            carts.update(key, change)?
        }
        "remove" => carts.update(key, cart::remove(item))?,
        "clear" => carts.update(key, cart::clear())?,
        _ => return Ok(Some(cart::items(carts.get(key)?))),
    };
    Ok(Some(Vec::new()))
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
