//! Runs a multi-key command on copies of keys gathered from several nodes. Commands on a few keys that have several
//! seats and cannot be taken apart key by key: MSETNX, RENAME, COPY, BITOP, LCS, SUNION, ZINTERSTORE and their kin.
//! Their keys are read with R, many at a time, the command runs on these copies alone ([`Scratch`]), then what it has
//! changed is written with W at each key's seat, one after the other: first what it set, then, when that stands, what
//! it removed, and of that no more than was read. Not atomic: another client may see the one without the other, and a
//! failure in between leaves a copy, never a loss. Of a large collection the copy is an excerpt ([`Again`]). Whoever
//! changes a part of a collection only is in [`super::moves`].
//!
//! RENAME and its like replace their destination, whatever it holds by then. A script writes back what it has
//! made of a key, and so does SUNIONSTORE a a b: as with WATCH, only if nobody has written that key since it was
//! read. Otherwise it runs again.

use std::rc::Rc;

use super::sub_transaction::{Unit, refused};
use crate::commands::Command;
use crate::commands::scratch::{
    Again, Held, Made, Scratch, Touched, amends, keys_of, replaced, stand_in,
};
use crate::resp::{Argv, OwnedArgv};
use crate::server::connection::Connection;
use crate::server::connection::multi_node::per_key::{IN_PART, is_undone};
use crate::server::connection::multi_node::replies::{Told, error, lost, request};
use crate::server::connection::multi_node::watch::KEYS_AT_ONCE;
use crate::session::Watched;
use crate::types::Database;

const OVERTAKEN: &str =
    "TRYAGAIN others wrote to these keys each time that it ran; nothing was written";

/// Of a key that was written while it was read: it never is this.
const CHANGED: u64 = u64::MAX;

/// Keys that are read together while nothing is known of how large they are.
const KEYS_AT_FIRST: usize = 16;

/// Later they are as many as make about so much: a pass that replies more than that stops by itself.
const BYTES_AT_ONCE: usize = 1 << 20;

/// A key that is to be read.
struct Wanted {
    database: Database,
    key: Box<[u8]>,
    /// What it must be then, and when it is written; `None`: whatever it is.
    watched: Option<Watched>,
    value: Value,
}

/// How much of what a key holds is read.
enum Value {
    /// Nobody looks at it.
    Replaced,
    /// If it is large, what has been lacked of it.
    Excerpt(Vec<u8>),
    Whole,
}

impl Wanted {
    /// Reads all of it at one moment: its value, its deadline, its context.
    fn unit(&self) -> Unit {
        let value = match &self.value {
            Value::Replaced => request(&[b"EXISTS", &self.key]),
            Value::Excerpt(lacked) => request(&[b"DUMPPART", &self.key, lacked]),
            Value::Whole => request(&[b"DUMP", &self.key]),
        };
        let others = [&b"PEXPIRETIME"[..], b"GETVERSIONS"].map(|name| request(&[name, &self.key]));
        Unit {
            database: self.database,
            commands: std::iter::once(value).chain(others).collect(),
            // What is watched is what is read, whichever nodes have told the one and the other.
            watched: self.watched.clone(),
        }
    }

    /// From what its commands have answered.
    fn copied(self, read: Vec<Told>) -> Result<Copied, Failed> {
        let Ok([value, Told::Integer(deadline), Told::Array(versions)]) =
            <[Told; 3]>::try_from(read)
        else {
            return Err(lost().into());
        };
        let Some(Told::Bulk(Some(context))) = versions.into_iter().next() else {
            return Err(lost().into());
        };
        let payload = match value {
            Told::Bulk(payload) => payload,
            exists => (exists == Told::Integer(1)).then(stand_in),
        };
        let held = Held {
            database: self.database,
            key: self.key,
            payload,
            deadline_ms: deadline.max(0) as u64,
        };
        Ok(Copied {
            held,
            context,
            watched: self.watched,
        })
    }
}

/// A key as it was read.
struct Copied {
    held: Held,
    /// The context of what was read.
    context: Vec<u8>,
    /// What it must still be when it is written; `None`: whatever is there by then is replaced.
    watched: Option<Watched>,
}

/// Why a command on copies has not been carried out.
pub(crate) enum Failed {
    /// Somebody has written to a key since it was read; that key was not written here.
    Overtaken,
    /// The client is told this.
    Told(Told),
}

