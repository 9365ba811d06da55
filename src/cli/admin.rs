//! `dynamo admin`: one command to a running node, its answer for people or as JSON, and an exit code
//! for scripts. What concerns all nodes is asked of all of them.

mod backup;
mod copies;
mod doctor;
mod functions;
mod restore;
mod url;
mod users;

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};

use self::url::Url;
use super::AdminArgs;
use super::client::{Answer, Client, Connector};
use super::show;
use crate::tls::PLAIN_TEXT_ERROR;
pub(super) use doctor::Diagnosis;
pub(super) use restore::verify;

/// Connecting and greetings take a moment: a machine that is gone, or a process that hangs, is found out by them.
const GREETING: Duration = Duration::from_secs(5);

/// What a node has to do for an answer may take longer.
const PATIENCE: Duration = Duration::from_secs(30);

/// Verbs that stand under RING on the wire.
const RING: [&str; 15] = [
    "status",
    "map",
    "owners",
    "explain",
    "stage",
    "plan",
    "commit",
    "clear",
    "transfers",
    "hints",
    "aae",
    "repair",
    "drain",
    "undrain",
    "lost",
];

/// The code of an answer that tells of trouble.
const DEGRADED: u8 = 2;

/// How to connect and authenticate to nodes.
#[derive(Default)]
pub(super) struct Access {
    user: Option<String>,
    password: Option<String>,
    tls: Option<Connector>,
}

impl Access {
    /// For nodes that need no password.
    pub(super) fn over(tls: Option<Connector>) -> Self {
        Self {
            tls,
            ..Self::default()
        }
    }

    /// Flags override the URL, which overrides the environment.
    fn of(args: &AdminArgs, url: &Url) -> anyhow::Result<Self> {
        let mut tls = args.tls.clone();
        tls.tls |= url.is_tls;
        let password = args.password.clone().or_else(|| url.password.clone());
        Ok(Self {
            user: args.user.clone().or_else(|| url.user.clone()),
            password: password.or_else(|| std::env::var("REDISCLI_AUTH").ok()),
            tls: tls.connector()?,
        })
    }

    fn connect(&self, address: &str) -> anyhow::Result<Client> {
        let mut client = Client::connect(address, self.tls.as_ref(), GREETING)?;
        let auth = match (self.user.as_deref(), self.password.as_deref()) {
            (Some(user), password) => vec!["AUTH", user, password.unwrap_or_default()],
            (None, Some(password)) => vec!["AUTH", password],
            (None, None) => Vec::new(),
        };
        if !auth.is_empty()
            && let Answer::Error(text) = client.call(&auth)?
            // A variable that is meant for other nodes, as redis-cli has it.
            && !text.contains("without any password configured")
        {
            bail!("{text}");
        }
        // Maps come as maps; a server that knows no RESP3 answers lists.
        if matches!(client.call(&["HELLO", "3"])?, Answer::Error(text) if text == PLAIN_TEXT_ERROR)
        {
            bail!(PLAIN_TEXT_ERROR);
        }
        client.set_patience(PATIENCE)?;
        Ok(client)
    }

    /// The address of a node of RING STATUS. With TLS it is that of the TLS port, if the node has announced one.
    fn address_of(&self, node: &Answer) -> String {
        let field = |name| node.field(name).map(Answer::plain);
        let tls = field("tls_address").filter(|it| self.tls.is_some() && !it.is_empty());
        tls.or_else(|| field("address")).unwrap_or_default()
    }

    /// Connects to the node that the command line names.
    fn connect_first(&self, address: &str) -> anyhow::Result<Client> {
        let failed = || format!("cannot query {address} (use --addr to choose another node)");
        self.connect(address).with_context(failed)
    }

    /// Connects to a node of which another one has told. Who answers at its address may be another: this node
    /// itself, where all say that they are at 127.0.0.1.
    fn connect_to(&self, node: &Answer, address: &str) -> anyhow::Result<Client> {
        let mut client = self.connect(address)?;
        let status = client.ask(&["RING", "STATUS"])?;
        let first = match status.field("nodes") {
            Some(Answer::List(nodes)) => nodes.first(),
            _ => None,
        };
        let (wanted, found) = (node.field("id"), first.and_then(|first| first.field("id")));
        if wanted != found {
            let name = first.and_then(|first| first.field("name"));
            let name = name.map(Answer::plain).unwrap_or_default();
            bail!(
                "a different node ({name}) answers at {address}: set client.advertise on the intended node"
            );
        }
        Ok(client)
    }
}

