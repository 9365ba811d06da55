//! The families of commands that Redis has as modules. `Group` and `Acl` are released enums, which cannot name them.

use super::CommandSpec;

/// What COMMAND and ACL show of the commands whose names start with `prefix`.
pub(in crate::commands) struct Module {
    prefix: &'static str,
    pub(in crate::commands) group: &'static str,
    pub(in crate::commands) category: &'static str,
}

pub(in crate::commands) const MODULES: &[Module] = &[Module {
    prefix: "json.",
    group: "json",
    category: "@json",
}];

impl CommandSpec {
    pub(in crate::commands) fn module(&self) -> Option<&'static Module> {
        MODULES.iter().find(|it| self.name.starts_with(it.prefix))
    }

    /// The group that COMMAND DOCS and the reference show.
    pub(in crate::commands) fn group_name(&self) -> &'static str {
        self.module().map_or(self.group.name(), |it| it.group)
    }
}
