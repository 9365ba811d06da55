//! The compiled scripts of one interpreter, within a limit in bytes.

use std::collections::BTreeMap;

use mlua::{Function, Lua, RegistryKey};

use crate::node::clients::script_cache::Name;

/// What an entry takes beside its compiled code.
const ENTRY_BYTES: usize = 128;

struct Entry {
    /// A `Function` would hold a slot of a Lua stack, whose size is limited.
    function: RegistryKey,
    bytes: usize,
}

pub(super) struct CompiledScripts {
    entries: BTreeMap<Name, Entry>,
    bytes: usize,
    bytes_max: usize,
}

impl CompiledScripts {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            entries: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn get(&self, lua: &Lua, name: &Name) -> mlua::Result<Option<Function>> {
        let entry = self.entries.get(name);
        entry.map(|it| lua.registry_value(&it.function)).transpose()
    }

    /// Adds a script that is not cached, and whose code takes `bytes`.
    ///
    /// It evicts the scripts whose names follow. Names are hashes, so that is a random choice. Evicting the oldest would
    /// miss on every call of a client that takes turns among too many scripts.
    pub(super) fn insert(
        &mut self,
        lua: &Lua,
        name: Name,
        function: &Function,
        bytes: usize,
    ) -> mlua::Result<()> {
        let bytes = bytes + ENTRY_BYTES;
        while self.bytes + bytes > self.bytes_max {
            let mut following = self.entries.range(name..).chain(&self.entries);
            let victim = following.next().map(|(name, _)| *name);
            let Some(evicted) = victim.and_then(|it| self.entries.remove(&it)) else {
                break;
            };
            self.bytes -= evicted.bytes;
            lua.remove_registry_value(evicted.function)?;
        }
        let function = lua.create_registry_value(function)?;
        self.entries.insert(name, Entry { function, bytes });
        self.bytes += bytes;
        Ok(())
    }

    pub(super) fn clear(&mut self, lua: &Lua) {
        *self = Self::new(self.bytes_max);
        lua.expire_registry_values();
    }
}
