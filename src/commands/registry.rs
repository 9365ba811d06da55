//! The numbered registry of all commands. A lookup by name does not allocate, and rarely compares strings.

mod keys;
mod name;

use std::sync::LazyLock;

use self::name::Head;
use super::FAMILIES;
use super::spec::{CommandSpec, Flag, KeySpec, Plan, Run, Scan, Trait};
use crate::node::Node;

/// A registered command: its spec, and precomputed properties that dispatch needs on every call.
pub struct Command {
    /// The spec.
    pub spec: &'static CommandSpec,
    /// Its number: statistics and CLIENT LIST use it.
    pub number: u16,
    /// `get`, or `client|id`.
    pub full_name: String,
    /// The container, for a subcommand.
    pub container: Option<&'static str>,
    /// May change a key.
    pub write: bool,
    /// Publishes a message. That changes no key, but cannot be undone either.
    pub publishes: bool,
    /// Held by CLIENT PAUSE WRITE although it changes no key: PUBLISH reaches other clients, and PFCOUNT may write in
    /// Redis.
    pub tells: bool,
    /// The keys whose hits and misses dispatch counts, as (skip, take). The most frequent commands count their own
    /// during the lookup.
    pub looked_up: (usize, usize),
    /// Refused when memory is full.
    pub denyoom: bool,
    /// Allowed before AUTH.
    pub no_auth: bool,
    /// May block until one of its keys has data.
    pub waits: bool,
    /// Exactly one key, at this position.
    pub only_key: Option<usize>,
    /// Reads only this node's copy of its key, without a quorum.
    pub own_copy: bool,
    /// May name a key of a database that is not the selected one: COPY, MOVE.
    pub crosses_databases: bool,
    /// Its arguments may hold a secret that MONITOR and SLOWLOG must not show.
    pub secrets: bool,
    /// Numbers of the subcommands.
    pub subcommands: Vec<u16>,
    /// The handler that dispatch calls. For an audited command, it wraps that of the spec.
    pub(super) run: Run,
    /// One bit for each trait, inherited ones included.
    traits: u64,
    /// One bit for each flag.
    flags: u32,
}

impl std::fmt::Debug for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.spec.name)
    }
}

impl Command {
    /// Does the command or its container have this trait?
    #[inline]
    pub fn is(&self, wanted: Trait) -> bool {
        self.traits & (1 << wanted as u8) != 0
    }

    /// Tests several traits with one instruction.
    #[inline]
    pub fn is_any<const N: usize>(&self, wanted: [Trait; N]) -> bool {
        self.traits & wanted.iter().fold(0, |all, it| all | (1 << *it as u8)) != 0
    }

    /// Whether clients of this node see the command. If not, it is unknown to dispatch, scripts and COMMAND.
    #[inline]
    pub fn is_offered(&self, node: &Node) -> bool {
        !self.is(Trait::NeedsDocuments) || node.has_documents()
    }

    /// How it lists or counts the keys of a database, if it does.
    pub fn scan(&self) -> Option<Scan> {
        match self.spec.plan {
            Plan::Scan(scan) => Some(scan),
            _ => None,
        }
    }

    /// A faster [`CommandSpec::has`].
    #[inline]
    pub fn has(&self, flag: Flag) -> bool {
        self.flags & (1 << flag as u8) != 0
    }
}

/// All commands.
pub struct Registry {
    /// A command's number is its index.
    commands: Vec<Command>,
    /// An open-addressing hash table from name prefixes to command numbers. It always has a free slot, which ends the
    /// search for an unknown name.
    slots: Vec<Option<(Head, u16)>>,
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::build);

/// Several times the number of commands, so that most lookups probe one slot.
const SLOTS: usize = 1_024;

