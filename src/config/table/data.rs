//! Settings for replication, storage and repair.

use super::{PLAIN, YES_NO};
use crate::config::settings::Setting;
use crate::config::value::{bytes, number, truth, word, word_of, yes_no};
use crate::config::{Durability, Engine, Window};

const BYTES: &str = "a number of bytes (such as 512mb or 1.5gb) or from 1% to 100% of memory";

const ENGINES: &[(&str, Engine)] = &[("fjall", Engine::Fjall), ("memory", Engine::Memory)];

const DURABILITIES: &[(&str, Durability)] = &[
    ("always", Durability::Always),
    ("everysec", Durability::Everysec),
    ("os", Durability::Os),
    ("no", Durability::Os), // Redis's word for it.
];

const EVICTIONS: [&str; 8] = [
    "noeviction",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];

pub(super) const ROWS: &[Setting] = &[
    Setting {
        name: "cluster.partitions",
        default: "256",
        allowed: "a power of two from 1 to 4096",
        unit: "partitions",
        doc: "Number of partitions. Fixed when the cluster is created. With 1, the cluster is not sharded.",
        get: |c| c.cluster.partitions.to_string(),
        put: |c, text| {
            let partitions = number::<u16>(text, 1..=4096).filter(|n| n.is_power_of_two());
            partitions.map(|n| c.cluster.partitions = n)
        },
        ..PLAIN
    },
    Setting {
        name: "cluster.n",
        default: "3",
        allowed: "a whole number from 1 to 16",
        unit: "nodes",
        doc: "Copies of each key, capped at the number of members. A change takes effect with the next layout: run \
              RING PLAN and RING COMMIT.",
        mutable: true,
        shared: true,
        get: |c| c.cluster.n.to_string(),
        put: |c, text| number(text, 1..=16).map(|n| c.cluster.n = n),
        ..PLAIN
    },
    Setting {
        name: "cluster.r",
        default: "2",
        allowed: "a whole number from 1 to 16",
        unit: "nodes",
        doc: "Copies that a read waits for. At most n, and capped at the number of members.",
        mutable: true,
        shared: true,
        get: |c| c.cluster.r.to_string(),
        put: |c, text| number(text, 1..=16).map(|n| c.cluster.r = n),
        ..PLAIN
    },
    Setting {
        name: "cluster.w",
        default: "2",
        allowed: "a whole number from 1 to 16",
        unit: "nodes",
        doc: "Acknowledgements that a write waits for. At most n, and capped at the number of members.",
        mutable: true,
        shared: true,
        get: |c| c.cluster.w.to_string(),
        put: |c, text| number(text, 1..=16).map(|n| c.cluster.w = n),
        ..PLAIN
    },
    Setting {
        name: "cluster.dw",
        default: "0",
        allowed: "a whole number from 0 to 16",
        unit: "nodes",
        doc: "How many of the w acknowledgements must follow an fsync.",
        mutable: true,
        shared: true,
        get: |c| c.cluster.dw.to_string(),
        put: |c, text| number(text, 0..=16).map(|n| c.cluster.dw = n),
        ..PLAIN
    },
    Setting {
        name: "cluster.sloppy",
        default: "true",
        allowed: YES_NO,
        doc: "Let fallback nodes accept writes for unreachable owners.",
        mutable: true,
        shared: true,
        get: |c| yes_no(c.cluster.sloppy),
        put: |c, text| truth(text).map(|on| c.cluster.sloppy = on),
        ..PLAIN
    },
    Setting {
        name: "cluster.auto_join",
        default: "true",
        allowed: YES_NO,
        doc: "Add new nodes to the layout automatically, without RING COMMIT.",
        mutable: true,
        shared: true,
        get: |c| yes_no(c.cluster.auto_join),
        put: |c, text| truth(text).map(|on| c.cluster.auto_join = on),
        ..PLAIN
    },
    Setting {
        name: "cluster.bootstrap_expect",
        default: "0",
        allowed: "a whole number from 0 to 256",
        unit: "nodes",
        doc: "If not 0, nodes with empty data directories form one cluster once every address of peer.seeds answers, \
              and at least this many nodes. The seeds must lead to all of them. A node that finds a cluster joins it, \
              so the setting can stay.",
        get: |c| c.cluster.bootstrap_expect.to_string(),
        put: |c, text| number(text, 0..=256).map(|n| c.cluster.bootstrap_expect = n),
        ..PLAIN
    },
    Setting {
        name: "cluster.request_timeout_ms",
        default: "1000",
        allowed: "a whole number from 1 to 600000",
        unit: "milliseconds",
        doc: "How long a command waits for other nodes. Four round trips to the slowest node are added.",
        mutable: true,
        shared: true,
        get: |c| c.cluster.request_timeout_ms.to_string(),
        put: |c, text| number(text, 1..=600_000).map(|n| c.cluster.request_timeout_ms = n),
        ..PLAIN
    },
    Setting {
        name: "cluster.documents",
        default: "true",
        allowed: YES_NO,
        doc: "Offer the JSON and search commands. Dapr changes its stored format when it sees them, so an \
              upgrade never turns this on.",
        mutable: true,
        shared: true,
        get: |c| yes_no(c.cluster.documents),
        put: |c, text| truth(text).map(|on| c.cluster.documents = on),
        ..PLAIN
    },
    Setting {
        name: "storage.engine",
        default: "\"fjall\"",
        allowed: "fjall or memory",
        doc: "fjall, the disk engine, stores data in a commit log and an LSM tree. memory keeps it in memory only.",
        get: |c| word_of(&c.storage.engine, ENGINES),
        put: |c, text| word(text, ENGINES).map(|found| c.storage.engine = found),
        ..PLAIN
    },
    Setting {
        name: "storage.durability",
        aliases: &["appendfsync"],
        default: "\"always\"",
        allowed: "always, everysec or os",
        doc: "When to fsync the commit log: before each acknowledgement (always), once a second (everysec), or when a \
              segment is full (os). Only always keeps every acknowledged write through a power cut.",
        mutable: true,
        get: |c| word_of(&c.storage.durability, DURABILITIES),
        put: |c, text| word(text, DURABILITIES).map(|found| c.storage.durability = found),
        ..PLAIN
    },
    Setting {
        name: "storage.cache_bytes",
        default: "\"25%\"",
        allowed: BYTES,
        unit: "bytes",
        doc: "Memory for caching keys that are on disk, in logical bytes.",
        get: |c| c.storage.cache_bytes.to_string(),
        put: |c, text| bytes(text).map(|n| c.storage.cache_bytes = n),
        ..PLAIN
    },
    Setting {
        name: "storage.dirty_bytes",
        default: "\"12%\"",
        allowed: BYTES,
        unit: "bytes",
        doc: "Memory for writes not yet flushed to the LSM tree, in logical bytes. Near it, writes slow down.",
        get: |c| c.storage.dirty_bytes.to_string(),
        put: |c, text| bytes(text).map(|n| c.storage.dirty_bytes = n),
        ..PLAIN
    },
    Setting {
        name: "storage.segment_bytes",
        default: "\"64mb\"",
        allowed: "from 64kb to 4gb",
        unit: "bytes",
        doc: "Size of a commit log segment.",
        get: |c| c.storage.segment_bytes.to_string(),
        put: |c, text| {
            let within = |n: &u64| (1 << 16..=4 << 30).contains(n);
            bytes(text)
                .filter(within)
                .map(|n| c.storage.segment_bytes = n)
        },
        ..PLAIN
    },
    Setting {
        name: "storage.reserve_bytes",
        default: "\"64mb\"",
        allowed: BYTES,
        unit: "bytes",
        doc: "Free disk space below which writes are rejected, in addition to the space that flushing and compaction \
              need.",
        get: |c| c.storage.reserve_bytes.to_string(),
        put: |c, text| bytes(text).map(|n| c.storage.reserve_bytes = n),
        ..PLAIN
    },
    Setting {
        name: "storage.max_memory",
        aliases: &["maxmemory"],
        default: "0",
        allowed: BYTES,
        unit: "bytes",
        doc: "Memory for keys and search indexes, in logical bytes. 0 means no limit. The disk engine fits its cache and its unflushed \
              writes into it, and deletes nothing.",
        mutable: true,
        get: |c| c.storage.max_memory.to_string(),
        put: |c, text| bytes(text).map(|n| c.storage.max_memory = n),
        ..PLAIN
    },
    Setting {
        name: "storage.max_disk",
        default: "0",
        allowed: "0, a size of at least 1mb, or from 1% to 100% of the disk",
        unit: "bytes",
        doc: "Disk space for the disk engine's keys. 0 means no limit. At the limit the node evicts by \
              `storage.eviction`, or refuses writes that add data.",
        mutable: true,
        get: |c| match c.storage.max_disk_percent() {
            Some(percent) => format!("{percent}%"),
            None => c.storage.max_disk.to_string(),
        },
        put: |c, text| {
            let size = match text.trim().strip_suffix('%') {
                Some(percent) => number(percent.trim_end(), 1..=100),
                None => bytes(text).filter(|n| *n == 0 || *n >= 1 << 20),
            };
            size.map(|n| c.storage.max_disk = n)
        },
        ..PLAIN
    },
    Setting {
        name: "storage.eviction",
        aliases: &["maxmemory-policy"],
        default: "\"noeviction\"",
        allowed: "one of volatile-lru, volatile-lfu, volatile-random, volatile-ttl, allkeys-lru, \
              allkeys-lfu, allkeys-random, noeviction",
        doc: "What the memory engine evicts at `storage.max_memory`, and the disk engine at `storage.max_disk`. \
              Strong keys are never evicted.",
        mutable: true,
        shared: true,
        get: |c| c.storage.eviction.clone(),
        put: |c, text| {
            let name = text.to_ascii_lowercase();
            EVICTIONS
                .contains(&name.as_str())
                .then(|| c.storage.eviction = name)
        },
        ..PLAIN
    },
    Setting {
        name: "search.max_memory",
        default: "\"25%\"",
        allowed: BYTES,
        unit: "bytes",
        doc: "Memory for search indexes. 0 means no limit. From 85% on, a cache evicts indexed keys. From 90% on, \
              clients cannot add documents.",
        mutable: true,
        get: |c| c.cluster.search_max_memory.to_string(),
        put: |c, text| bytes(text).map(|n| c.cluster.search_max_memory = n),
        ..PLAIN
    },
    Setting {
        name: "repair.enabled",
        default: "true",
        allowed: YES_NO,
        doc: "Compare Merkle trees with other owners and repair differences. A node that has lost data rebuilds even \
              if this is off.",
        mutable: true,
        get: |c| yes_no(c.repair.enabled),
        put: |c, text| truth(text).map(|on| c.repair.enabled = on),
        ..PLAIN
    },
    Setting {
        name: "repair.interval_ms",
        default: "10000",
        allowed: "a whole number from 100 to 604800000",
        unit: "milliseconds",
        doc: "Average time between comparisons with each other node. Equal copies cost 8 bytes per partition.",
        mutable: true,
        get: |c| c.repair.interval_ms.to_string(),
        put: |c, text| number(text, 100..=604_800_000).map(|n| c.repair.interval_ms = n),
        ..PLAIN
    },
    Setting {
        name: "repair.window",
        default: "\"\"",
        allowed: "a UTC range such as 22:00-06:00, or empty for any time",
        doc: "Time of day in which comparisons may start.",
        mutable: true,
        get: |c| c.repair.window.to_string(),
        put: |c, text| Window::parse(text).map(|window| c.repair.window = window),
        ..PLAIN
    },
    Setting {
        name: "repair.forget_after_ms",
        default: "60000",
        allowed: "a whole number from 600 to 604800000",
        unit: "milliseconds",
        doc: "Minimum time to keep a tombstone. After that, it is kept until no old copy can return, however long a \
              node is down, unless keys are evicted.",
        mutable: true,
        shared: true,
        get: |c| c.repair.forget_after_ms.to_string(),
        put: |c, text| number(text, 600..=604_800_000).map(|n| c.repair.forget_after_ms = n),
        ..PLAIN
    },
    Setting {
        name: "repair.foreground_p99_ms",
        default: "20",
        allowed: "a whole number from 0 to 60000",
        unit: "milliseconds",
        doc: "Throttle repairs, transfers and handoff while the p99 latency of requests is above this, down to a \
              thirtieth of full speed. 0 never throttles.",
        mutable: true,
        get: |c| c.repair.foreground_p99_ms.to_string(),
        put: |c, text| number(text, 0..=60_000).map(|n| c.repair.foreground_p99_ms = n),
        ..PLAIN
    },
];
