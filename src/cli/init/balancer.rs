//! Derives a cluster's balancer from `deploy/haproxy.cfg`, and edits it line by line, so that other lines stay.
//!
//! Each node has a number in the file. A line is about node 1 if it names the variable `NODE1` or the server `n1` of
//! one of the cluster's backends. A new node gets the lines that the others have in common.

mod line;

use std::collections::BTreeSet;

use anyhow::{Context as _, bail, ensure};

use self::line::{Line, parse};
use super::address::Address;

const SHIPPED: &str = include_str!("../../../deploy/haproxy.cfg");

/// The options of a server with TLS, and of a listener. `apply.sh` installs both files.
const SERVER_TLS: &str = "ssl check-ssl verify required ca-file /etc/haproxy/dynamo-ca.crt";
const LISTENER_TLS: &str = "ssl crt /etc/haproxy/dynamo-balancer.pem";

/// The comment tells a merge that the same rule in another frontend is not this one.
const REJECT: &str = "tcp-request connection reject # until dynamo is loaded";

/// `balancer.sh` talks to these. Any user can read the first.
const SOCKETS: [[&str; 2]; 2] = [
    ["/run/haproxy-dynamo-status.sock", "mode 666 level user"],
    ["/run/haproxy-dynamo-admin.sock", "mode 600 level admin"],
];

/// Each has a server for every node.
const BACKENDS: [&str; 3] = ["seat", "fresh", "ready"];

/// The sections that can have a server or a listener.
const SECTIONS: [&str; 6] = [
    "backend",
    "frontend",
    "listen",
    "peers",
    "ring",
    "log-forward",
];

/// The configuration for these nodes. Unlike the shipped file, it takes no address from the environment, where a master
/// process may still have those of an earlier file.
pub(super) fn configuration(listen: &Address, nodes: &[Address]) -> anyhow::Result<String> {
    let shipped = SHIPPED.replace("USE_", "");
    let mut text = with_listener(&without_number(&without_number(&shipped, 2)?, 3)?, listen)?;
    text = map_lines(&text, |line| {
        (!line.rest.contains("in the environment")).then(|| line.unchanged())
    })?;
    for (number, node) in (1..).zip(nodes) {
        text = match number {
            1 => with_address(&text, 1, node, node.http_port())?,
            _ => with_node(&text, node, node.http_port())?,
        };
    }
    Ok(text)
}

/// Brings the file of an earlier release up to date. That of 0.6.0 ignored its edited addresses in a reload, and
/// stopped at a name without an address. That of 0.8.0 never used the smaller side of a split, and let idle connections
/// expire.
pub(super) fn modernised(text: &str) -> anyhow::Result<String> {
    let sets_idle = |it: &Line<'_>| matches!(it.word(0), "clitcpka-idle" | "srvtcpka-idle");
    let (has_idle, mut section) = (parse(text)?.iter().any(sets_idle), String::new());
    map_lines(text, |line| {
        if line.word(0) == "defaults" || SECTIONS.contains(&line.word(0)) {
            section = format!("{} {}", line.word(0), line.word(1));
        }
        Some(match variable(line) {
            _ if section == "backend ready" && line.has(&["httpchk", "GET", "/readyz"]) => {
                line.code.replacen("/readyz", "/readyz?last-resort", 1) + line.rest
            }
            _ if section.starts_with("defaults") && line.has(&["option", "tcpka"]) && !has_idle => {
                line.unchanged() + "\n    clitcpka-idle 60s\n    srvtcpka-idle 60s"
            }
            Some(name) if name == "LISTEN" || node_of_variable(name).is_some() => {
                line.code.replacen("presetenv", "setenv", 1) + line.rest
            }
            _ if line.has(&["default-server", "check"]) && !line.has(&["init-addr"]) => {
                line.with_options("init-addr libc,none")
            }
            _ => line
                .unchanged()
                .replace("Edit these, or set them in the environment. ", ""),
        })
    })
}