/// Members and who waits to be one, as RING STATUS tells of them: first the node that was asked. Who has left
/// for ever is silent for good reason, and another node may have its name.
fn present(status: &Answer) -> anyhow::Result<Vec<&Answer>> {
    let Some(Answer::List(nodes)) = status.field("nodes") else {
        bail!("this server does not support RING STATUS");
    };
    let is_gone = |node: &&Answer| {
        node.field("status")
            .is_some_and(|it| it.plain().starts_with("left"))
    };
    Ok(nodes.iter().filter(|node| !is_gone(node)).collect())
}

pub(super) fn admin(args: &AdminArgs) -> anyhow::Result<ExitCode> {
    match run(args) {
        Err(error) if args.json => {
            say(&show::json(&Answer::Error(format!("{error:#}"))))?;
            Ok(ExitCode::FAILURE)
        }
        done => done,
    }
}

fn run(args: &AdminArgs) -> anyhow::Result<ExitCode> {
    let url = Url::parse(&args.addr)?;
    let access = Access::of(args, &url)?;
    if let Some(code) = of_all(args, &url.address, &access)? {
        return Ok(code);
    }
    let mut client = access.connect_first(&url.address)?;
    if let Some(database) = url.database {
        client.ask(&["SELECT", &database.to_string()])?;
    }
    let words = on_the_wire(&args.verb);
    let answer = match client.call(&words) {
        // A node that stops has nothing more to say.
        Err(_) if is(&words, "shutdown") => return Ok(ExitCode::SUCCESS),
        answer => answer?,
    };
    let is_info = is(&words, "info");
    say(&match &answer {
        Answer::Text(text) if args.json && is_info => show::json(&show::sections(text)),
        _ if args.json => show::json(&answer),
        Answer::Error(text) => bail!("{text}"),
        _ => show::table(&answer),
    })?;
    Ok(match &answer {
        Answer::Error(_) => ExitCode::FAILURE,
        _ => degraded(is_degraded(&words, &answer)),
    })
}

/// Do the words of a command begin with this one?
fn is(words: &[String], name: &str) -> bool {
    let mut words = words.iter();
    words
        .next()
        .is_some_and(|first| first.eq_ignore_ascii_case(name))
}

/// Verbs that are more than one command to one node.
fn of_all(args: &AdminArgs, address: &str, access: &Access) -> anyhow::Result<Option<ExitCode>> {
    let verb = args.verb.iter().map(|word| word.to_ascii_lowercase());
    let verb: Vec<String> = verb.collect();
    let verb: Vec<&str> = verb.iter().map(String::as_str).collect();
    let directory = Path::new(args.verb.get(1).map_or("", String::as_str));
    let shown = |answer| {
        say(&if args.json {
            show::json(&answer)
        } else {
            show::table(&answer)
        })
    };
    Ok(Some(match *verb {
        ["doctor"] => {
            let mut client = access.connect_first(address)?;
            let diagnosis = Diagnosis::ask(&mut client, access)?;
            say(&if args.json {
                show::json(&diagnosis.answer())
            } else {
                diagnosis.text()
            })?;
            degraded(diagnosis.is_degraded())
        }
        ["backup", _] | ["backup", _, "node"] => {
            let copied = backup::backup(access, address, directory, verb.len() == 3)?;
            shown(copied.answer(directory))?;
            degraded(copied.is_incomplete())
        }
        ["restore", _] | ["restore", _, "anew"] => {
            let mut client = access.connect_first(address)?;
            let outcome = restore::restore(&mut client, directory, verb.len() == 3)?;
            shown(outcome.answer())?;
            degraded(outcome.is_incomplete())
        }
        ["doctor", ..] => bail!("usage: dynamo admin doctor"),
        ["backup", ..] => bail!("usage: dynamo admin backup DIR [node]"),
        ["restore", ..] => bail!("usage: dynamo admin restore DIR [anew]"),
        _ => return Ok(None),
    }))
}

fn say(text: &str) -> std::io::Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes())?;
    if !text.ends_with('\n') {
        out.write_all(b"\n")?;
    }
    Ok(())
}

