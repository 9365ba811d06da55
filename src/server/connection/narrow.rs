//! Copies of large sets for a command on keys of several nodes, with no more members than matter to it
//! (`commands::scratch::narrow`): SINTER of ten and a million asks about ten.

use super::Connection;
use super::replies::Told;
use super::several::{Failed, lost, request};
use crate::commands::Command;
use crate::commands::scratch::Held;
use crate::commands::scratch::narrow::{Narrowed, SMALL, copy_of, members_of, narrowed};
use crate::resp::{Argv, OwnedArgv};

/// Members that one request asks about.
const ASKED_AT_ONCE: usize = 4_096;

/// Copies that need not be read again, and what is to run on them if not the call itself.
#[derive(Default)]
pub(super) struct Narrow {
    pub(super) copies: Vec<Held>,
    pub(super) call: Option<OwnedArgv>,
}

/// What a source is.
#[derive(Clone, Copy)]
struct Size {
    members: usize,
    is_sorted: bool,
}

impl Connection {
    /// Reads what matters of the sources of a call, where that is much less than they hold.
    pub(super) async fn narrow(
        &mut self,
        command: &Command,
        argv: Argv<'_>,
    ) -> Result<Narrow, Failed> {
        match narrowed(command, argv) {
            None => Ok(Narrow::default()),
            Some(Narrowed::Walked {
                sources,
                smallest,
                takes_scores,
            }) => {
                let copies = self.walked(&sources, smallest, takes_scores).await?;
                Ok(Narrow { copies, call: None })
            }
            Some(Narrowed::Shown {
                source,
                by,
                with_scores,
                then,
            }) => {
                let Some(shown) = self.shown(source, &by).await? else {
                    return Ok(Narrow::default());
                };
                let shown = shown.iter().map(|word| &**word);
                let payload = if with_scores {
                    copy_of(
                        shown
                            .clone()
                            .step_by(2)
                            .zip(shown.skip(1).step_by(2))
                            .collect(),
                        true,
                    )
                } else {
                    let named = argv.iter().filter(|_| then.is_none());
                    self.those_of(source, &shown.chain(named).collect::<Vec<_>>(), true)
                        .await?
                };
                let copies = vec![self.held(source, payload)];
                Ok(Narrow { copies, call: then })
            }
        }
    }

    /// One source, and of those that are much larger its members.
    async fn walked(
        &mut self,
        sources: &[&[u8]],
        smallest: bool,
        takes_scores: bool,
    ) -> Result<Vec<Held>, Failed> {
        let sizes = self.sizes(sources).await?;
        let is_taken = |size: &Size| takes_scores || !size.is_sorted;
        let sizes = sizes.into_iter().map(|size| size.filter(is_taken));
        // With one of another type the command is refused.
        let sizes: Vec<Size> = sizes.collect::<Option<_>>().unwrap_or_default();
        let all = sources.iter().copied().zip(sizes);
        let walked = all
            .clone()
            .min_by_key(|(_, size)| if smallest { size.members } else { 0 });
        let Some((walked, least)) = walked else {
            return Ok(Vec::new());
        };
        let is_large = |(_, size): &(_, Size)| size.members > SMALL.max(least.members * 4);
        let mut large: Vec<_> = all.filter(is_large).collect();
        large.sort_by_key(|(key, _)| *key);
        large.dedup_by_key(|(key, _)| *key);
        if large.is_empty() {
            return Ok(Vec::new());
        }
        let Some(Told::Bulk(payload)) = self
            .replies_to(vec![request(&[b"DUMP", walked])])
            .await?
            .pop()
        else {
            return Err(lost().into());
        };
        let members = payload.as_deref().map(members_of).unwrap_or_default();
        let members: Vec<&[u8]> = members.iter().map(|member| &**member).collect();
        let mut copies = vec![self.held(walked, payload)];
        for (key, size) in large.into_iter().filter(|(key, _)| *key != walked) {
            let payload = self.those_of(key, &members, size.is_sorted).await?;
            copies.push(self.held(key, payload));
        }
        Ok(copies)
    }

    /// What a command shows of a sorted set; `None`: that is small, or the command is refused.
    async fn shown(&mut self, source: &[u8], by: &[&[u8]]) -> Result<Option<Vec<Vec<u8>>>, Failed> {
        let size = self.sizes(&[source]).await?.pop().flatten();
        if !size.is_some_and(|size| size.is_sorted && size.members > SMALL) {
            return Ok(None);
        }
        let Some(Told::Array(shown)) = self
            .run_in(self.session.database, vec![request(by)])
            .await
            .pop()
        else {
            return Ok(None);
        };
        let words = shown.into_iter().map(|word| match word {
            Told::Bulk(word) => word,
            _ => None,
        });
        Ok(words.collect())
    }

    /// Of each key; `None`: it is no set of either kind.
    async fn sizes(&mut self, keys: &[&[u8]]) -> Result<Vec<Option<Size>>, Failed> {
        let both = |key: &&[u8]| [request(&[b"SCARD", key]), request(&[b"ZCARD", key])];
        let told = self
            .replies_to(keys.iter().flat_map(both).collect())
            .await?;
        let size = |both: &[Told]| match both {
            [Told::Integer(members), _] | [_, Told::Integer(members)] => Some(Size {
                members: *members as usize,
                is_sorted: !matches!(both.first(), Some(Told::Integer(_))),
            }),
            _ => None,
        };
        Ok(told.chunks(2).map(size).collect())
    }

    /// A copy of a set with those of these members that it has.
    async fn those_of(
        &mut self,
        key: &[u8],
        members: &[&[u8]],
        is_sorted: bool,
    ) -> Result<Option<Vec<u8>>, Failed> {
        let name: &[u8] = if is_sorted { b"ZMSCORE" } else { b"SMISMEMBER" };
        let requests = members.chunks(ASKED_AT_ONCE);
        let requests = requests.map(|some| request(&[&[name, key], some].concat()));
        let mut answers = Vec::with_capacity(members.len());
        for told in self.replies_to(requests.collect()).await? {
            match told {
                Told::Array(some) => answers.extend(some),
                other => return Err(other.into()),
            }
        }
        let found = members
            .iter()
            .zip(&answers)
            .filter_map(|(member, told)| match told {
                Told::Integer(1) => Some((*member, &[][..])),
                Told::Bulk(Some(score)) => Some((*member, score.as_slice())),
                _ => None,
            });
        Ok(copy_of(found.collect(), is_sorted))
    }

    /// A reply to each request. The error: one has failed for another reason than the type of its key.
    async fn replies_to(&mut self, requests: Vec<Vec<u8>>) -> Result<Vec<Told>, Failed> {
        let count = requests.len();
        let told = self.run_in(self.session.database, requests).await;
        let has_failed =
            |told: &&Told| matches!(told, Told::Error(text) if !text.starts_with(b"-WRONGTYPE"));
        match told.iter().find(has_failed) {
            Some(failed) => Err(failed.clone().into()),
            None if told.len() == count => Ok(told),
            None => Err(lost().into()),
        }
    }

    fn held(&self, key: &[u8], payload: Option<Vec<u8>>) -> Held {
        Held {
            database: self.session.database,
            key: key.into(),
            payload,
            deadline_ms: 0,
        }
    }
}
