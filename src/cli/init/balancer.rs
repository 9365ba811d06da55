//! Derives a cluster's balancer from `deploy/haproxy.cfg`, so that both have the same rules.
//!
//! That file has each line about a node three times in a row, for `NODE1` or `n1` and its two peers. The first of these
//! is the template for any number of nodes. The addresses are the values of its `presetenv` lines.

use anyhow::ensure;

use super::address::Address;

const SHIPPED: &str = include_str!("../../../deploy/haproxy.cfg");

/// The nodes of the shipped file.
const SHIPPED_NODES: usize = 3;

/// The configuration for these nodes.
pub(super) fn configuration(listen: &Address, nodes: &[Address]) -> anyhow::Result<String> {
    derive(SHIPPED, listen, nodes)
}

fn derive(shipped: &str, listen: &Address, nodes: &[Address]) -> anyhow::Result<String> {
    let (mut out, mut lines) = (Vec::new(), shipped.lines());
    let mut presets = 0;
    while let Some(line) = lines.next() {
        let indent = line.strip_suffix(line.trim_start()).unwrap_or_default();
        let preset = |name: &str, value: String| format!("{indent}presetenv {name} {value}");
        if preset_name(line) == Some("LISTEN") {
            out.push(preset("LISTEN", listen.to_string()));
            presets += 1;
            continue;
        }
        if !is_about(line, 1) {
            ensure!(
                !(2..=SHIPPED_NODES).any(|number| is_about(line, number)),
                "deploy/haproxy.cfg has no line for the first node before: {line}"
            );
            out.push(line.to_owned());
            continue;
        }
        for number in 2..=SHIPPED_NODES {
            ensure!(
                lines.next() == Some(renumbered(line, 1, number).as_str()),
                "deploy/haproxy.cfg does not repeat this line for node {number}: {line}"
            );
        }
        presets += usize::from(matches!(
            preset_name(line),
            Some("NODE1" | "NODE1_HTTP_PORT")
        ));
        for (number, node) in (1..).zip(nodes) {
            out.push(match preset_name(line) {
                Some("NODE1") => preset(&format!("NODE{number}"), node.to_string()),
                Some("NODE1_HTTP_PORT") => preset(
                    &format!("NODE{number}_HTTP_PORT"),
                    node.http_port().to_string(),
                ),
                _ => renumbered(line, 1, number),
            });
        }
    }
    ensure!(
        presets == 3,
        "deploy/haproxy.cfg must preset LISTEN, NODE1 and NODE1_HTTP_PORT once each"
    );
    Ok(out.join("\n") + "\n")
}

/// The variable that a line presets.
fn preset_name(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace();
    words.next().filter(|it| *it == "presetenv")?;
    words.next()
}

fn is_about(line: &str, number: usize) -> bool {
    !line.trim_start().starts_with('#') && renumbered(line, number, 0) != line
}

/// Replaces the words that name one node with those of another.
fn renumbered(line: &str, from: usize, to: usize) -> String {
    let pieces = line.split_inclusive(|it: char| !it.is_ascii_alphanumeric());
    let renumber = |piece: &str| {
        let word = piece.trim_end_matches(|it: char| !it.is_ascii_alphanumeric());
        let mut stems = ["NODE", "n"].into_iter();
        match stems.find(|stem| word == format!("{stem}{from}")) {
            Some(stem) => piece.replacen(word, &format!("{stem}{to}"), 1),
            None => piece.to_owned(),
        }
    };
    pieces.map(renumber).collect()
}

#[cfg(test)]
mod tests {
    use super::super::address::Machines;
    use super::*;

    fn derived(shipped: &str, listen: &str, nodes: &str) -> anyhow::Result<String> {
        let machines = Machines::parse(&[nodes.to_owned()])?;
        derive(shipped, &Address::parse_listener(listen)?, machines.all())
    }

    #[test]
    fn the_addresses_of_the_shipped_file_give_the_shipped_file() {
        let text = derived(SHIPPED, "127.0.0.1:6379", "n1 n2 n3").unwrap();
        assert_eq!(text, SHIPPED);
    }

    #[test]
    fn every_node_gets_every_line() {
        let text = derived(SHIPPED, ":7000", "a b:7001 c d fd00::5").unwrap();
        let count = |text: &str, number| text.lines().filter(|it| is_about(it, number)).count();
        assert!(count(SHIPPED, 1) >= 3);
        assert!((1..=5).all(|number| count(&text, number) == count(SHIPPED, 1)));
        for line in [
            "LISTEN 0.0.0.0:7000\n",
            "NODE2 b:7001\n",
            "NODE2_HTTP_PORT 9001\n",
            "NODE5 [fd00::5]:6379\n",
            "server n5 \"$NODE5\"",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }

    #[test]
    fn a_file_of_another_shape_is_refused() {
        for (old, new) in [
            ("server n2 ", "server n2 backup "),
            ("server n1 ", "# "),
            ("presetenv LISTEN", "setenv LISTEN"),
        ] {
            let changed = SHIPPED.replacen(old, new, 1);
            assert!(derived(&changed, ":1", "a b c").is_err(), "{new}");
        }
    }
}
