//! Derives a cluster's balancer from `deploy/haproxy.cfg`, and edits it line by line, so that other lines stay.
//!
//! Each node has a number in the file. A line is about node 1 if it names the variable `NODE1` or the server `seat/n1`.
//! The lines about one node are the template for a new one.

use anyhow::{Context as _, ensure};

use super::address::Address;

const SHIPPED: &str = include_str!("../../../deploy/haproxy.cfg");

/// The options of a server with TLS, and of a listener. `apply.sh` installs both files.
const SERVER_TLS: &str = "ssl check-ssl verify required ca-file /etc/haproxy/dynamo-ca.crt";
const LISTENER_TLS: &str = "ssl crt /etc/haproxy/dynamo-balancer.pem";

const BIND: &str = "bind \"$LISTEN\"";
const REJECT: &str = "tcp-request connection reject";

/// The configuration for these nodes. Unlike the shipped file, it takes no address from the environment, where a master
/// process may still have those of an earlier file.
pub(super) fn configuration(listen: &Address, nodes: &[Address]) -> anyhow::Result<String> {
    let shipped = SHIPPED.replace("USE_", "");
    let mut text = map_lines(&shipped, |line| {
        let is_dropped =
            is_about(line, 2) || is_about(line, 3) || line.contains("in the environment");
        (!is_dropped).then(|| line.to_owned())
    });
    text = with_listener(&text, listen);
    for (number, node) in (1..).zip(nodes) {
        text = match number {
            1 => with_address(&text, 1, node, node.http_port()),
            _ => with_node(&text, node, node.http_port())?,
        };
    }
    Ok(text)
}

/// Corrects the file of release 0.6.0. A reload ignored its edited addresses, and a name without an address stopped it.
pub(super) fn modernised(text: &str) -> String {
    map_lines(text, |line| {
        Some(match variable(line) {
            Some([name, _]) if name == "LISTEN" || name.starts_with("NODE") => {
                line.replacen("presetenv", "setenv", 1)
            }
            _ if line.trim_start().starts_with("default-server check")
                && !line.contains("init-addr") =>
            {
                with_options(line, "init-addr libc,none")
            }
            _ => line.replace("Edit these, or set them in the environment. ", ""),
        })
    })
}

fn map_lines(text: &str, change: impl FnMut(&str) -> Option<String>) -> String {
    text.lines()
        .filter_map(change)
        .map(|line| line + "\n")
        .collect()
}

/// Appends to a line, before any comment.
fn with_options(line: &str, options: &str) -> String {
    let (code, comment) = line.split_at(line.find(" #").unwrap_or(line.len()));
    format!("{code} {options}{comment}")
}

/// The name and the value of the variable that a line sets.
fn variable(line: &str) -> Option<[&str; 2]> {
    let mut words = line.split_whitespace();
    words
        .next()
        .filter(|it| matches!(*it, "setenv" | "presetenv"))?;
    Some([words.next()?, words.next()?])
}

fn with_variable(text: &str, name: &str, value: &str) -> String {
    map_lines(text, |line| {
        Some(match variable(line) {
            Some([found, _]) if found == name => {
                let comment = line.split_at(line.find(" #").unwrap_or(line.len())).1;
                format!("    setenv {name} {value}{comment}")
            }
            _ => line.to_owned(),
        })
    })
}

/// The number and the address of each node.
fn nodes(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let variables = text.lines().filter_map(variable);
    variables.filter_map(|[name, value]| {
        Some((
            name.strip_prefix("NODE")?.parse().ok()?,
            value.trim_matches('"'),
        ))
    })
}

fn number_of(text: &str, node: &Address) -> anyhow::Result<usize> {
    let mut all = nodes(text);
    let found = all.find(|it| Address::parse_machine(it.1).is_ok_and(|it| it == *node));
    let advice = || {
        format!(
            "no line sets a NODE to {node}, which has a directory in the folder; correct one of them"
        )
    };
    found.map(|it| it.0).with_context(advice)
}

/// Fails unless the file has exactly these nodes.
pub(super) fn check(text: &str, addresses: &[Address]) -> anyhow::Result<()> {
    addresses
        .iter()
        .try_for_each(|it| number_of(text, it).map(drop))?;
    ensure!(
        nodes(text).count() == addresses.len(),
        "it has a node without a directory in the folder; copy that node's /etc/dynamo there"
    );
    Ok(())
}

fn with_address(text: &str, number: usize, node: &Address, http_port: u16) -> String {
    let text = with_variable(text, &format!("NODE{number}"), &node.to_string());
    with_variable(
        &text,
        &format!("NODE{number}_HTTP_PORT"),
        &http_port.to_string(),
    )
}