impl Failed {
    /// Was nothing written by what has failed?
    fn is_undone(&self) -> bool {
        match self {
            Self::Overtaken => true,
            Self::Told(Told::Error(refusal)) => is_undone(refusal),
            Self::Told(_) => false,
        }
    }
}

impl From<Told> for Failed {
    fn from(told: Told) -> Self {
        Self::Told(told)
    }
}

/// A key as it was read, among copies in the order of their names.
fn copy_of<'c>(copies: &'c [Copied], database: Database, key: &[u8]) -> Option<&'c Copied> {
    let place = copies
        .binary_search_by(|Copied { held, .. }| (held.database, &*held.key).cmp(&(database, key)));
    copies.get(place.ok()?)
}

/// How many keys are read together after these, which may be as large.
fn next_at_once(copies: &[Copied]) -> usize {
    if copies.is_empty() {
        return KEYS_AT_FIRST;
    }
    let payloads = copies.iter().filter_map(|copy| copy.held.payload.as_ref());
    let bytes = payloads.map(Vec::len).sum::<usize>().max(1);
    (BYTES_AT_ONCE * copies.len() / bytes).clamp(1, KEYS_AT_ONCE)
}

impl Connection {
    /// MSETNX: looks whether any of the keys is there, then sets them all. Somebody else may set one in
    /// between.
    pub(super) async fn set_all_or_none(&mut self, words: &[Box<[u8]>]) -> Told {
        let pairs = words.get(1..).unwrap_or_default();
        if pairs.len() % 2 != 0 {
            return error("ERR wrong number of arguments for 'msetnx' command");
        }
        let keys = pairs.iter().step_by(2).map(|key| &**key);
        let look: Vec<&[u8]> = std::iter::once(&b"EXISTS"[..]).chain(keys).collect();
        let database = self.session.database;
        let told = self.run_in(database, vec![request(&look)]).await;
        match told.into_iter().next() {
            Some(Told::Integer(0)) => {}
            Some(Told::Integer(_)) => return Told::Integer(0),
            Some(other) => return other,
            None => return lost(),
        }
        let pairs = pairs.iter().map(|word| &**word);
        let set: Vec<&[u8]> = std::iter::once(&b"MSET"[..]).chain(pairs).collect();
        let told = self.run_in(database, vec![request(&set)]).await;
        match told.into_iter().next() {
            Some(Told::Simple(_)) => Told::Integer(1),
            Some(other) => other,
            None => lost(),
        }
    }

    /// Any other command: see the module's head.
    pub(super) async fn scratch(
        &mut self,
        command: &'static Command,
        words: &[Box<[u8]>],
    ) -> Vec<u8> {
        let argv = OwnedArgv::from_words(words.iter().map(|word| &**word));
        let deadline = self.worker.node.clock.now() + self.patience();
        loop {
            match self.on_copies(command, argv.argv()).await {
                Ok(reply) => return reply,
                Err(Failed::Told(told)) => return self.told(&told),
                Err(Failed::Overtaken) if self.worker.node.clock.now() < deadline => {}
                Err(Failed::Overtaken) => return self.told(&error(OVERTAKEN)),
            }
        }
    }

    /// Runs it on what its keys hold now.
    async fn on_copies(
        &mut self,
        command: &'static Command,
        argv: Argv<'_>,
    ) -> Result<Vec<u8>, Failed> {
        let worker = Rc::clone(&self.worker);
        let mut again = Again::new(&worker.node, command);
        let (made, copies) = loop {
            let copies = self.read_keys(command, argv, &again).await?;
            let held: Vec<Held> = copies.iter().map(|copy| copy.held.clone()).collect();
            let made = Scratch::run(
                (&worker.node, &worker.stats),
                &mut self.session,
                (command, argv),
                (&held, &mut again),
            );
            if let Some(made) = made.map_err(|text| error(&text))? {
                break (made, copies);
            }
        };
        let Made {
            reply,
            mut touched,
            published,
        } = made;
        touched.sort_by_key(|one| matches!(one, Touched::Gone { .. }));
        // Once the first is written the others have to be: scripts may run for seconds.
        let later = touched.get(1..).unwrap_or_default();
        self.look(later, &copies).await?;
        let mut has_written = false;
        for one in &touched {
            match self.ship(one, &copies).await {
                Ok(()) => has_written = true,
                Err(failed) if has_written && failed.is_undone() => {
                    return Err(error(IN_PART).into());
                }
                Err(failed) => return Err(failed),
            }
        }
        // Whoever hears of what was written finds it.
        for message in published {
            let words = message.argv();
            worker.node.pubsub.deliver(words);
            self.tell_others(words).await;
        }
        Ok(reply)
    }

