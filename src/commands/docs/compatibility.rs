//! Generates `docs/compatibility.md`: every command of Redis 7.2, and whether it is here.

use std::fmt::Write as _;

use crate::commands::Registry;

const REDIS_COMMANDS: &str = include_str!("redis_commands.txt");

/// Why a command is absent, by the beginning of its name.
const ABSENT: &[(&str, &str)] = &[
    (
        "failover psync replicaof slaveof restore-asking",
        "Replication is by quorum; see [Deployment](deployment.md).",
    ),
    ("module|", "There are no modules."),
    (
        "pfdebug pfselftest script|debug",
        "It is for debugging Redis.",
    ),
];

const INTRODUCTION: &str = "\
# Compatibility with Redis 7.2

<!-- Generated from src/commands/ by `BLESS=1 cargo test --test tidy`. -->

Every command of Redis 7.2 is listed here as supported, different or absent. [Consistency](consistency.md) describes what
differs for all commands during a failure.

| Command | Status | Note |
|---|---|---|
";

/// The whole page.
pub fn markdown() -> String {
    let mut page = String::from(INTRODUCTION);
    for name in REDIS_COMMANDS.split_whitespace() {
        let command = Registry::get().all().iter().find(|it| it.full_name == name);
        let (status, note) = match command.map(|it| it.spec.divergence) {
            Some(None) => ("supported", ""),
            Some(Some(divergence)) => ("different", divergence),
            None => ("absent", why_absent(name)),
        };
        let name = name.replace('|', " ").to_uppercase();
        // Writing to a string does not fail.
        let _ = writeln!(page, "| {name} | {status} | {note} |");
    }
    page
}

fn why_absent(name: &str) -> &'static str {
    let mut reasons = ABSENT.iter();
    let found = reasons.find(|(starts, _)| starts.split(' ').any(|start| name.starts_with(start)));
    found.map_or("", |(_, reason)| reason)
}
