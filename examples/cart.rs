//! A shopping cart with GETVERSIONS and PUTCTX: read, merge, write. README.md describes the format and the errors.
//!
//! ```text
//! cargo run --example cart -- PORT KEY [add ITEM | remove ITEM]
//! ```

#![allow(
    clippy::disallowed_methods,
    clippy::print_stdout,
    reason = "an application uses the real clock, and prints its result"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use redis::{Client, ErrorKind, RedisError, RedisResult};

const TRANSIENT: [&str; 5] = [
    "NOQUORUM",
    "CLUSTERDOWN",
    "TRYAGAIN",
    "BUSY",
    "TOOMANYSIBLINGS",
];
const RETRY_FOR: Duration = Duration::from_mins(1);
const TIMEOUT: Duration = Duration::from_secs(15);

/// The item that each add has put in, by the add's unique tag. A removed item is the empty string.
type Cart = BTreeMap<String, String>;

enum Change<'a> {
    /// The tag is chosen once, so a retry neither adds twice nor undoes a removal.
    Add {
        tag: String,
        item: &'a str,
    },
    Remove(&'a str),
}

impl Change<'_> {
    fn apply(&self, cart: &mut Cart) {
        match self {
            Self::Add { tag, item } => {
                cart.entry(tag.clone())
                    .or_insert_with(|| (*item).to_owned());
            }
            Self::Remove(item) => cart
                .values_mut()
                .filter(|held| held == item)
                .for_each(String::clear),
        }
    }
}

/// The union of the versions, in which a removal wins over the add of the same tag.
fn merge(versions: &[String]) -> RedisResult<Cart> {
    let mut cart = Cart::new();
    for line in versions
        .iter()
        .flat_map(|version| version.split_terminator('\n'))
    {
        let (tag, item) = line
            .split_once('=')
            .ok_or((ErrorKind::Client, "the value is not a cart"))?;
        if !cart.get(tag).is_some_and(String::is_empty) {
            cart.insert(tag.to_owned(), item.to_owned());
        }
    }
    Ok(cart)
}

fn encode(cart: &Cart) -> String {
    let parts = cart.iter().flat_map(|(tag, item)| [tag, "=", item, "\n"]);
    parts.collect()
}

fn is_transient(error: &RedisError) -> bool {
    error.is_io_error() || error.code().is_some_and(|code| TRANSIENT.contains(&code))
}

/// After NOQUORUM or a lost connection a write may have happened, so `attempt` must be safe to repeat.
fn retrying<T>(attempt: impl Fn() -> RedisResult<T>) -> RedisResult<T> {
    let (deadline, mut pause) = (Instant::now() + RETRY_FOR, Duration::from_millis(50));
    loop {
        match attempt() {
            Err(error) if is_transient(&error) && Instant::now() < deadline => {
                eprintln!("retrying: {error}");
            }
            result => return result,
        }
        std::thread::sleep(pause);
        pause = (2 * pause).min(Duration::from_secs(1));
    }
}

fn read_merge_write(client: &Client, key: &str, change: Option<&Change<'_>>) -> RedisResult<Cart> {
    let mut connection = client.get_connection_with_timeout(TIMEOUT)?;
    connection.set_read_timeout(Some(TIMEOUT))?;
    let (context, versions): (String, Vec<String>) =
        redis::cmd("GETVERSIONS").arg(key).query(&mut connection)?;
    let mut cart = merge(&versions)?;
    if let Some(change) = change {
        change.apply(&mut cart);
        redis::cmd("PUTCTX")
            .arg(key)
            .arg(context)
            .arg(encode(&cart))
            .exec(&mut connection)?;
    }
    Ok(cart)
}

/// Runs one command line, and returns the items of the cart.
pub(crate) fn run(arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let (port, key, change) = match *arguments {
        [port, key] => (port, key, None),
        [_, _, "add", item] if item.is_empty() || item.contains('\n') => {
            return Err("an item is one line of text".into());
        }
        [port, key, "add", item] => {
            let tag = format!("{:016x}", RandomState::new().hash_one(item));
            (port, key, Some(Change::Add { tag, item }))
        }
        [port, key, "remove", item] => (port, key, Some(Change::Remove(item))),
        _ => return Err("usage: cart PORT KEY [add ITEM | remove ITEM]".into()),
    };
    let client = Client::open(("127.0.0.1", port.parse::<u16>()?))?;
    let cart = retrying(|| read_merge_write(&client, key, change.as_ref()))?;
    let items: BTreeSet<String> = cart.into_values().filter(|item| !item.is_empty()).collect();
    Ok(Vec::from_iter(items).join(" "))
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    println!("{}", run(&arguments)?);
    Ok(())
}
