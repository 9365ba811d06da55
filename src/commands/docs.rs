//! Generates `docs/commands.md` from the command table and from the texts in `docs/` beside this file.

pub mod compatibility;

use std::fmt::Write as _;

use super::registry::{Command, Registry};
use super::spec::{CommandSpec, Group, KeySpec};
use crate::resp::OwnedArgv;
use crate::types::ColdSort as _;

const GROUPS: [Group; 18] = [
    Group::String,
    Group::Bitmap,
    Group::Hash,
    Group::List,
    Group::Set,
    Group::SortedSet,
    Group::Geo,
    Group::HyperLogLog,
    Group::Stream,
    Group::Generic,
    Group::Transactions,
    Group::Scripting,
    Group::PubSub,
    Group::Connection,
    Group::Server,
    Group::Json,
    Group::Search,
    Group::Bloom,
];

const INTRODUCTION: &str = "\
# Commands

<!-- Generated from src/commands/ by `BLESS=1 cargo test --test tidy`. -->

[dynamo's own commands](#dynamo) come first, with syntax, reply and an example. The Redis commands follow, by group.
They have the syntax and replies of Redis, except where a note says otherwise. [Limits](limits.md) lists the size
limits, and [Compatibility](compatibility.md) the missing commands. [Data types](types.md) says how concurrent writes
merge. The Since column has the version of Redis that added a command, or that of Valkey if it comes from there.

The Write column says whether a write *merges*, and so succeeds on both sides of a split, or *decides*, and so succeeds
only where enough owners of its keys can be reached. A script decides if it writes. An EXEC that writes decides if it
follows a WATCH, reads a key or has a command that decides. PUTCTX and DELCTX merge.

";

/// The text on our own commands. The syntax and the summary are inserted below each heading that names a command.
const OWN_COMMANDS: &str = include_str!("docs/own_commands.txt");

/// The whole page.
pub fn markdown() -> String {
    let mut page = String::from(INTRODUCTION);
    let all = Registry::get().all();
    for line in OWN_COMMANDS.lines() {
        // Writing to a string does not fail.
        let _ = writeln!(page, "{line}");
        let heading = line.strip_prefix("### ");
        if let Some(command) = all.iter().find(|it| heading == Some(name(it).as_str())) {
            let (syntax, summary) = (syntax(command), command.spec.summary);
            let _ = writeln!(page, "\n```text\n{syntax}\n```\n\n{summary}");
        }
    }
    for group in GROUPS.map(Group::name) {
        let _ = write!(
            page,
            "\n## {group}\n\n| Command | Since | Write | Description |\n|---|---|---|---|\n"
        );
        let in_group = all.iter().filter(|it| it.spec.group.name() == group);
        let mut commands: Vec<_> = in_group.collect();
        commands.cold_sort_by(|a, b| a.full_name.cmp(&b.full_name));
        for command in commands {
            let (name, spec) = (name(command), command.spec);
            let (since, class, text) = (spec.since, write_class(command), description(spec));
            let _ = writeln!(page, "| {name} | {since} | {class} | {text} |");
        }
    }
    page
}

/// The name as a user types it: `RING STATUS`.
fn name(command: &Command) -> String {
    command.full_name.replace('|', " ").to_uppercase()
}

fn syntax(command: &Command) -> String {
    let mut words = vec![name(command)];
    words.extend(command.spec.args.iter().map(ToString::to_string));
    if !command.spec.subcommands.is_empty() {
        words.push("subcommand [argument ...]".to_owned());
    }
    words.join(" ")
}

/// Whether a command on keys merges or decides.
fn write_class(command: &Command) -> String {
    let spec = command.spec;
    if !command.write || matches!(spec.keys, KeySpec::None | KeySpec::All) {
        return String::new();
    }
    let bare = OwnedArgv::from_words(std::iter::once(spec.name.as_bytes()));
    match (
        (spec.dependence)(bare.argv()).decides(),
        spec.other_class_with,
    ) {
        (false, "") => "merges".to_owned(),
        (true, "") => "decides".to_owned(),
        (false, options) => format!("merges; decides with {options}"),
        (true, options) => format!("decides; merges with {options}"),
    }
}

fn description(spec: &CommandSpec) -> String {
    match spec.divergence {
        None => spec.summary.to_owned(),
        Some(divergence) => format!("{} **Differs:** {divergence}", spec.summary),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_of_our_own_has_a_section_with_its_reply_and_an_example() {
        let all = Registry::get().all();
        for command in all.iter().filter(|it| it.spec.group == Group::Dynamo) {
            let name = name(command);
            let mut sections = OWN_COMMANDS.split("\n### ");
            let section = sections.find(|text| text.lines().next() == Some(name.as_str()));
            let section = section.unwrap_or_else(|| panic!("own_commands.txt lacks `### {name}`"));
            if command.spec.subcommands.is_empty() {
                assert!(section.contains("**Reply:**"), "{name} has no reply");
                let is_internal = command.spec.summary.starts_with("Internal:");
                let has_example = section.contains(&format!("> {name}"));
                assert!(is_internal || has_example, "{name} has no example");
            }
        }
    }
}
