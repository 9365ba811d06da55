//! The texts of an audit entry. They are bounded and printable, and hold no password, secret setting, code or value.
//!
//! A mistyped command can have a secret anywhere. So where a command may hold one, only what parses is shown.

use std::fmt::Write as _;

use crate::acl::is_password_rule;
use crate::commands::acl::is_plain_rule;
use crate::commands::redact::is_secret_setting;
use crate::commands::ring::opens_bulk;
use crate::commands::server::is_fixed_setting;
use crate::commands::{Command, Trait};
use crate::config::{Idle, settings};
use crate::resp::{Argv, split_line};
use crate::session::{AuditEntry, Session};
use crate::types::{Printable, ShellWord};

/// Room for a user with a few hundred rules.
const CHANGE_BYTES_MAX: usize = 4_096;

/// The limit for one argument, and for an error.
const TEXT_BYTES_MAX: usize = 512;

/// How an argument appears.
enum Shown<'a> {
    Plain,
    Redacted,
    /// The code of the library with this name.
    Library(&'a str),
}

fn base(session: &Session, change: String) -> AuditEntry {
    let (login, is_from_peer) = (&session.login, session.handle.id == 0);
    let user = match &login.restricted {
        // A forwarded script brings its user along only if that has rules to check.
        Some(user) if is_from_peer => user.name.clone(),
        _ if is_from_peer || !session.authenticated => String::new(),
        _ => session.handle.user_name(),
    };
    let origin = match session.script_since_us {
        Some(_) if is_from_peer => "forwarded lua",
        Some(_) => "lua",
        None if session.queue.is_some() || session.in_exec => "multi",
        None => "toplevel",
    };
    AuditEntry {
        user: Printable::new(&user).to_string(),
        client: session.handle.peer_text(),
        origin,
        database: session.database,
        change,
        has_secrets: false,
    }
}

/// The entry of an attempt to log in as `user`.
pub(super) fn login(session: &Session, user: &str) -> AuditEntry {
    AuditEntry {
        user: Printable::new(user).to_string(),
        ..base(session, "AUTH".to_owned())
    }
}

/// The entry of a call, whose arguments have not been checked yet.
pub(super) fn entry(session: &Session, command: &Command, argv: Argv<'_>) -> AuditEntry {
    let mut change = command.full_name.replace('|', " ").to_uppercase();
    let mut has_secrets = command.is(Trait::CarriesRules);
    if command.is(Trait::AuditedInBulk) {
        change.extend(opens_bulk(command, argv));
        has_secrets = true;
    } else {
        has_secrets |= append_arguments(&mut change, command, argv);
    }
    AuditEntry {
        has_secrets,
        ..base(session, change)
    }
}

/// Returns whether something was left out. No argument can pass for a marker, because its parentheses would be quoted.
fn append_arguments(change: &mut String, command: &Command, argv: Argv<'_>) -> bool {
    let (first, mut has_secrets) = (1 + usize::from(command.container.is_some()), false);
    // Writing to a string does not fail.
    for (index, whole) in argv.iter().enumerate().skip(first) {
        if change.len() > CHANGE_BYTES_MAX {
            let _ = write!(change, " ({} more)", argv.len() - index);
            return true;
        }
        let word = whole.get(..TEXT_BYTES_MAX).unwrap_or(whole);
        let shown = shown(command, argv, index, word);
        has_secrets |= word.len() < whole.len() || !matches!(shown, Shown::Plain);
        let _ = match shown {
            Shown::Plain if word.len() < whole.len() => {
                write!(change, " {}(cut)", ShellWord::new(word))
            }
            Shown::Plain => write!(change, " {}", ShellWord::new(word)),
            Shown::Redacted => write!(change, " (redacted)"),
            Shown::Library(name) => write!(change, " (library {name})"),
        };
    }
    has_secrets
}

fn shown<'a>(command: &Command, argv: Argv<'_>, index: usize, word: &'a [u8]) -> Shown<'a> {
    let is_plain = if command.is(Trait::CarriesRules) {
        // The first argument is the user's name, unless the client has forgotten it.
        is_plain_rule(word) || index == 2 && !is_password_rule(word)
    } else if command.is(Trait::CarriesSettings) {
        // The words of a password without quotes look like further names.
        let name = String::from_utf8_lossy(argv.get(index - index % 2).unwrap_or_default());
        let is_known = settings::find(&name).is_some() || Idle::find(&name).is_some();
        is_fixed_setting(&name)
            || is_known && (index.is_multiple_of(2) || !is_secret_setting(&name))
    } else if command.is(Trait::CarriesCode) {
        if let Some(name) = library_name(word) {
            return Shown::Library(name);
        }
        let options = ["append", "flush", "replace"];
        options
            .iter()
            .any(|it| word.eq_ignore_ascii_case(it.as_bytes()))
    } else {
        !command
            .spec
            .secrets
            .is_some_and(|is_secret| is_secret(argv, index))
    };
    if is_plain {
        Shown::Plain
    } else {
        Shown::Redacted
    }
}

/// The name in a first line such as `#!lua name=carts`.
fn library_name(code: &[u8]) -> Option<&str> {
    let line = code.strip_prefix(b"#!")?.split(|it| *it == b'\n').next()?;
    let mut words = line.split(u8::is_ascii_whitespace);
    let rest = words.find_map(|it| it.strip_prefix(b"name="))?;
    let mut parts = rest.split(|it| !it.is_ascii_alphanumeric() && *it != b'_');
    str::from_utf8(parts.next()?).ok()
}

/// An error, up to its first quotation if that could be a secret.
pub(super) fn error_text(entry: &AuditEntry, error: &[u8]) -> String {
    let begins_quotation = |pair: &[u8]| matches!(pair, [b':', _] | [b' ', b'\'' | b'"' | b'`']);
    let quotation = error.windows(2).position(begins_quotation);
    let end = quotation
        .filter(|_| entry.has_secrets)
        .unwrap_or(usize::MAX);
    let text = Printable::new(error).at_most(end.min(TEXT_BYTES_MAX));
    text.to_string()
}

/// An error, a count, or OK for any other reply, which may hold data.
pub(super) fn result_text(entry: &AuditEntry, reply: &[u8]) -> String {
    match split_line(reply).map_or(reply, |(line, _)| line) {
        [b'-', error @ ..] => error_text(entry, error),
        [b':', count @ ..] => Printable::new(count).to_string(),
        _ => "OK".to_owned(),
    }
}
