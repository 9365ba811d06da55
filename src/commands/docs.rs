//! `docs/commands.md`, written from the table.

use std::fmt::Write as _;

use super::registry::Registry;
use super::spec::{CommandSpec, Group};

const GROUPS: [Group; 15] = [
    Group::String,
    Group::Bitmap,
    Group::Hash,
    Group::List,
    Group::Set,
    Group::SortedSet,
    Group::Geo,
    Group::HyperLogLog,
    Group::Generic,
    Group::Transactions,
    Group::Scripting,
    Group::PubSub,
    Group::Connection,
    Group::Server,
    Group::Dynamo,
];

const LIMITS: &str = "
Whatever the command: its replies, and those of an EXEC together, have at most 1 GB. An error takes the place of a longer one; what the command
wrote stays written. A request has at most 1,048,576 arguments, as in Redis 6, and 1 GB in all; one that has more ends the connection (`Protocol
error: invalid multibulk length`). Later versions of Redis take 2,147,483,647 arguments, which no client sends and no memory bears.
What MULTI queues, the keys under WATCH and the names that a connection is subscribed to have 1 GB each, counted with what it takes to keep them
(some 200 bytes a command, 256 a name); beyond that the command is refused.
";

/// The whole page.
pub fn markdown() -> String {
    let mut page = String::from(
        "# Commands\n\nGenerated from the command table; `BLESS=1 cargo test --test generated` writes it anew.\n",
    );
    page.push_str(LIMITS);
    let registry = Registry::get();
    for group in GROUPS {
        // Writing to a string does not fail.
        let _ = write!(
            page,
            "\n## {}\n\n| command | since | what it does |\n|---|---|---|\n",
            group.name()
        );
        let mut commands: Vec<_> = registry
            .all()
            .iter()
            .filter(|command| command.spec.group == group)
            .collect();
        commands.sort_by(|a, b| a.full_name.cmp(&b.full_name));
        for command in commands {
            let name = command.full_name.replace('|', " ").to_uppercase();
            let _ = writeln!(
                page,
                "| {name} | {} | {} |",
                command.spec.since,
                told(command.spec)
            );
        }
    }
    page
}

fn told(spec: &CommandSpec) -> String {
    match spec.divergence {
        None => spec.summary.to_owned(),
        Some(divergence) => format!("{} **Differs from Redis:** {divergence}", spec.summary),
    }
}