/// Adds the sockets beside the line that applies only if the balancer starts as root.
pub(super) fn with_sockets(text: &str) -> anyhow::Result<String> {
    let lines = parse(text)?;
    let as_root = lines.iter().find(|it| it.has(&["gid", "$RUN_AS"]));
    let place = as_root
        .or_else(|| lines.iter().find(|it| it.word(0) == "global"))
        .context("it has no global section")?;
    let missing = SOCKETS
        .iter()
        .filter(|[path, _]| !lines.iter().any(|it| it.has(&[*path])));
    let added = missing.map(|it| format!("    stats socket {}", it.join(" ")));
    with_line(
        text,
        place,
        &[place.unchanged()]
            .into_iter()
            .chain(added)
            .collect::<Vec<_>>()
            .join("\n"),
    )
}

fn map_lines(
    text: &str,
    change: impl FnMut(&Line<'_>) -> Option<String>,
) -> anyhow::Result<String> {
    Ok(parse(text)?
        .iter()
        .filter_map(change)
        .map(|line| line + "\n")
        .collect())
}

fn with_line(text: &str, old: &Line<'_>, new: &str) -> anyhow::Result<String> {
    map_lines(text, |it| {
        Some(if it.number == old.number {
            new.to_owned()
        } else {
            it.unchanged()
        })
    })
}

fn only_line<'t>(
    text: &'t str,
    what: &str,
    selects: impl Fn(&Line<'_>) -> bool,
) -> anyhow::Result<Line<'t>> {
    let mut found = parse(text)?.into_iter().filter(|it| selects(it));
    let first = found.next().with_context(|| format!("no line {what}"))?;
    if let Some(second) = found.next() {
        bail!(
            "each of the lines {} and {} {what}; keep one",
            first.number,
            second.number
        );
    }
    Ok(first)
}

/// The name of the variable that a line sets.
fn variable<'l>(line: &'l Line<'_>) -> Option<&'l str> {
    matches!(line.word(0), "setenv" | "presetenv").then(|| line.word(1))
}

fn assignment<'t>(text: &'t str, name: &str) -> anyhow::Result<Line<'t>> {
    only_line(text, &format!("sets {name}"), |it| {
        variable(it) == Some(name)
    })
}

fn with_variable(text: &str, name: &str, value: &str) -> anyhow::Result<String> {
    let line = assignment(text, name)?;
    with_line(
        text,
        &line,
        &format!("    setenv {name} {value}{}", line.rest),
    )
}

fn node_of_variable(name: &str) -> Option<usize> {
    name.strip_prefix("NODE")?.split('_').next()?.parse().ok()
}

/// The number of each node, and its address if that is valid.
fn nodes(text: &str) -> anyhow::Result<Vec<(usize, Option<Address>)>> {
    let node = |line: &Line<'_>| {
        let number: u16 = variable(line)?.strip_prefix("NODE")?.parse().ok()?;
        Some((number.into(), Address::parse_machine(line.word(2)).ok()))
    };
    Ok(parse(text)?.iter().filter_map(node).collect())
}

fn number_of(text: &str, node: &Address) -> anyhow::Result<usize> {
    let found = nodes(text)?
        .into_iter()
        .find(|it| it.1.as_ref() == Some(node));
    found.map(|it| it.0).with_context(|| {
        format!("no line sets a NODE to {node}, which has a directory in the folder; correct one of them")
    })
}

/// Fails unless the file has exactly these nodes.
pub(super) fn check(text: &str, addresses: &[Address]) -> anyhow::Result<()> {
    for address in addresses {
        assignment(text, &format!("NODE{}", number_of(text, address)?))?;
    }
    ensure!(
        nodes(text)?.len() == addresses.len(),
        "it has a node without a directory in the folder; copy that node's /etc/dynamo there"
    );
    Ok(())
}

/// The numbers of the nodes that a line of this section names.
fn named_in(line: &Line<'_>, section: &str) -> BTreeSet<usize> {
    let is_in_name = |it: char| it.is_ascii_alphanumeric() || "/_-.".contains(it);
    let names = line
        .words
        .iter()
        .flat_map(|word| word.text.split(move |it| !is_in_name(it)));
    let servers = names.filter_map(|name| {
        let (backend, server) = name.split_once('/').unwrap_or((section, name));
        server
            .strip_prefix('n')
            .filter(|_| BACKENDS.contains(&backend))?
            .parse::<usize>()
            .ok()
    });
    let variables = line.variables.iter().copied().chain(variable(line));
    // The options of a server can name a host such as `n2`.
    let count = match line.word(0) {
        "server" => 1,
        "setenv" | "presetenv" => 0,
        _ => usize::MAX,
    };
    servers
        .take(count)
        .chain(variables.filter_map(node_of_variable))
        .collect()
}

