//! Copies what is not a key: function libraries and search indexes, and for another cluster also policies and users.
//!
//! The target keeps what only it has ever had, and its own default user and operator.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;

use super::endpoint::accepted;
use crate::cli::admin::backup::{owned, policies};
use crate::cli::admin::import::batch::quoted;
use crate::cli::admin::progress::note;
use crate::cli::admin::{functions, indexes, users};
use crate::cli::client::Client;
use crate::resp::{ErrorCode, Value};

/// In the order of their creation: a policy can name a function.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Library,
    Policy,
    Index,
    Alias,
    User,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Item {
    kind: Kind,
    name: Vec<u8>,
}

impl Item {
    fn removal(&self) -> Vec<&[u8]> {
        match self.kind {
            Kind::Library => vec![b"FUNCTION", b"DELETE", &self.name],
            Kind::Policy => vec![b"POLICY", b"DEL", &self.name],
            Kind::Index => vec![b"FT.DROPINDEX", &self.name],
            Kind::Alias => vec![b"FT.ALIASDEL", &self.name],
            Kind::User => vec![b"ACL", b"DELUSER", &self.name],
        }
    }
}

/// The command that creates each item.
type Items = BTreeMap<Item, Vec<Vec<u8>>>;

pub(super) struct Definitions {
    is_to_dynamo: bool,
    /// What the target has got.
    copied: Items,
    /// The titles of the items that it has refused. Each call tries them again.
    refused: BTreeSet<String>,
}

impl Definitions {
    pub(super) fn new(is_to_dynamo: bool) -> Self {
        Self {
            is_to_dynamo,
            copied: Items::new(),
            refused: BTreeSet::new(),
        }
    }

    pub(super) fn skipped(&self) -> usize {
        self.refused.len()
    }

    /// Makes the next call send the libraries and indexes to a Redis again. It may have restarted without them.
    pub(super) fn note_reconnection(&mut self) {
        if !self.is_to_dynamo {
            self.copied.values_mut().for_each(Vec::clear);
        }
    }

    fn read(&self, source: &mut Client, target_user: &Value) -> anyhow::Result<Items> {
        let mut items = Items::new();
        let mut add = |kind, name: Option<&[u8]>, words| {
            items.extend(name.map(|name| {
                (
                    Item {
                        kind,
                        name: name.to_vec(),
                    },
                    words,
                )
            }));
        };
        for code in functions::codes(source)? {
            add(
                Kind::Library,
                Some(&functions::name(&code)),
                owned(&[b"FUNCTION", b"LOAD", b"REPLACE", &code]),
            );
        }
        for words in indexes::entries(source)? {
            add(Kind::Index, words.get(1).map(Vec::as_slice), words.clone());
        }
        for words in indexes::aliases(source.call(&indexes::LIST_ALIASES)?)? {
            add(Kind::Alias, words.get(1).map(Vec::as_slice), words.clone());
        }
        if self.is_to_dynamo {
            for words in policies(&accepted(source.call(&["POLICY", "LIST"])?)?) {
                add(Kind::Policy, words.get(2).map(Vec::as_slice), words.clone());
            }
            for entry in users::entries(&accepted(source.call(&["ACL", "LIST"])?)?) {
                let name = entry.get(2).copied();
                let name =
                    name.filter(|it| *it != users::DEFAULT && Some(*it) != target_user.as_bulk());
                add(Kind::User, name, owned(&users::with_reset(&entry, true)));
            }
        }
        Ok(items)
    }

    /// Sends what has changed since the last call.
    pub(super) fn copy(&mut self, source: &mut Client, target: &mut Client) -> anyhow::Result<()> {
        // Indexes belong to this database.
        source.ask(&["SELECT", "0"])?;
        target.ask(&["SELECT", "0"])?;
        let wanted = self.read(source, &target.call(&["ACL", "WHOAMI"])?)?;
        for item in self
            .copied
            .keys()
            .rev()
            .filter(|it| !wanted.contains_key(it))
        {
            // A refusal means that an earlier attempt has removed it.
            send(target, &item.removal())?;
        }
        self.copied.retain(|item, _| wanted.contains_key(item));
        let mut refused = BTreeSet::new();
        for (item, words) in wanted {
            if self.copied.get(&item) == Some(&words) {
                continue;
            }
            if item.kind == Kind::Index {
                // Its aliases go with it.
                let aliases = self.copied.iter_mut().filter(|it| it.0.kind == Kind::Alias);
                aliases.for_each(|it| it.1.clear());
                send(target, &item.removal())?;
            }
            let Some(reason) = send(target, &words)? else {
                self.copied.insert(item, words);
                continue;
            };
            let title = format!("the {:?} ", item.kind).to_lowercase() + &quoted(&item.name);
            if !self.refused.contains(&title) {
                note(&format!("skipped {title}: {reason}"));
            }
            refused.insert(title);
        }
        self.refused = refused;
        Ok(())
    }
}

/// Returns why the target has refused the command, if it has.
fn send(target: &mut Client, words: &[impl AsRef<[u8]>]) -> anyhow::Result<Option<String>> {
    let Value::Error(text) = target.call(words)? else {
        return Ok(None);
    };
    ensure!(!ErrorCode::of(&text).is_transient(), "{text}");
    Ok(Some(text))
}
