//! The families of commands that Redis has as modules. `Group` and `Acl` are released enums, which cannot name them.

use super::CommandSpec;
use crate::node::Node;
use crate::resp::Reply;

/// What COMMAND and ACL show of the commands whose names start with `prefix`.
pub(in crate::commands) struct Module {
    prefix: &'static str,
    /// The name and the version that clients look for.
    pub(in crate::commands) name: &'static str,
    pub(in crate::commands) version: i64,
    pub(in crate::commands) group: &'static str,
    pub(in crate::commands) category: &'static str,
}

pub(in crate::commands) const MODULES: &[Module] = &[
    Module {
        prefix: "json.",
        name: "ReJSON",
        version: 20_809,
        group: "json",
        category: "@json",
    },
    Module {
        prefix: "ft.",
        name: "search",
        version: 21_020,
        group: "search",
        category: "@search",
    },
];

/// The modules that MODULE LIST, HELLO and INFO show.
pub(in crate::commands) fn announced_modules(node: &Node) -> &'static [Module] {
    if node.has_documents() { MODULES } else { &[] }
}

pub(in crate::commands) fn write_modules(node: &Node, reply: &mut Reply<'_>) {
    let modules = announced_modules(node);
    reply.array(modules.len());
    for module in modules {
        reply.map(4);
        reply.bulk(b"name");
        reply.bulk(module.name.as_bytes());
        reply.bulk(b"ver");
        reply.integer(module.version);
        reply.bulk(b"path");
        reply.bulk(b"");
        reply.bulk(b"args");
        reply.array(0);
    }
}

impl CommandSpec {
    pub(in crate::commands) fn module(&self) -> Option<&'static Module> {
        MODULES.iter().find(|it| self.name.starts_with(it.prefix))
    }

    /// The group that COMMAND DOCS and the reference show.
    pub(in crate::commands) fn group_name(&self) -> &'static str {
        self.module().map_or(self.group.name(), |it| it.group)
    }
}