/// The lines about one node.
struct NodeLines<'t> {
    number: usize,
    own: Vec<Line<'t>>,
    /// The number of a line that names another node too.
    shared: Option<usize>,
}

impl<'t> NodeLines<'t> {
    fn of(text: &'t str, number: usize) -> anyhow::Result<Self> {
        let (mut section, mut own, mut shared) = (String::new(), Vec::new(), None);
        for line in parse(text)? {
            if SECTIONS.contains(&line.word(0)) {
                line.word(1).clone_into(&mut section);
            }
            let named = named_in(&line, &section);
            match (named.contains(&number), named.len()) {
                (true, 1) => own.push(line),
                (true, _) => shared = Some(line.number),
                (false, _) => {}
            }
        }
        Ok(Self {
            number,
            own,
            shared,
        })
    }

    fn has(&self, line: &Line<'_>) -> bool {
        self.own.iter().any(|it| it.number == line.number)
    }

    fn is_in_service(&self) -> bool {
        let mut servers = self.own.iter().filter(|it| it.word(0) == "server");
        servers.clone().count() >= BACKENDS.len()
            && !servers.any(|it| it.has(&["disabled"]) || it.has(&["weight", "0"]))
    }

    /// The words of one of the lines, as another node needs them. The balancer cannot verify an IP address.
    fn words_for(&self, line: &Line<'_>, number: usize, node: &Address) -> Vec<String> {
        let (mut words, mut old) = (Vec::new(), line.words.iter());
        while let Some(word) = old.next() {
            if word.text == "verifyhost" {
                old.next();
            } else {
                words.push(renumbered(word.raw, self.number, number));
            }
        }
        if line.has(&["verifyhost"]) || line.has(&SERVER_TLS.split(' ').collect::<Vec<_>>()) {
            words.extend(verification(node));
        }
        words
    }
}

fn verification(node: &Address) -> Option<String> {
    node.ip()
        .is_none()
        .then(|| format!("verifyhost {}", node.host.trim_end_matches('.')))
}

/// A node in service whose lines have no edit of their own: most have the same, or all others have more.
fn template<'t>(text: &'t str, new: &Address) -> anyhow::Result<NodeLines<'t>> {
    let mut candidates: Vec<NodeLines<'t>> = Vec::new();
    for (number, _) in nodes(text)? {
        candidates.extend(Some(NodeLines::of(text, number)?).filter(NodeLines::is_in_service));
    }
    let rules = |node: &NodeLines<'_>| -> Vec<String> {
        let lines = node.own.iter().filter(|it| variable(it).is_none());
        lines.flat_map(|it| node.words_for(it, 0, new)).collect()
    };
    let all: Vec<Vec<String>> = candidates.iter().map(rules).collect();
    let is_within = |part: &[String], whole: &[String]| {
        let mut whole = whole.iter();
        part.iter().all(|word| whole.any(|it| it == word))
    };
    let usual = all
        .iter()
        .rposition(|one| 2 * all.iter().filter(|it| *it == one).count() > all.len());
    let chosen = usual.or_else(|| {
        all.iter()
            .rposition(|one| all.iter().all(|it| is_within(one, it)))
    });
    chosen.map(|it| candidates.swap_remove(it)).context(
        "the nodes' lines differ or are disabled, so those of a new node are unknown; make most of them alike",
    )
}

fn with_address(
    text: &str,
    number: usize,
    node: &Address,
    http_port: u16,
) -> anyhow::Result<String> {
    let text = with_variable(text, &format!("NODE{number}"), &node.to_string())?;
    with_variable(
        &text,
        &format!("NODE{number}_HTTP_PORT"),
        &http_port.to_string(),
    )
}

pub(super) fn with_node(text: &str, node: &Address, http_port: u16) -> anyhow::Result<String> {
    let number = nodes(text)?
        .iter()
        .map(|it| it.0)
        .max()
        .context("it has no node")?
        + 1;
    let template = template(text, node)?;
    let text = map_lines(text, |line| {
        if !template.has(line) {
            return Some(line.unchanged());
        }
        Some(format!(
            "{}\n    {}",
            line.unchanged(),
            template.words_for(line, number, node).join(" ")
        ))
    })?;
    with_address(&text, number, node, http_port)
}

