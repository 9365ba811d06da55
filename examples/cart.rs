//! A command line for the shopping cart of the sibling helper.
//!
//! ```text
//! cargo run --example cart -- PORT KEY [add ITEM | remove ITEM]
//! ```

#![allow(clippy::print_stdout, reason = "an application prints its result")]

use std::error::Error;
use std::time::Duration;

use dynamo_siblings::Siblings;
use dynamo_siblings::cart::{self, Cart};

const TIMEOUT: Duration = Duration::from_secs(15);

fn open(port: &str) -> Result<Siblings<Cart>, Box<dyn Error>> {
    let client = redis::Client::open(("127.0.0.1", port.parse::<u16>()?))?;
    let connect = move || {
        let connection = client.get_connection_with_timeout(TIMEOUT)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        Ok(connection)
    };
    let mut carts = Siblings::with_codec(connect, cart::merge, cart::CODEC);
    carts.retry_for = Duration::from_mins(1);
    Ok(carts)
}

/// Runs one command line, and returns the items of the cart.
pub(crate) fn run(arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let usage = "usage: cart PORT KEY [add ITEM | remove ITEM]";
    let [port, key, change @ ..] = arguments else {
        return Err(usage.into());
    };
    let mut carts = open(port)?;
    let found = match change {
        [] => carts.get(key)?,
        ["add", item] => Some(carts.update(key, cart::add(item)?)?),
        ["remove", item] => Some(carts.update(key, cart::remove(item))?),
        _ => return Err(usage.into()),
    };
    Ok(cart::items(found).join(" "))
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    println!("{}", run(&arguments)?);
    Ok(())
}