fn degraded(is_degraded: bool) -> ExitCode {
    if is_degraded {
        ExitCode::from(DEGRADED)
    } else {
        ExitCode::SUCCESS
    }
}

/// The command that a verb stands for.
fn on_the_wire(verb: &[String]) -> Vec<String> {
    let is_ring = verb
        .first()
        .is_some_and(|first| RING.contains(&first.to_ascii_lowercase().as_str()));
    let prefix = is_ring.then(|| "RING".to_owned());
    prefix.into_iter().chain(verb.iter().cloned()).collect()
}

/// Does INFO or RING STATUS tell that the node takes no writes, or that somebody is away? What else is answered may
/// be anybody's text.
fn is_degraded(words: &[String], answer: &Answer) -> bool {
    match answer {
        Answer::Text(text) if is(words, "info") => {
            String::from_utf8_lossy(text).lines().any(|line| {
                line == "disk_full:1"
                    || line
                        .strip_prefix("log_failed:")
                        .is_some_and(|reason| reason != "no")
            })
        }
        Answer::Map(_) if is(words, "ring") => {
            let takes_writes = |writes: &Answer| writes.plain() == "taken";
            !answer.field("writes").is_none_or(takes_writes)
                || answer.count("reachable") < answer.count("members")
                || answer.count("partitions_without_seat") > 0
                || answer.count("partitions_lacking_data") > 0
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;
    use clap::CommandFactory as _;

    /// A node was replaced by another one of its name: the backup looked for the first that was called so.
    #[test]
    fn who_has_left_is_not_asked() {
        let text = |text: &str| Answer::Text(text.as_bytes().to_vec());
        let node = |id, status| {
            let fields = [("name", "n3"), ("id", id), ("status", status)];
            Answer::Map(
                fields
                    .map(|(name, value)| (text(name), text(value)))
                    .to_vec(),
            )
        };
        let nodes = vec![node("1", "left"), node("2", "member, reachable")];
        let status = Answer::Map(vec![(text("nodes"), Answer::List(nodes))]);
        let present = present(&status).expect("a status");
        assert_eq!(present, [&node("2", "member, reachable")]);
    }

    /// `status` was not there, with which an operator begins.
    #[test]
    fn the_help_names_every_verb() {
        let mut all = Cli::command();
        let admin = all.find_subcommand_mut("admin").expect("is there");
        let help = admin.render_long_help().to_string();
        for verb in RING.iter().chain(&["doctor", "backup", "restore"]) {
            assert!(help.contains(&format!("`{verb}")), "{verb}: {help}");
        }
    }

    #[test]
    fn verbs_of_the_ring_are_its_subcommands() {
        let wire = |verb: &str| on_the_wire(&[verb.to_owned()]).join(" ");
        assert_eq!(wire("Status"), "RING Status");
        assert_eq!(wire("info"), "info");
        assert_eq!(wire("ring"), "ring");
    }

    #[test]
    fn a_node_that_takes_no_writes_is_degraded() {
        let text = |text: &str| Answer::Text(text.as_bytes().to_vec());
        let info = |info: &str| is_degraded(&["INFO".to_owned()], &text(info));
        assert!(info("# Dynamo\r\nlog_failed:EIO\r\n") && info("disk_full:1\r\n"));
        assert!(!info("log_failed:no\r\ndisk_full:0\r\n"));
        let status = |writes| {
            let status = Answer::Map(vec![(text("writes"), text(writes))]);
            is_degraded(&on_the_wire(&["status".to_owned()]), &status)
        };
        assert!(status("refused: the disk is nearly full") && !status("taken"));
    }

    #[test]
    fn a_cluster_with_somebody_away_is_degraded() {
        let field = |name: &str, value| (Answer::Status(name.to_owned()), Answer::Number(value));
        let status = |reachable, unserved| {
            Answer::Map(vec![
                field("members", 3),
                field("reachable", reachable),
                field("partitions_without_seat", unserved),
            ])
        };
        let of = |verb: &str, status| is_degraded(&on_the_wire(&[verb.to_owned()]), &status);
        assert!(!of("status", status(3, 0)) && of("status", status(2, 0)));
        assert!(of("status", status(3, 1)));
        assert!(!of("hgetall", status(2, 1)), "somebody's hash");
        let text = Answer::Text(b"disk_full:1".to_vec());
        assert!(!of("get", text), "somebody's text");
    }
}
