//! Settings for the slow log and the server log.

use super::PLAIN;
use crate::config::settings::Setting;
use crate::config::value::{level, number, word, word_of};

const FORMATS: &[(&str, bool)] = &[("text", false), ("json", true)];

pub(super) const ROWS: &[Setting] = &[
    Setting {
        name: "slowlog.slower_than_us",
        aliases: &["slowlog-log-slower-than"],
        default: "10000",
        allowed: "a whole number, -1 or greater",
        unit: "microseconds",
        doc: "Record commands slower than this in SLOWLOG. -1 records none.",
        mutable: true,
        get: |c| c.slowlog.slower_than_us.to_string(),
        put: |c, text| number(text, -1..=i64::MAX).map(|n| c.slowlog.slower_than_us = n),
        ..PLAIN
    },
    Setting {
        name: "slowlog.max_len",
        aliases: &["slowlog-max-len"],
        default: "128",
        allowed: "a whole number from 0 to 1000000",
        unit: "entries",
        doc: "Number of entries that SLOWLOG keeps.",
        mutable: true,
        get: |c| c.slowlog.max_len.to_string(),
        put: |c, text| number(text, 0..=1_000_000).map(|n| c.slowlog.max_len = n),
        ..PLAIN
    },
    Setting {
        name: "slowlog.latency_threshold_ms",
        aliases: &["latency-monitor-threshold"],
        default: "0",
        allowed: "a whole number, 0 or greater",
        unit: "milliseconds",
        doc: "Record commands that take this long as LATENCY events. 0 records none.",
        mutable: true,
        get: |c| c.slowlog.latency_threshold_ms.to_string(),
        put: |c, text| number(text, 0..=u64::MAX).map(|n| c.slowlog.latency_threshold_ms = n),
        ..PLAIN
    },
    Setting {
        name: "log.level",
        aliases: &["loglevel"],
        default: "\"info\"",
        allowed: "error, warn, info, debug or trace",
        doc: "Level of the server log on standard error. RUST_LOG overrides it.",
        mutable: true,
        get: |c| c.log.level.clone(),
        put: |c, text| level(text).map(|level| c.log.level = level.into()),
        ..PLAIN
    },
    Setting {
        name: "log.format",
        default: "\"text\"",
        allowed: "text or json",
        doc: "Format of the server log. With json, each line is an object with timestamp, level, message, target and \
              the event's own fields.",
        get: |c| word_of(&c.log.is_json, FORMATS),
        put: |c, text| word(text, FORMATS).map(|is_json| c.log.is_json = is_json),
        ..PLAIN
    },
];