fn without_number(text: &str, number: usize) -> anyhow::Result<String> {
    let lines = NodeLines::of(text, number)?;
    if let Some(shared) = lines.shared {
        bail!("line {shared} names n{number} and another node; take n{number} out of it");
    }
    map_lines(text, |line| (!lines.has(line)).then(|| line.unchanged()))
}

pub(super) fn without_node(text: &str, node: &Address) -> anyhow::Result<String> {
    without_number(text, number_of(text, node)?)
}

/// Fails if an edit keeps clients from this node.
pub(super) fn check_in_service(text: &str, node: &Address) -> anyhow::Result<()> {
    ensure!(
        NodeLines::of(text, number_of(text, node)?)?.is_in_service(),
        "a server of {node} is disabled or commented out; undo that here, and on each machine with HAProxy"
    );
    Ok(())
}

/// Makes the connections to a node and its health checks use TLS.
pub(super) fn with_tls_to(text: &str, node: &Address) -> anyhow::Result<String> {
    check_in_service(text, node)?;
    let lines = NodeLines::of(text, number_of(text, node)?)?;
    let options: Vec<String> = [SERVER_TLS.to_owned()]
        .into_iter()
        .chain(verification(node))
        .collect();
    map_lines(text, |line| {
        Some(if lines.has(line) && line.word(0) == "server" {
            line.with_options(&options.join(" "))
        } else {
            line.unchanged()
        })
    })
}

pub(super) fn listener(text: &str) -> anyhow::Result<Address> {
    Address::parse_listener(assignment(text, "LISTEN")?.word(2))
}

pub(super) fn with_listener(text: &str, listen: &Address) -> anyhow::Result<String> {
    with_variable(text, "LISTEN", &listen.to_string())
}

fn bind(text: &str) -> anyhow::Result<Line<'_>> {
    only_line(text, "binds \"$LISTEN\"", |it| {
        it.word(0) == "bind" && it.variables.contains(&"LISTEN")
    })
}

pub(super) fn with_tls_listener(text: &str) -> anyhow::Result<String> {
    let line = bind(text)?;
    with_line(text, &line, &line.with_options(LISTENER_TLS))
}

pub(super) fn with_second_listener(text: &str, listen: &Address) -> anyhow::Result<String> {
    let line = bind(text)?;
    let options: Vec<&str> = line
        .words
        .iter()
        .skip(2)
        .map(|it| it.raw)
        .chain([LISTENER_TLS])
        .collect();
    with_line(
        text,
        &line,
        &format!(
            "    bind {listen} {}\n{}",
            options.join(" "),
            line.unchanged()
        ),
    )
}

/// Makes the balancer refuse the cluster's clients, with their frontend's first rule. It still serves whatever else its
/// file has.
pub(super) fn closed(text: &str) -> anyhow::Result<String> {
    let mut before = parse(text)?.into_iter().take(bind(text)?.number);
    let frontend = before
        .rfind(|it| SECTIONS.contains(&it.word(0)))
        .context("it has no frontend")?;
    with_line(
        text,
        &frontend,
        &format!("{}\n    {REJECT}", frontend.unchanged()),
    )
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
    fn the_file_of_release_8_gets_the_present_rules() {
        let rules = |text: &str| -> Vec<String> {
            let lines = parse(text).unwrap();
            let rules = lines.iter().filter(|it| !it.words.is_empty());
            rules.map(|it| it.code.to_owned()).collect()
        };
        let foreign = "backend web\n    option tcpka\n    option httpchk GET /readyz\n";
        let present = derived(":1", "a b c") + foreign;
        let kept = present.lines().filter(|it| !it.contains("tcpka-idle"));
        let old: String = kept
            .map(|it| it.replace("?last-resort", "") + "\n")
            .collect();
        assert_ne!(rules(&old), rules(&present));
        assert_eq!(rules(&modernised(&old).unwrap()), rules(&present));
        assert_eq!(modernised(&present).unwrap(), present);
    }

    #[test]
    fn every_node_gets_every_line() {
        let text = derived(":7000", "a b:7001 c d fd00::5");
        let count = |text: &str, number| {
            NodeLines::of(&text.replace("USE_", ""), number)
                .unwrap()
                .own
                .len()
        };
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
