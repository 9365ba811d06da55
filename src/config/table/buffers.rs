//! Settings for the output buffers of clients and the blocks of streams.

use super::PLAIN;
use crate::config::settings::Setting;
use crate::config::value::{bytes, number, word};
use crate::types::output_limit::OutputLimit;

/// The classes of clients, with their positions in the setting.
const CLASSES: &[(&str, usize)] = &[("normal", 0), ("slave", 1), ("pubsub", 2), ("replica", 1)];

fn limits_text(limits: &[OutputLimit; 3]) -> String {
    let classes = CLASSES.iter().zip(limits).map(|((class, _), it)| {
        format!(
            "{class} {} {} {}",
            it.hard_bytes, it.soft_bytes, it.soft_seconds
        )
    });
    classes.collect::<Vec<_>>().join(" ")
}

/// Changes the classes that the text names, and keeps the others.
fn put_limits(limits: &mut [OutputLimit; 3], text: &str) -> Option<()> {
    let (words, mut changed) = (text.split_whitespace().collect::<Vec<_>>(), *limits);
    let (classes, []) = words.as_chunks::<4>() else {
        return None;
    };
    for [class, hard, soft, seconds] in classes {
        *changed.get_mut(word(class, CLASSES)?)? = OutputLimit {
            hard_bytes: bytes(hard)?,
            soft_bytes: bytes(soft)?,
            soft_seconds: seconds.parse().ok()?,
        };
    }
    *limits = changed;
    Some(())
}

pub(super) const ROWS: &[Setting] = &[
    Setting {
        name: "client.output_buffer_limit",
        aliases: &["client-output-buffer-limit"],
        default: "\"normal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60\"",
        allowed: "groups of a class (normal, replica or pubsub), hard bytes, soft bytes and soft seconds",
        doc: "Close a client whose unread replies (normal) or pushed messages (pubsub) exceed this. 0 is no limit.",
        mutable: true,
        get: |c| limits_text(&c.client.output_limits),
        put: |c, text| put_limits(&mut c.client.output_limits, text),
        ..PLAIN
    },
    Setting {
        name: "client.stream_node_max_entries",
        aliases: &["stream-node-max-entries"],
        default: "100",
        allowed: "a whole number, 0 or greater",
        unit: "entries",
        doc: "Approximate trimming removes blocks of this many stream entries. 0, or more than 10000, means 10000.",
        mutable: true,
        shared: true,
        get: |c| c.client.stream_node_max_entries.to_string(),
        put: |c, text| number(text, 0..=usize::MAX).map(|n| c.client.stream_node_max_entries = n),
    },
    Setting {
        name: "client.stream_node_max_bytes",
        aliases: &["stream-node-max-bytes"],
        default: "4096",
        allowed: "a number of bytes",
        unit: "bytes",
        doc: "A block of stream entries also ends at this size. 0 is no limit.",
        mutable: true,
        shared: true,
        get: |c| c.client.stream_node_max_bytes.to_string(),
        put: |c, text| bytes(text).map(|n| c.client.stream_node_max_bytes = n),
    },
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_limits_change_by_class_or_not_at_all() {
        let mut limits = [OutputLimit::NORMAL; 3];
        assert_eq!(
            put_limits(&mut limits, "pubsub 2kb 1kb 5 replica 3 2 1"),
            Some(())
        );
        for wrong in [
            "normal 1 1",
            "normal 1 1 1 master 1 1 1",
            "normal x 1 1",
            "normal 1 1 -1",
        ] {
            assert_eq!(put_limits(&mut limits, wrong), None, "{wrong}");
        }
        assert_eq!(
            limits_text(&limits),
            "normal 0 0 0 slave 3 2 1 pubsub 2048 1024 5"
        );
    }
}
