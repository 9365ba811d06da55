//! A shopping cart on the sibling helper. README.md describes the format.
//!
//! ```text
//! cargo run --example cart -- PORT KEY [add ITEM | remove ITEM]
//! ```

#![allow(clippy::print_stdout, reason = "an application prints its result")]

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use dynamo_siblings::{Codec, CodecError, Siblings};

const TIMEOUT: Duration = Duration::from_secs(15);

/// The item that each add has put in, by the add's unique tag. A removed item is the empty string.
type Cart = BTreeMap<String, String>;

/// The union of the carts, in which a removal wins over the add of the same tag.
fn merge(carts: Vec<Cart>) -> Cart {
    let mut merged = Cart::new();
    for (tag, item) in carts.into_iter().flatten() {
        if !merged.get(&tag).is_some_and(String::is_empty) {
            merged.insert(tag, item);
        }
    }
    merged
}

fn decode(stored: &[u8]) -> Result<Cart, CodecError> {
    let mut cart = Cart::new();
    for line in str::from_utf8(stored)?.split_terminator('\n') {
        let (tag, item) = line.split_once('=').ok_or("the value is not a cart")?;
        cart.insert(tag.to_owned(), item.to_owned());
    }
    Ok(cart)
}

fn encode(cart: &Cart) -> Result<Vec<u8>, CodecError> {
    let parts = cart.iter().flat_map(|(tag, item)| [tag, "=", item, "\n"]);
    Ok(parts.collect::<String>().into_bytes())
}

fn add(mut cart: Cart, item: &str) -> Cart {
    let tag = format!("{:016x}", RandomState::new().hash_one(item));
    cart.insert(tag, item.to_owned());
    cart
}

fn remove(mut cart: Cart, item: &str) -> Cart {
    let adds = cart.values_mut().filter(|held| *held == item);
    adds.for_each(String::clear);
    cart
}

fn carts(port: &str) -> Result<Siblings<Cart>, Box<dyn Error>> {
    let client = redis::Client::open(("127.0.0.1", port.parse::<u16>()?))?;
    let connect = move || {
        let connection = client.get_connection_with_timeout(TIMEOUT)?;
        connection.set_read_timeout(Some(TIMEOUT))?;
        Ok(connection)
    };
    let mut carts = Siblings::with_codec(connect, merge, Codec { encode, decode });
    carts.retry_for = Duration::from_mins(1);
    Ok(carts)
}

/// Runs one command line, and returns the items of the cart.
pub(crate) fn run(arguments: &[&str]) -> Result<String, Box<dyn Error>> {
    let cart = match *arguments {
        [port, key] => carts(port)?.get(key)?.unwrap_or_default(),
        [_, _, "add", item] if item.is_empty() || item.contains('\n') => {
            return Err("an item is one line of text".into());
        }
        [port, key, verb @ ("add" | "remove"), item] => {
            let change = if verb == "add" { add } else { remove };
            carts(port)?.update(key, |cart| change(cart.unwrap_or_default(), item))?
        }
        _ => return Err("usage: cart PORT KEY [add ITEM | remove ITEM]".into()),
    };
    let items: BTreeSet<String> = cart.into_values().filter(|item| !item.is_empty()).collect();
    Ok(Vec::from_iter(items).join(" "))
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    println!("{}", run(&arguments)?);
    Ok(())
}
