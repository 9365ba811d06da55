//! One level of the tree of key prefixes. Each colon in a key begins a level.

use std::collections::BTreeMap;

use serde::Serialize;

use super::client::Client;
use super::conflicts::Linked;
use super::failure::Failure;
use super::keys::{LISTED, Listed, listed, scan};
use super::params::{Params, url};
use super::text::Text;
use crate::types::ColdSort as _;

/// A page counts about this many keys. It holds their names in memory.
const COUNTED: usize = 10_000;

/// A page lists this many prefixes, and this many levels of its own prefix.
const BRANCHES_MAX: usize = 100;

const START: &str = "/keys?prefix=";

#[derive(Debug, Serialize)]
pub(super) struct Tree {
    pub(super) db: u64,
    /// The levels from the root to this one.
    pub(super) path: Vec<Linked>,
    /// The prefixes of the next level, the largest first.
    pub(super) branches: Vec<Branch>,
    /// The keys that end at this level.
    pub(super) keys: Vec<Listed>,
    /// The number of keys that this page has found.
    pub(super) counted: u64,
    /// How many of them are in neither list.
    pub(super) omitted: u64,
    /// The page has found every key with the prefix.
    pub(super) complete: bool,
    pub(super) cursor: Option<String>,
    /// The URLs of the first page, and of the same keys as a list.
    #[serde(skip)]
    pub(super) url: String,
    #[serde(skip)]
    pub(super) list_url: String,
}

#[derive(Debug, Serialize)]
pub(super) struct Branch {
    #[serde(flatten)]
    pub(super) prefix: Linked,
    pub(super) keys: u64,
}

/// The pattern of SCAN for the keys that begin with exactly these bytes.
fn pattern_of(prefix: &[u8]) -> Vec<u8> {
    let mut pattern = Vec::new();
    for byte in prefix {
        if br"*?[\".contains(byte) {
            pattern.push(b'\\');
        }
        pattern.push(*byte);
    }
    pattern.push(b'*');
    pattern
}

fn path_to(prefix: &[u8], db: u64) -> Vec<Linked> {
    let (mut path, mut so_far) = (vec![Linked::new(START, b"", db)], Vec::new());
    for level in prefix.split_inclusive(|it| *it == b':').take(BRANCHES_MAX) {
        so_far.extend_from_slice(level);
        path.push(Linked {
            name: Text::of_key(level),
            ..Linked::new(START, &so_far, db)
        });
    }
    path
}

pub(super) async fn report(client: &mut Client, params: &Params) -> Result<Tree, Failure> {
    let (db, first) = (params.number("db")?, params.number("cursor")?);
    let prefix = params.required("prefix")?;
    let pattern = pattern_of(prefix);
    client.select(db).await?;
    let (mut names, cursor) = scan(client, &pattern, first, COUNTED).await?;
    names.cold_sort();
    names.dedup();
    let counted = names.len() as u64;
    let (mut counts, mut leaves) = (BTreeMap::new(), Vec::new());
    for name in names {
        let colon = name.iter().skip(prefix.len()).position(|it| *it == b':');
        match colon {
            Some(at) => {
                *counts
                    .entry(name.slice(..=prefix.len() + at))
                    .or_insert(0_u64) += 1;
            }
            None => leaves.push(name),
        }
    }
    let mut branches: Vec<Branch> = Vec::new();
    for (name, keys) in counts {
        let prefix = Linked::new(START, &name, db);
        branches.push(Branch { prefix, keys });
    }
    branches.cold_sort_by_key(|it| std::cmp::Reverse(it.keys));
    branches.truncate(BRANCHES_MAX);
    leaves.truncate(LISTED);
    let shown = leaves.len() as u64 + branches.iter().map(|it| it.keys).sum::<u64>();
    let keys = listed(client, &leaves, db).await?;
    Ok(Tree {
        db,
        path: path_to(prefix, db),
        branches,
        keys,
        counted,
        omitted: counted - shown,
        complete: first == 0 && cursor.is_none(),
        cursor,
        url: url(START, prefix, db),
        list_url: url("/keys?match=", &pattern, db),
    })
}
