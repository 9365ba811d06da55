//! Secrets in arguments: MONITOR and SLOWLOG show a command without them, as Redis does.

use super::registry::Command;
use super::resolve;
use crate::config::{Idle, settings};
use crate::resp::{Argv, OwnedArgv};

/// What stands in a secret's place.
const REDACTED: &[u8] = b"(redacted)";

/// Settings whose values nobody may see who happens to watch.
const SECRET_SETTINGS: [&str; 3] = ["client.password", "peer.secret", "peer.other_secret"];

/// An unknown name counts as secret. It may be a misspelt `requirepass`, or Redis's `masterauth`.
fn is_secret_setting(name: &str) -> bool {
    match settings::find(name) {
        Some(setting) => SECRET_SETTINGS.contains(&setting.name),
        None => Idle::find(name).is_none(),
    }
}

/// May a call of this command carry a secret?
pub(super) fn may_hold_secrets(full_name: &str) -> bool {
    matches!(
        full_name,
        "auth" | "hello" | "migrate" | "config|set" | "acl|setuser" | "acl|dryrun"
    )
}

/// The arguments as others may see them; `None`: as they are.
pub(super) fn redacted(command: &Command, argv: Argv<'_>) -> Option<OwnedArgv> {
    if !command.secrets {
        return None;
    }
    let before = |index: usize, by: usize| {
        let at = index.checked_sub(by).filter(|at| *at > 0);
        at.and_then(|at| argv.get(at)).unwrap_or_default()
    };
    let is_secret = |index: usize| match command.spec.name {
        "auth" => index > 0,
        "migrate" => super::generic::migrate::is_secret(argv, index),
        "setuser" => index > 1,
        "dryrun" => index > 3 && resolve(argv.from(3)).is_none_or(|tried| tried.secrets),
        "hello" => (1..=2).any(|by| before(index, by).eq_ignore_ascii_case(b"auth")),
        _ => {
            index >= 3
                && index % 2 == 1
                && is_secret_setting(&String::from_utf8_lossy(before(index, 1)))
        }
    };
    let shown = argv.iter().enumerate();
    let shown = shown.map(
        |(index, argument)| {
            if is_secret(index) { REDACTED } else { argument }
        },
    );
    Some(OwnedArgv::from_words(shown))
}

#[cfg(test)]
mod tests {
    use crate::commands::testing::Bench;

    #[test]
    fn the_credentials_of_migrate_are_hidden() {
        let words = "MIGRATE host 1 auth 0 5 AUTH keys AUTH2 user word KEYS auth key".split(' ');
        let words = crate::resp::OwnedArgv::from_words(words.map(str::as_bytes));
        let command = super::resolve(words.argv()).unwrap();
        let shown = super::redacted(command, words.argv()).unwrap();
        assert_eq!(
            shown.argv().iter().collect::<Vec<_>>().join(&b' '),
            b"MIGRATE host 1 auth 0 5 AUTH (redacted) AUTH2 (redacted) (redacted) KEYS auth key"
        );
    }

    #[test]
    fn the_slow_log_and_monitors_see_no_secrets() {
        let mut bench = Bench::new();
        bench.check(&[
            ("CONFIG SET slowlog-log-slower-than 0", "+OK"),
            ("MONITOR", "+OK"),
            ("CONFIG SET requirepass first timeout 7", "+OK"),
            ("AUTH first", "+OK"),
            ("AUTH default first", "+OK"),
        ]);
        bench.run("HELLO 2 AUTH default first SETNAME me");
        bench.check(&[("CONFIG SET client.password ''", "+OK")]);
        let slow = bench.run("SLOWLOG GET 128");
        for shown in [
            "[CONFIG, SET, requirepass, (redacted), timeout, 7]",
            "[AUTH, (redacted)]",
            "[AUTH, (redacted), (redacted)]",
            "[HELLO, 2, AUTH, (redacted), (redacted), SETNAME, me]",
        ] {
            assert!(slow.contains(shown), "{shown}: {slow}");
        }
        let mut seen = Vec::new();
        bench.session.handle.mailbox.drain(&mut seen);
        let seen = String::from_utf8_lossy(&seen).into_owned();
        assert!(
            seen.contains("\"HELLO\" \"2\" \"AUTH\" \"(redacted)\""),
            "{seen}"
        );
        assert!(
            !seen.contains("CONFIG"),
            "commands of administrators are not shown: {seen}"
        );
        for told in [slow, seen] {
            assert!(!told.contains("first"), "{told}");
        }
    }
}