pub(super) fn with_node(text: &str, node: &Address, http_port: u16) -> anyhow::Result<String> {
    let last = nodes(text).map(|it| it.0).max().context("it has no node")?;
    let text = map_lines(text, |line| {
        if !is_about(line, last) {
            return Some(line.to_owned());
        }
        Some(format!(
            "{line}\n{}",
            verifying(&renumbered(line, last, last + 1), node)
        ))
    });
    Ok(with_address(&text, last + 1, node, http_port))
}

pub(super) fn without_node(text: &str, node: &Address) -> anyhow::Result<String> {
    let number = number_of(text, node)?;
    Ok(map_lines(text, |line| {
        (!is_about(line, number)).then(|| line.to_owned())
    }))
}

/// Makes the connections to a node and its health checks use TLS.
pub(super) fn with_tls_to(text: &str, node: &Address) -> anyhow::Result<String> {
    let number = number_of(text, node)?;
    Ok(map_lines(text, |line| {
        let is_server = is_about(line, number) && line.trim_start().starts_with("server ");
        Some(if is_server {
            verifying(&with_options(line, SERVER_TLS), node)
        } else {
            line.to_owned()
        })
    }))
}

/// Makes a server with TLS check this node's name. The balancer cannot check an IP address.
fn verifying(line: &str, node: &Address) -> String {
    let Some((before, mut after)) = line.split_once(SERVER_TLS) else {
        return line.to_owned();
    };
    if let Some(rest) = after.strip_prefix(" verifyhost ") {
        after = rest.trim_start_matches(|it| it != ' ');
    }
    match node.ip() {
        Some(_) => format!("{before}{SERVER_TLS}{after}"),
        None => format!(
            "{before}{SERVER_TLS} verifyhost {}{after}",
            node.host.trim_end_matches('.')
        ),
    }
}

pub(super) fn listener(text: &str) -> anyhow::Result<Address> {
    let [_, value] = text
        .lines()
        .filter_map(variable)
        .find(|[name, _]| *name == "LISTEN")
        .context("no line sets LISTEN")?;
    Address::parse_listener(value.trim_matches('"'))
}

pub(super) fn with_listener(text: &str, listen: &Address) -> String {
    with_variable(text, "LISTEN", &listen.to_string())
}

fn with_bind(text: &str, replacement: &str) -> anyhow::Result<String> {
    ensure!(text.contains(BIND), "it lacks the line {BIND}");
    Ok(text.replacen(BIND, replacement, 1))
}

pub(super) fn with_tls_listener(text: &str) -> anyhow::Result<String> {
    with_bind(text, &format!("{BIND} {LISTENER_TLS}"))
}

pub(super) fn with_second_listener(text: &str, listen: &Address) -> anyhow::Result<String> {
    with_bind(text, &format!("bind {listen} {LISTENER_TLS}\n    {BIND}"))
}

/// Makes the balancer refuse the cluster's clients. It still serves whatever else its file has.
pub(super) fn closed(text: &str) -> anyhow::Result<String> {
    with_bind(text, &format!("{REJECT}\n    {BIND}"))
}

fn is_about(line: &str, number: usize) -> bool {
    let code = line.split('#').next().unwrap_or_default();
    let mut words = code.split(|it: char| !it.is_ascii_alphanumeric() && it != '/');
    let names = [format!("NODE{number}"), format!("seat/n{number}")];
    words.any(|word| names.iter().any(|name| name == word))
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

    fn derived(listen: &str, nodes: &str) -> String {
        let machines = Machines::parse(&[nodes.to_owned()]).unwrap();
        configuration(&Address::parse_listener(listen).unwrap(), machines.all()).unwrap()
    }

    #[test]
    fn three_nodes_get_the_rules_of_the_shipped_file() {
        let rules = |text: &str| text.split_once("presetenv").unwrap().1.replace("USE_", "");
        assert_eq!(rules(&derived(":1", "a b c")), rules(SHIPPED));
    }

    #[test]
    fn every_node_gets_every_line() {
        let text = derived(":7000", "a b:7001 c d fd00::5");
        let count = |text: &str, number| text.lines().filter(|it| is_about(it, number)).count();
        assert!(count(SHIPPED, 1) >= 3);
        assert!((1..=5).all(|number| count(&text, number) == count(SHIPPED, 1)));
        for line in [
            " setenv LISTEN 0.0.0.0:7000\n",
            "NODE2 b:7001\n",
            "NODE2_HTTP_PORT 9001\n",
            "NODE5 [fd00::5]:6379\n",
            "server n5 \"$NODE5\"",
        ] {
            assert!(text.contains(line), "{line}: {text}");
        }
    }
}
