//! How data is kept: by how many, in what, and how it is repaired.

use super::{PLAIN, YES_NO};
use crate::config::settings::Setting;
use crate::config::value::{bytes, number, truth, word, word_of, yes_no};
use crate::config::{Durability, Engine, Window};

const BYTES: &str = "a number of bytes (with k, kb, m, mb, g, gb) or from 1% to 100% of memory";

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
        allowed: "a power of two from 64 to 4096",
        unit: "partitions",
        doc: "Partitions of the ring; fixed when the data is made.",
        get: |c| c.cluster.partitions.to_string(),
        put: |c, text| {
            let partitions = number::<u16>(text, 64..=4096).filter(|n| n.is_power_of_two());
            partitions.map(|n| c.cluster.partitions = n)
        },
        ..PLAIN
    },
    Setting {
        name: "cluster.n",
        default: "3",
        allowed: "a whole number from 1 to 16",
        unit: "nodes",
        doc: "Replicas of a key; clipped to the number of members. Changed while the cluster \
              runs, it takes effect with the next layout: RING PLAN, RING COMMIT.",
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
        doc: "Answers that a read waits for, at most n; clipped to the number of members.",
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
        doc: "Acknowledgements that a write waits for, at most n; clipped to the number of \
              members.",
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
        doc: "How many of the w acknowledgements come after an fsync.",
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
        doc: "Let other nodes stand in for owners that cannot be reached.",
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
        doc: "Let nodes that arrive join without a plan being committed.",
        mutable: true,
        shared: true,
        get: |c| yes_no(c.cluster.auto_join),
        put: |c, text| truth(text).map(|on| c.cluster.auto_join = on),
        ..PLAIN
    },
    Setting {
        name: "cluster.request_timeout_ms",
        default: "1000",
        allowed: "a whole number from 1 to 600000",
        unit: "milliseconds",
        doc: "How long a command waits for other nodes.",
        mutable: true,
        shared: true,
        get: |c| c.cluster.request_timeout_ms.to_string(),
        put: |c, text| number(text, 1..=600_000).map(|n| c.cluster.request_timeout_ms = n),
        ..PLAIN
    },
    Setting {
        name: "storage.engine",
        default: "\"fjall\"",
        allowed: "fjall or memory",
        doc: "fjall (durable: commit log and LSM tree) or memory (a cache).",
        get: |c| word_of(&c.storage.engine, ENGINES),
        put: |c, text| word(text, ENGINES).map(|found| c.storage.engine = found),
        ..PLAIN
    },
    Setting {
        name: "storage.durability",
        aliases: &["appendfsync"],
        default: "\"everysec\"",
        allowed: "always, everysec or os",
        doc: "When the log is fsynced: always (before each acknowledgement), everysec, or os \
              (when a segment is full).",
        get: |c| word_of(&c.storage.durability, DURABILITIES),
        put: |c, text| word(text, DURABILITIES).map(|found| c.storage.durability = found),
        ..PLAIN
    },
    Setting {
        name: "storage.cache_bytes",
        default: "\"25%\"",
        allowed: BYTES,
        unit: "bytes",
        doc: "Logical bytes of the table over the tree.",
        get: |c| c.storage.cache_bytes.to_string(),
        put: |c, text| bytes(text).map(|n| c.storage.cache_bytes = n),
        ..PLAIN
    },
    Setting {
        name: "storage.dirty_bytes",
        default: "\"12%\"",
        allowed: BYTES,
        unit: "bytes",
        doc: "Logical bytes of records that the tree does not have yet; beyond, writes wait.",
        get: |c| c.storage.dirty_bytes.to_string(),
        put: |c, text| bytes(text).map(|n| c.storage.dirty_bytes = n),
        ..PLAIN
    },
    Setting {
        name: "storage.segment_bytes",
        default: "\"64mb\"",
        allowed: "from 64kb to 4gb",
        unit: "bytes",
        doc: "Size of a segment of the commit log.",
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
        doc: "Free space on the disk below which writes are refused, beside what the tree may need to merge itself.",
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
        doc: "Logical bytes that the memory engine may hold; 0: no bound.",
        mutable: true,
        get: |c| c.storage.max_memory.to_string(),
        put: |c, text| bytes(text).map(|n| c.storage.max_memory = n),
        ..PLAIN
    },
    Setting {
        name: "storage.eviction",
        aliases: &["maxmemory-policy"],
        default: "\"noeviction\"",
        allowed: "one of volatile-lru, volatile-lfu, volatile-random, volatile-ttl, allkeys-lru, \
              allkeys-lfu, allkeys-random, noeviction",
        doc: "What the memory engine does at its bound.",
        mutable: true,
        shared: true,
        get: |c| c.storage.eviction.clone(),
        put: |c, text| {
            EVICTIONS
                .contains(&text)
                .then(|| text.clone_into(&mut c.storage.eviction))
        },
        ..PLAIN
    },
    Setting {
        name: "repair.enabled",
        default: "true",
        allowed: YES_NO,
        doc: "Compare hash trees with the other owners of a partition and repair what differs. A node that \
              has lost data is repaired in any case.",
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
        doc: "Time between two comparisons with one other node, on average. Equal copies cost 8 bytes for \
              each partition.",
        mutable: true,
        get: |c| c.repair.interval_ms.to_string(),
        put: |c, text| number(text, 100..=604_800_000).map(|n| c.repair.interval_ms = n),
        ..PLAIN
    },
    Setting {
        name: "repair.window",
        default: "\"\"",
        allowed: "two times of the day by UTC, as 22:00-06:00; empty: always",
        doc: "When comparisons may begin.",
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
        doc: "What was deleted is remembered for so long at least, and then until all that is left of it is known \
              to be dead. Nothing is given up, whoever is away, unless keys are evicted.",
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
        doc: "Repairs, transfers and handoff slow down while more than one in a hundred requests take longer \
              than this, down to a thirtieth of their pace and never further; 0: they do not.",
        mutable: true,
        get: |c| c.repair.foreground_p99_ms.to_string(),
        put: |c, text| number(text, 0..=60_000).map(|n| c.repair.foreground_p99_ms = n),
        ..PLAIN
    },
];
