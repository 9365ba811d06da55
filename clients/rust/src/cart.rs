//! A shopping cart whose removed items stay removed. `clients/README.md` describes the format that all helpers share.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};

use crate::{Codec, CodecError};

/// The item of each addition, by the addition's unique tag. A removed item is the empty string.
pub type Cart = BTreeMap<String, String>;

/// The stored form of a cart.
pub const CODEC: Codec<Cart> = Codec { encode, decode };

/// The item is empty, or has several lines.
#[derive(Debug, thiserror::Error)]
#[error("an item is one line of text")]
#[non_exhaustive]
pub struct InvalidItem;

/// The union of the carts, in which a removal wins over the addition with the same tag.
pub fn merge(carts: Vec<Cart>) -> Cart {
    let mut merged = Cart::new();
    for (tag, item) in carts.into_iter().flatten() {
        if !merged.get(&tag).is_some_and(String::is_empty) {
            merged.insert(tag, item);
        }
    }
    merged
}

/// The distinct items, sorted.
pub fn items(cart: Option<Cart>) -> Vec<String> {
    let mut items: BTreeSet<String> = cart.unwrap_or_default().into_values().collect();
    items.remove("");
    items.into_iter().collect()
}

/// The tag is chosen once, so repeating the change neither adds twice nor undoes a removal.
pub fn add(item: &str) -> Result<impl Fn(Option<Cart>) -> Cart, InvalidItem> {
    if item.is_empty() || item.contains('\n') {
        return Err(InvalidItem);
    }
    let tag = format!("{:016x}", RandomState::new().hash_one(item));
    Ok(move |cart: Option<Cart>| {
        let mut cart = cart.unwrap_or_default();
        cart.entry(tag.clone()).or_insert_with(|| item.to_owned());
        cart
    })
}

/// Removes each addition of the item.
pub fn remove(item: &str) -> impl Fn(Option<Cart>) -> Cart {
    move |cart| remove_if(cart, |held| held == item)
}

/// Removes every item. Unlike a delete of the key, it keeps the record of removals.
pub fn clear() -> impl Fn(Option<Cart>) -> Cart {
    |cart| remove_if(cart, |_| true)
}

fn remove_if(cart: Option<Cart>, matches: impl Fn(&str) -> bool) -> Cart {
    let mut cart = cart.unwrap_or_default();
    let additions = cart.values_mut().filter(|held| matches(held));
    additions.for_each(String::clear);
    cart
}

fn decode(stored: &[u8]) -> Result<Cart, CodecError> {
    let mut cart = Cart::new();
    for line in str::from_utf8(stored)?.split_inclusive('\n') {
        let fields = line.strip_suffix('\n').and_then(|it| it.split_once('='));
        let fields = fields.filter(|(tag, _)| !tag.is_empty());
        let (tag, item) = fields.ok_or("the value is not a cart")?;
        cart.insert(tag.to_owned(), item.to_owned());
    }
    Ok(cart)
}

fn encode(cart: &Cart) -> Result<Vec<u8>, CodecError> {
    let parts = cart.iter().flat_map(|(tag, item)| [tag, "=", item, "\n"]);
    Ok(parts.collect::<String>().into_bytes())
}