    /// Reads the keys of a command with R, in the order of their names.
    async fn read_keys(
        &mut self,
        command: &Command,
        argv: Argv<'_>,
        again: &Again,
    ) -> Result<Vec<Copied>, Failed> {
        let (watches, replaced) = (amends(command, argv), replaced(command, argv));
        let keys = keys_of(command, argv, self.session.database);
        let mut wanted = keys.into_iter().map(|(database, key)| Wanted {
            value: match again.lacked(database, &key) {
                _ if replaced == Some(&key) => Value::Replaced,
                lacked => lacked.map_or(Value::Whole, Value::Excerpt),
            },
            database,
            key,
            watched: None,
        });
        let mut copies = Vec::new();
        loop {
            let next = wanted.by_ref().take(next_at_once(&copies));
            let mut next: Vec<Wanted> = next.collect();
            if next.is_empty() {
                return Ok(copies);
            }
            if watches {
                let keys: Vec<_> = next.iter().map(|one| (one.database, &*one.key)).collect();
                let watched = self.watched(&keys).await?;
                for (one, watched) in next.iter_mut().zip(watched) {
                    one.watched = Some(watched);
                }
            }
            copies.extend(self.read_together(next).await?);
        }
    }

    /// Reads these, and begins all of them before it waits for any.
    async fn read_together(&mut self, wanted: Vec<Wanted>) -> Result<Vec<Copied>, Failed> {
        let is_alone = wanted.len() == 1;
        let units = wanted.iter().map(Wanted::unit).collect();
        let together = self.run_units(units).await;
        let mut copies = Vec::with_capacity(wanted.len());
        for (mut one, mut read) in wanted.into_iter().zip(together) {
            if !is_alone && matches!(read, Err(Failed::Told(_))) {
                // The others may have taken all of the time, or of the room: now it has its own.
                read = self.run_unit(one.unit()).await;
            }
            if matches!(read, Err(Failed::Overtaken))
                && let Some(watched) = one.watched.take()
            {
                // Others may write it all the time: it is read all the same, and only not written back.
                read = self.run_unit(one.unit()).await;
                one.watched = Some(Watched {
                    fingerprint: CHANGED,
                    ..watched
                });
            }
            copies.push(one.copied(read?)?);
        }
        Ok(copies)
    }

    /// May these keys still be written? One that is replaced may in any case.
    async fn look(&mut self, touched: &[Touched], copies: &[Copied]) -> Result<(), Failed> {
        let then = touched.iter().filter_map(|one| {
            let (database, key) = one.name();
            copy_of(copies, database, key)?.watched.clone()
        });
        let then: Vec<Watched> = then.collect();
        if self.are_as_they_were(&then).await? {
            Ok(())
        } else {
            Err(Failed::Overtaken)
        }
    }

    /// Writes at its seat what became of a key.
    async fn ship(&mut self, touched: &Touched, copies: &[Copied]) -> Result<(), Failed> {
        let (database, key) = touched.name();
        let Some(copy) = copy_of(copies, database, key) else {
            return Err(lost().into());
        };
        let context = &copy.context;
        let request = match touched {
            Touched::Set {
                payload,
                deadline_ms,
                ..
            } => {
                let at = deadline_ms.to_string();
                let words: [&[u8]; 6] = [
                    b"RESTORE",
                    key,
                    at.as_bytes(),
                    payload,
                    b"REPLACE",
                    b"ABSTTL",
                ];
                request(&words)
            }
            Touched::Changed {
                changes,
                deadline_ms,
                ..
            } => request(&[
                b"RESTOREPART",
                key,
                deadline_ms.to_string().as_bytes(),
                changes,
            ]),
            Touched::Gone { .. } => request(&[b"DELCTX", key, context]),
            Touched::United { value, .. } => request(&[b"PUTCTX", key, context, value, b"KEEPTTL"]),
        };
        if let Some(watched) = copy.watched.clone() {
            let unit = Unit {
                database,
                commands: vec![request],
                watched: Some(watched),
            };
            return self.run_unit(unit).await.map(drop);
        }
        let told = self.run_in(database, vec![request]).await;
        match refused(&told) {
            Some(error) => Err(error.into()),
            None if told.is_empty() => Err(lost().into()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests;
