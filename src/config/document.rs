//! What is written from the table of settings: `dynamo.toml` and `docs/configuration.md`.

use std::fmt::Write as _;

use super::idle::IDLE;
use super::settings::{SETTINGS, Setting};

/// How wide a comment may be.
const COLUMNS: usize = 98;

const POLICY: &str = "\
# Policies for key prefixes. The longest matching prefix wins. They are read from this file only
# when the cluster is created; afterwards, change them with the POLICY command. Keys: r, w, dw, ttl
# (seconds), reads (\"strict\" or \"available\") and conflict (\"lww\": GET returns the newest of
# concurrent values; \"siblings\": GET returns an error, and the application merges them).
#
# [policy.\"cart:\"]
# conflict = \"siblings\"
";

const INTRODUCTION: &str = "\
# Configuration

<!-- Generated from src/config/table/ by `BLESS=1 cargo test --test generated`. -->

A setting has the same name everywhere. Later rows override earlier ones:

| Source | Example |
|---|---|
| File, given with `--config` | `n = 3` under `[cluster]`. [dynamo.toml](../dynamo.toml) has all defaults |
| Environment | `DYNAMO_CLUSTER_N=3` |
| Flag | `--set cluster.n=3` |
| Command | `CONFIG SET cluster.n 3` |

An unknown name in the file or a flag prevents startup. `dynamo check --config FILE` reports all problems at once.

The Scope column says how a setting changes:

- **live**: CONFIG SET changes it on a running node, and CONFIG REWRITE saves it to the node's file. Other settings are
  read at startup only.
- **cluster**: it is the same on all nodes. The node that creates the cluster takes it from its own configuration. After
  that, CONFIG SET on any node changes it for all, including nodes that are down. A file that disagrees causes a
  warning.
";

const POLICIES_AND_IGNORED: &str = "
## [policy.\"prefix\"]

Settings for the keys with a prefix. The longest matching prefix wins. Policies are cluster-wide: the file applies when
the cluster is created, and [POLICY SET](commands.md#policy-set) changes them afterwards.

| Key | Default | Allowed |
|---|---|---|
| `conflict` | `\"lww\"` | lww or siblings |
| `r` | `cluster.r` | a whole number from 1 to 16 |
| `w` | `cluster.w` | a whole number from 1 to 16 |
| `dw` | `cluster.dw` | a whole number from 0 to 16 |
| `ttl` | none | seconds, at least 1. Applies to writes that set no expiry |
| `reads` | `\"strict\"` | strict or [available](consistency.md#reads-during-a-network-partition) |

## Redis settings that have no effect

A few Redis settings would promise behaviour that dynamo does not have, so CONFIG SET accepts only the value that is
already true: `save` (empty), `appendonly` (yes with the disk engine, no without) and
`min-replicas-to-write` (0; use `cluster.w`).

CONFIG SET accepts the following so that setup scripts written for Redis keep working. CONFIG GET returns the last value
set, until the node stops. They change nothing.

";

/// The shipped `dynamo.toml`: every setting with its default.
pub fn shipped_file() -> String {
    let mut out = String::from(
        "# Every setting with its default. A setting has the same name everywhere: `[cluster] n` in\n\
         # this file, `--set cluster.n=3`, `DYNAMO_CLUSTER_N=3` and `CONFIG GET cluster.n`.\n\
         # Precedence: default < file < environment < flags < CONFIG SET.\n\
         # Generated from src/config/table/. See also docs/configuration.md.\n",
    );
    let mut section = "";
    for setting in SETTINGS {
        if setting.section() != section {
            section = setting.section();
            // Writing to a string does not fail.
            let _ = write!(out, "\n[{section}]\n");
        }
        comment(&mut out, &explained(setting));
        let _ = writeln!(out, "{} = {}", setting.key(), setting.default);
    }
    out.push('\n');
    out.push_str(POLICY);
    out
}

/// What stands above a setting.
fn explained(setting: &Setting) -> String {
    let mut text = setting.doc.to_owned();
    let free = setting.allowed == "a text" || setting.allowed.starts_with("true");
    if !free {
        let _ = write!(text, " Allowed: {}.", allowed(setting));
    }
    if setting.shared {
        text.push_str(" Cluster-wide.");
    }
    text
}

/// The values that a setting accepts, with their unit.
fn allowed(setting: &Setting) -> String {
    if setting.unit.is_empty() || setting.allowed.contains(setting.unit) {
        setting.allowed.to_owned()
    } else {
        format!("{} ({})", setting.allowed, setting.unit)
    }
}

/// Writes a text as comment lines.
fn comment(out: &mut String, text: &str) {
    let mut line = String::from("#");
    for word in text.split_whitespace() {
        if line.len() + 1 + word.len() > COLUMNS {
            let _ = writeln!(out, "{line}");
            "#".clone_into(&mut line);
        }
        let _ = write!(line, " {word}");
    }
    let _ = writeln!(out, "{line}");
}

/// `docs/configuration.md`.
pub fn markdown() -> String {
    let mut out = String::from(INTRODUCTION);
    let mut section = "";
    for setting in SETTINGS {
        if setting.section() != section {
            section = setting.section();
            let _ = write!(
                out,
                "\n## [{section}]\n\n| Key | Default | Description | Allowed | Redis name | Scope |\n\
                 |---|---|---|---|---|---|\n"
            );
        }
        let note = match (setting.mutable, setting.shared) {
            (true, true) => "live, cluster",
            (true, false) => "live",
            (false, true) => "cluster",
            (false, false) => "",
        };
        let _ = writeln!(
            out,
            "| `{}` | `{}` | {} | {} | {} | {note} |",
            setting.key(),
            setting.default,
            setting.doc,
            allowed(setting),
            setting.aliases.join(", "),
        );
    }
    out.push_str(POLICIES_AND_IGNORED);
    for idle in IDLE {
        let _ = writeln!(out, "- `{}`", idle.names.join("`, `"));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Config, Loaded, load};

    #[test]
    fn the_shipped_file_gives_the_defaults_and_has_every_setting() {
        let text = shipped_file();
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("dynamo.toml");
        std::fs::write(&path, &text).expect("written");
        let config = Config {
            file: Some(path.clone()),
            ..Config::default()
        };
        let wanted = Loaded {
            config,
            warnings: Vec::new(),
        };
        let loaded = load(Some(&path), std::iter::empty(), &[]).expect("loads");
        assert_eq!(loaded, wanted);
        let keys = text
            .lines()
            .filter(|line| !line.starts_with('#') && line.contains(" = "))
            .count();
        assert_eq!(keys, SETTINGS.len());
        assert!(text.lines().all(|line| line.len() <= 100));
        // The policy in its last comment is one that loads.
        let uncommented = text
            .replace("# [policy", "[policy")
            .replace("# conflict", "conflict");
        std::fs::write(&path, &uncommented).expect("written");
        let loaded = load(Some(&path), std::iter::empty(), &[]).expect("loads");
        assert_eq!(loaded.config.policies.len(), 1);
    }
}
