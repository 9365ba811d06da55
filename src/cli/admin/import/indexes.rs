//! Copies the definitions of search indexes: those that a server lists, and those that its replicated commands change.
//!
//! FT.* cannot run in a transaction, so each change can be repeated. As with keys, a definition replaces one of the
//! same name. No change deletes a document.

use anyhow::bail;

use super::Report;
use super::batch::{describe, quoted};
use super::cluster::Link;
use crate::cli::admin::indexes::{
    ALIAS, CREATE, LIST_ALIASES, SEARCH_IS_OFF, UNLISTED, aliases, aliases_of, count,
};
use crate::cli::admin::progress::note;
use crate::cli::client::Client;
use crate::resp::{ErrorCode, OwnedArgv, Value};
use crate::search::{Definition, SearchError};

/// The module type under which Redis saves its definitions in an RDB file. Its format is private.
pub(super) const MODULE_TYPE: &str = "ft_index0";

/// A replicated command that changes an index or an alias.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum IndexChange<'a> {
    /// With all words of the command.
    Create(Vec<&'a [u8]>),
    /// The cluster's command for FT.ALTER, or for an alias.
    Amend(Vec<&'a [u8]>),
    Drop {
        name: &'a [u8],
        /// Current servers replicate a DEL for each document instead.
        deletes_documents: bool,
    },
}

impl<'a> IndexChange<'a> {
    /// `command` is the first word in lower case. Redis replicates internal forms of its commands.
    pub(super) fn parse(command: &[u8], words: &[&'a [u8]]) -> Option<Self> {
        let [_, name, options @ ..] = words else {
            return None;
        };
        let has = |option: &[u8]| options.iter().any(|it| it.eq_ignore_ascii_case(option));
        let amend = |command: &'a [u8]| Some(Self::Amend([&[command, name], options].concat()));
        let deletes_documents = match command.strip_prefix(b"_").unwrap_or(command) {
            b"ft.create" | b"ft._createifnx" => return Some(Self::Create(words.to_vec())),
            b"ft.alter" | b"ft._alterifnx" => return amend(b"FT.ALTER"),
            b"ft.aliasadd" | b"ft._aliasaddifnx" | b"ft.aliasupdate" => return amend(ALIAS),
            b"ft.aliasdel" | b"ft._aliasdelifx" => return amend(b"FT.ALIASDEL"),
            b"ft.dropindex" | b"ft._dropindexifx" => has(b"DD"),
            b"ft.drop" | b"ft._dropifx" => !has(b"KEEPDOCS") && !has(b"_FORCEKEEPDOCS"),
            _ => return None,
        };
        Some(Self::Drop {
            name,
            deletes_documents,
        })
    }

    pub(super) fn apply(&self, link: &mut Link<'_>, report: &mut Report) -> anyhow::Result<()> {
        match *self {
            Self::Amend(ref words) => amend(link, words, report),
            Self::Create(ref words) => {
                let command = OwnedArgv::from_words(words.iter().copied());
                let definition = Definition::parse(command.argv()).map_err(|it| it.to_string());
                let name = words.get(1).copied().unwrap_or_default();
                define(link, name, definition, report)
            }
            Self::Drop {
                name,
                deletes_documents,
            } => {
                if let Some(error) = drop_index(link, name)? {
                    report.skip(&format!("the drop of {}", title(name)), &error);
                } else if deletes_documents {
                    report.skip(
                        &format!("the deletion of the documents of {}", title(name)),
                        "the cluster keeps those for which the source has sent no DEL",
                    );
                }
                Ok(())
            }
        }
    }
}

/// Reports a refusal, unless the cluster has the change already.
fn amend(
    link: &mut Link<'_>,
    words: &[impl AsRef<[u8]>],
    report: &mut Report,
) -> anyhow::Result<()> {
    let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
    if let Value::Error(text) = link.call(&words)?
        && !text.starts_with("Duplicate field")
        && text != SearchError::NoAlias.to_string()
    {
        report.skip(&describe(&words), &text);
    }
    Ok(())
}

fn title(name: &[u8]) -> String {
    format!("the index {}", quoted(name))
}

/// Servers word this in several ways.
fn is_missing(error: &str) -> bool {
    let error = error.to_ascii_lowercase();
    error.contains("unknown index name") || error.contains("no such index")
}

/// Returns the cluster's error, unless it has no such index afterwards.
fn drop_index(link: &mut Link<'_>, name: &[u8]) -> anyhow::Result<Option<String>> {
    let reply = link.call(&[b"FT.DROPINDEX", name])?;
    let is_off = reply.code() == Some(ErrorCode::UnknownCommand);
    Ok(match reply {
        Value::Error(text) if !is_off && !is_missing(&text) => Some(text),
        _ => None,
    })
}

/// Creates an index, or reports why it is skipped.
fn define(
    link: &mut Link<'_>,
    name: &[u8],
    definition: Result<Definition, String>,
    report: &mut Report,
) -> anyhow::Result<()> {
    let refusal = match definition {
        Ok(definition) => create(link, &definition, report)?,
        Err(reason) => Some(reason),
    };
    match refusal {
        Some(reason) => report.skip(&title(name), &reason),
        None => report.indexes += 1,
    }
    Ok(())
}

/// Returns why the cluster does not have this definition afterwards.
fn create(
    link: &mut Link<'_>,
    definition: &Definition,
    report: &mut Report,
) -> anyhow::Result<Option<String>> {
    let arguments = definition.arguments();
    let words = arguments.iter().map(Vec::as_slice);
    let words: Vec<&[u8]> = [CREATE].into_iter().chain(words).collect();
    let mut reply = link.call(&words)?;
    if reply == Value::Error(SearchError::IndexExists.to_string()) {
        let held = Definition::from_info(&link.call(&[b"FT.INFO", &definition.name])?);
        if held.is_ok_and(|it| it.arguments() == arguments) {
            return Ok(None);
        }
        let aliases = aliases_of(&definition.name, link.call(&LIST_ALIASES)?)?;
        if let Some(error) = drop_index(link, &definition.name)? {
            return Ok(Some(error));
        }
        reply = link.call(&words)?;
        aliases.iter().try_for_each(|it| amend(link, it, report))?;
    }
    Ok(match reply {
        Value::Error(text) if ErrorCode::of(&text) == ErrorCode::UnknownCommand => {
            Some(SEARCH_IS_OFF.to_owned())
        }
        Value::Error(text) => Some(text),
        _ => None,
    })
}

/// Whether a server may have indexes. One that checks the user's permissions for FT._LIST has the command.
pub(super) fn may_exist(client: &mut Client) -> anyhow::Result<bool> {
    Ok(client.call(&["FT._LIST"])?.code() != Some(ErrorCode::UnknownCommand))
}

/// What a source shows of its indexes.
#[derive(Default)]
pub(super) struct Listing {
    /// Each name, with the definition or the reason why the cluster cannot have it.
    indexes: Vec<(Vec<u8>, Result<Definition, String>)>,
    /// The commands that add its aliases. Only a dynamo cluster lists them.
    aliases: Vec<Vec<Vec<u8>>>,
    /// The number that a dynamo cluster counts.
    defined: Option<u64>,
    /// Why the list is incomplete.
    failure: Option<String>,
}

impl Listing {
    pub(super) fn read(client: anyhow::Result<Client>) -> Self {
        let mut listing = Self::default();
        let read = client.and_then(|mut client| listing.query(&mut client));
        listing.failure = read.err().map(|error| format!("{error:#}"));
        listing
    }

    fn query(&mut self, client: &mut Client) -> anyhow::Result<()> {
        self.defined = count(client)?;
        let names = match client.call(&["FT._LIST"])? {
            Value::Array(names) => names,
            reply if reply.code() == Some(ErrorCode::UnknownCommand) => Vec::new(),
            other => bail!("{}", other.plain()),
        };
        for name in names {
            let name = match name {
                Value::Bulk(name) => name,
                Value::Simple(name) => name.into_bytes(),
                _ => bail!("unexpected reply to FT._LIST"),
            };
            let definition = match client.call(&[b"FT.INFO".as_slice(), &name]) {
                // A client has dropped it meanwhile.
                Ok(Value::Error(text)) if is_missing(&text) => {
                    self.defined = self.defined.map(|it| it.saturating_sub(1));
                    continue;
                }
                Ok(Value::Error(text)) => Err(text),
                Ok(info) => Definition::from_info(&info).map_err(|it| it.to_string()),
                Err(error) => {
                    self.defined = self.defined.max(Some(self.indexes.len() as u64 + 1));
                    return Err(error);
                }
            };
            self.indexes.push((name, definition));
        }
        if self.defined.is_some() {
            self.aliases = aliases(client.call(&LIST_ALIASES)?)?;
        }
        Ok(())
    }

    /// Creates the indexes in the cluster. `is_in_snapshot`: the source's snapshot has data of [`MODULE_TYPE`].
    pub(super) fn copy(
        self,
        link: &mut Link<'_>,
        is_in_snapshot: bool,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let listed = self.indexes.len() as u64;
        match (self.failure.as_deref(), self.defined) {
            (failure, Some(defined)) if defined > listed => report.skip(
                &format!("{} of the source's search indexes", defined - listed),
                failure.unwrap_or(UNLISTED),
            ),
            (Some(failure), None) if is_in_snapshot => report.skip("any search indexes", failure),
            // Nothing shows that the source has an index, so the exit code stays 0.
            (Some(failure), None) => note(&format!(
                "cannot list the source's search indexes, so none is copied: {failure}"
            )),
            _ => {}
        }
        for (name, definition) in self.indexes {
            define(link, &name, definition, report)?;
        }
        self.aliases
            .iter()
            .try_for_each(|it| amend(link, it, report))
    }
}