impl Registry {
    /// The process-wide registry.
    pub fn get() -> &'static Self {
        &REGISTRY
    }

    fn build() -> Self {
        let mut registry = Self {
            commands: Vec::new(),
            slots: vec![None; SLOTS],
        };
        for spec in FAMILIES.iter().copied().flatten() {
            let number = registry.add(spec, None);
            for subcommand in spec.subcommands {
                let sub = registry.add(subcommand, Some(spec));
                if let Some(command) = registry.commands.get_mut(usize::from(number)) {
                    command.subcommands.push(sub);
                }
            }
        }
        registry
    }

    fn add(&mut self, spec: &'static CommandSpec, container: Option<&'static CommandSpec>) -> u16 {
        let number = self.commands.len() as u16;
        let full_name = match container {
            Some(container) => format!("{}|{}", container.name, spec.name),
            None => spec.name.to_owned(),
        };
        let only_key = match spec.keys {
            KeySpec::Range {
                first,
                last,
                step: 1,
                ..
            } if last > 0 && u8::try_from(last) == Ok(first) => Some(usize::from(first)),
            _ => None,
        };
        let traits = [spec.traits, container.map_or(&[], |it| it.traits)].concat();
        let is = |wanted| traits.contains(&wanted);
        // Redis counts the keys that are read, not a destination.
        let overwrites = matches!(spec.keys, KeySpec::Range { usage, .. } if usage.contains(&"OW"));
        let looked_up = match (is(Trait::LooksUp), is(Trait::StoresLast)) {
            (false, _) => (0, 0),
            (true, true) => (0, 1),
            (true, false) => ((overwrites || is(Trait::StoresFirst)).into(), usize::MAX),
        };
        self.commands.push(Command {
            spec,
            number,
            run: if is(Trait::Audited) {
                super::audit::run
            } else {
                spec.run
            },
            traits: traits.iter().fold(0, |all, it| all | (1 << *it as u8)),
            flags: spec.flags.iter().fold(0, |all, it| all | (1 << *it as u8)),
            secrets: spec.secrets.is_some(),
            looked_up,
            full_name,
            container: container.map(|container| container.name),
            write: spec.has(Flag::Write),
            publishes: is(Trait::Publishes),
            tells: is(Trait::Publishes) || is(Trait::PausedAsWrite),
            denyoom: spec.has(Flag::Denyoom),
            no_auth: spec.has(Flag::NoAuth),
            waits: spec.has(Flag::Blocking) && spec.keys != KeySpec::None,
            only_key,
            own_copy: is(Trait::RingAdmin) && !spec.has(Flag::Write),
            crosses_databases: is(Trait::CrossesDatabases),
            subcommands: Vec::new(),
        });
        if container.is_none() {
            let head = Head::of(spec.name.as_bytes());
            let mut slot = head.hash() % SLOTS;
            while self.slots.get(slot).is_some_and(Option::is_some) {
                slot = (slot + 1) % SLOTS;
            }
            if let Some(free) = self.slots.get_mut(slot) {
                *free = Some((head, number));
            }
        }
        number
    }

    /// Finds a command by name, ignoring case.
    #[inline]
    pub fn find(&self, name: &[u8]) -> Option<&Command> {
        let head = Head::of(name);
        let mut slot = head.hash() % SLOTS;
        loop {
            let (found, number) = (*self.slots.get(slot)?)?;
            if found == head {
                let command = self.commands.get(usize::from(number))?;
                if head.is_whole() || command.spec.name.as_bytes().eq_ignore_ascii_case(name) {
                    return Some(command);
                }
            }
            slot = (slot + 1) % SLOTS;
        }
    }

    /// Finds a subcommand by name, ignoring case.
    pub fn find_subcommand(&self, container: &Command, name: &[u8]) -> Option<&Command> {
        container
            .subcommands
            .iter()
            .filter_map(|number| self.by_number(*number))
            .find(|sub| sub.spec.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// A command by its number.
    pub fn by_number(&self, number: u16) -> Option<&Command> {
        self.commands.get(usize::from(number))
    }

    /// All commands and subcommands.
    pub fn all(&self) -> &[Command] {
        &self.commands
    }

    /// All commands except subcommands.
    pub fn top_level(&self) -> impl Iterator<Item = &Command> {
        self.commands
            .iter()
            .filter(|command| command.container.is_none())
    }

    /// The number of commands, including subcommands.
    pub fn len(&self) -> usize {
        self.commands.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_is_found_by_its_name_in_any_case_and_by_no_other() {
        let registry = Registry::get();
        for command in registry.top_level() {
            let number = |name: &[u8]| registry.find(name).map(|found| found.number);
            let name = command.spec.name.as_bytes();
            assert_eq!(number(name), Some(command.number));
            assert_eq!(number(&name.to_ascii_uppercase()), Some(command.number));
            assert_eq!(number(&[name, b"\0"].concat()), None);
            for (at, byte) in (0..name.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut other = name.to_vec();
                other[at] = byte;
                let is_found = number(&other) == Some(command.number);
                assert_eq!(is_found, other.eq_ignore_ascii_case(name), "{other:?}");
            }
        }
        assert!(registry.find(b"").is_none());
    }

    /// A write with `own_copy` would reply before any other owner had it.
    #[test]
    fn no_write_command_bypasses_the_quorum() {
        let all = Registry::get().all();
        assert!(all.iter().any(|command| command.own_copy));
        assert!(
            all.iter()
                .all(|command| !(command.own_copy && command.write))
        );
    }
}
