//! The filters of CLIENT LIST and CLIENT KILL. A client must pass all of them. `NOT-` before a name inverts it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::list::{flags, kind_of};
use crate::commands::args::Args;
use crate::commands::{CommandError, Context};
use crate::resp::number::parse_i64;
use crate::session::{ClientHandle, Clients};
use crate::types::address::port_of;

/// The letters of Valkey's client flags.
const FLAGS: &[u8] = b"OSMPxbtRBdcuAUreTIiEN";

type Test<'a> = Box<dyn Fn(&ClientHandle) -> bool + 'a>;

/// The command that the filters belong to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    List,
    Kill,
}

/// A repeated filter replaces the earlier one.
pub(super) struct Filter<'a> {
    /// The tests by name, each with the result that it must have.
    tests: BTreeMap<String, (Test<'a>, bool)>,
    /// The only clients that can pass, if the filter `ID` names them.
    ids: Option<BTreeSet<u64>>,
}

impl<'a> Filter<'a> {
    pub(super) fn parse(
        context: &Context<'_>,
        mut args: Args<'a>,
        purpose: Purpose,
    ) -> Result<Self, CommandError> {
        let (mut tests, mut only_ids) = (BTreeMap::new(), None);
        if purpose == Purpose::Kill {
            tests.insert(
                "SKIPME".to_owned(),
                (test(context, "SKIPME", b"yes")?, true),
            );
        }
        while !args.is_done() {
            let name = String::from_utf8_lossy(args.bytes()?).to_uppercase();
            let value = args.bytes()?;
            let inverted = name
                .strip_prefix("NOT-")
                .filter(|it| !matches!(*it, "SKIPME" | "MAXAGE" | "IDLE"));
            let wanted = inverted.is_none();
            let test: Test<'a> = match inverted.unwrap_or(&name) {
                "ID" if wanted => {
                    only_ids = Some(ids(value, &mut args, purpose)?);
                    continue;
                }
                "ID" => {
                    let ids = ids(value, &mut args, purpose)?;
                    Box::new(move |client| ids.contains(&client.id))
                }
                other => test(context, other, value)?,
            };
            tests.insert(name, (test, wanted));
        }
        Ok(Self {
            tests,
            ids: only_ids,
        })
    }

    /// The clients that pass, oldest first.
    pub(super) fn select(&self, clients: &Clients) -> Vec<Arc<ClientHandle>> {
        let fits = |client: &ClientHandle| {
            self.tests
                .values()
                .all(|(test, wanted)| test(client) == *wanted)
        };
        let Some(ids) = &self.ids else {
            return clients.matching(&fits);
        };
        let named = ids.iter().filter_map(|id| clients.get(*id));
        named.filter(|client| fits(client)).collect()
    }
}

/// The IDs end at the first argument that is not a number.
fn ids(first: &[u8], args: &mut Args<'_>, purpose: Purpose) -> Result<BTreeSet<u64>, CommandError> {
    let checked = |id: Option<i64>| match purpose {
        Purpose::List => id.ok_or(CommandError::text("ERR Invalid client ID")),
        Purpose::Kill => id
            .filter(|id| *id > 0)
            .ok_or(CommandError::text("ERR client-id should be greater than 0")),
    };
    // No client has a negative ID, nor the huge one that it becomes.
    let mut ids = BTreeSet::new();
    ids.insert(checked(parse_i64(first))?.cast_unsigned());
    // A last argument cannot begin another filter.
    while args.peek().and_then(parse_i64).is_some() || purpose == Purpose::List && args.left() == 1
    {
        ids.insert(checked(args.integer().ok())?.cast_unsigned());
    }
    Ok(ids)
}

fn number(name: &str, text: &[u8]) -> Result<i64, CommandError> {
    parse_i64(text).ok_or_else(|| format!("ERR {name} is not an integer or out of range").into())
}

/// The time that lies this many seconds in the past.
fn ago_ms(context: &Context<'_>, name: &str, seconds: &[u8]) -> Result<u64, CommandError> {
    match number(name, seconds)? {
        ..=0 => Err(format!("ERR {name} should be greater than 0").into()),
        seconds => Ok(context
            .keys
            .now
            .0
            .saturating_sub((seconds as u64).saturating_mul(1_000))),
    }
}

/// Tests whether CLIENT LIST shows this text for an address. It formats only the addresses that can match.
pub(super) fn has_address(
    text: String,
    of: fn(&ClientHandle) -> SocketAddr,
) -> impl Fn(&ClientHandle) -> bool {
    let port = port_of(&text);
    move |client| {
        let may_match = client.unix_socket.is_some() || port == Some(of(client).port());
        may_match && client.address_text(of(client)) == text
    }
}

fn test<'a>(
    context: &Context<'_>,
    filter: &str,
    value: &'a [u8],
) -> Result<Test<'a>, CommandError> {
    let text = String::from_utf8_lossy(value).into_owned();
    let me = context.session.handle.id;
    let test: Test<'a> = match filter {
        "ADDR" => Box::new(has_address(text, |client| client.peer)),
        "LADDR" => Box::new(has_address(text, |client| client.local)),
        "IP" => Box::new(move |client| {
            client.unix_socket.is_none() && client.peer.ip().to_string() == text
        }),
        "NAME" => Box::new(move |client| !value.is_empty() && client.names.lock().name == value),
        "LIB-NAME" => {
            Box::new(move |client| !value.is_empty() && client.names.lock().lib_name == value)
        }
        "LIB-VER" => {
            Box::new(move |client| !value.is_empty() && client.names.lock().lib_ver == value)
        }
        "USER" if context.node.users.account(value).is_none() => {
            return Err(format!("ERR No such user '{text}'").into());
        }
        "USER" => Box::new(move |client| text == client.user_name()),
        "SKIPME" if text.eq_ignore_ascii_case("yes") => Box::new(move |client| client.id != me),
        "SKIPME" if text.eq_ignore_ascii_case("no") => Box::new(|_| true),
        "FLAGS" if !value.iter().all(|flag| FLAGS.contains(flag)) => {
            return Err(format!("ERR Unknown flags found in the provided filter: {text}").into());
        }
        "FLAGS" => Box::new(move |client| {
            let own = flags(client);
            text.chars().all(|flag| own.contains(flag))
        }),
        "TYPE" => {
            let kind = kind_of(value)?;
            Box::new(move |client| kind == Some(client.kind()))
        }
        "MAXAGE" => {
            let latest = ago_ms(context, "maxage", value)?;
            Box::new(move |client| client.created_ms <= latest)
        }
        "IDLE" => {
            let latest = ago_ms(context, "idle", value)?;
            Box::new(move |client| client.id != me && client.active_ms.load(Relaxed) <= latest)
        }
        "DB" => {
            let database = number("DB", value)?;
            let last = i64::from(context.node.config.load().client.databases) - 1;
            if !(0..=last).contains(&database) {
                return Err(format!("ERR DB number should be between 0 and {last}").into());
            }
            Box::new(move |client| i64::from(client.database.load(Relaxed)) == database)
        }
        _ => return Err(CommandError::Syntax),
    };
    Ok(test)
}
