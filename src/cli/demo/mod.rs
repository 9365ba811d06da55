//! `dynamo demo`: a local cluster, with a prompt that runs Redis commands and injects faults.

mod failover;
mod fill;
mod nodes;
mod prompt;
mod sites;
mod watch;
mod words;
mod workload;

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};

use self::nodes::Nodes;
use self::prompt::{HELP, Input, Prompt};
use self::sites::Sites;
use self::workload::Workload;
use super::signals::Signals;
use super::{DemoArgs, show};
use crate::env::task;
use crate::resp::Value;
use crate::types::ShellWord;

/// The default of `cluster.n`.
const REPLICAS: usize = 3;

/// The time that nodes need to detect a link that is cut in one direction.
const CUT_DETECTION_TIME: Duration = Duration::from_secs(2);

/// The exit code after Ctrl-C or SIGTERM.
const INTERRUPTED: u8 = 130;

pub(super) fn demo(args: &DemoArgs) -> anyhow::Result<ExitCode> {
    let engine = if args.memory { "memory" } else { "fjall" };
    let script = args.exec.as_deref().map(script_of).transpose()?;
    let sites = args.sites.then(|| Sites::new(args.nodes)).transpose()?;
    let nodes = Nodes::start(args.nodes, args.port, engine, args.tls, sites)?;
    end_on_interrupt(&nodes)?;
    let mut demo = Demo {
        nodes,
        context: String::new(),
        plan: String::new(),
        filled: 0,
        runs: 0,
        workload: None,
        failed: false,
    };
    let scheme = if args.tls { "rediss" } else { "redis" };
    print_line(&format!(
        "{} nodes on {scheme}://127.0.0.1:{} and the following ports; type \\help for commands",
        args.nodes, args.port
    ))?;
    print_line(&format!("console: {}", demo.nodes.console()))?;
    if let Some((files, _)) = &demo.nodes.tls {
        let ca = ShellWord::new(files.ca.as_os_str().as_encoded_bytes());
        let port = args.port;
        print_line(&format!(
            "connect with: redis-cli --tls --cacert {ca} -p {port}"
        ))?;
    }
    if let Some(sites) = sites {
        demo.open_sites(sites)?;
    }
    match script {
        Some(commands) => {
            for command in commands {
                print_line(&format!("dynamo> {command}"))?;
                if !demo.take(&command)? {
                    break;
                }
            }
        }
        None if demo.prompt()? => {}
        None => return Ok(ExitCode::from(INTERRUPTED)),
    }
    Ok(if demo.failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Parses `exec`, which is a script or the path of one.
fn script_of(exec: &str) -> anyhow::Result<Vec<String>> {
    let text = if std::path::Path::new(exec).is_file() {
        std::fs::read_to_string(exec).context("cannot read the script")?
    } else {
        exec.to_owned()
    };
    Ok(words::commands(&text))
}

/// Kills the nodes and exits on Ctrl-C or SIGTERM.
fn end_on_interrupt(nodes: &Nodes) -> anyhow::Result<()> {
    let remains = Arc::clone(&nodes.remains);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut signals = runtime.block_on(async { Signals::new() })?;
    task::thread("signals", move || {
        runtime.block_on(signals.stop());
        remains.clear();
        prompt::restore_terminal();
        std::process::exit(INTERRUPTED.into());
    })?;
    Ok(())
}

fn print_line(text: &str) -> std::io::Result<()> {
    writeln!(std::io::stdout().lock(), "{text}")
}

struct Demo {
    nodes: Nodes,
    /// The last context that a node returned.
    context: String,
    /// The hash of the last plan that was shown.
    plan: String,
    /// Keys that \\fill has written.
    filled: u64,
    /// How often \\workload has been started.
    runs: u64,
    workload: Option<Workload>,
    failed: bool,
}

impl Demo {
    /// Runs commands from the prompt. Returns false after Ctrl-C.
    fn prompt(&mut self) -> anyhow::Result<bool> {
        let mut prompt = Prompt::new()?;
        loop {
            let line = match prompt.read()? {
                Input::Line(line) => line,
                Input::End => return Ok(true),
                Input::Interrupt => return Ok(false),
            };
            for command in words::commands(&line) {
                if !self.take(&command)? {
                    return Ok(true);
                }
            }
        }
    }

    /// Runs one command. Returns false if it ends the demo.
    fn take(&mut self, line: &str) -> anyhow::Result<bool> {
        let lower = line.trim_start_matches('\\').to_ascii_lowercase();
        match lower.split_whitespace().next() {
            Some("exit" | "quit" | "q") => return Ok(false),
            Some("help" | "?") => return Ok(print_line(HELP).map(|()| true)?),
            _ => {}
        }
        let done = match line.strip_prefix('\\') {
            Some(verb) => self.verb(verb),
            None => self.ask(1, &words::words(line)),
        };
        if let Err(error) = done {
            self.failed = true;
            print_line(&format!("(failed) {error:#}"))?;
        }
        Ok(true)
    }

    /// Sends a command to one node, and prints the reply as redis-cli does.
    fn ask(&mut self, number: usize, typed: &[String]) -> anyhow::Result<()> {
        let words: Vec<&str> = typed
            .iter()
            .map(|word| match word.as_str() {
                "$ctx" => self.context.as_str(),
                "$plan" => self.plan.as_str(),
                word => word,
            })
            .collect();
        let answer = self.nodes.call(number, &words)?;
        let verb = typed.first().map(|verb| verb.to_uppercase());
        let has_context =
            verb.is_some_and(|verb| ["GETVERSIONS", "PUTCTX", "DELCTX"].contains(&verb.as_str()));
        if has_context
            && let Value::Array(parts) = &answer
            && let Some(Value::Bulk(context)) = parts.first()
        {
            self.context = String::from_utf8_lossy(context).into_owned();
        }
        if let Some(hash) = answer.field("hash") {
            self.plan = hash.plain();
            return Ok(print_line(&show::table(&answer))?);
        }
        print_line(&show::like_redis_cli(&answer, 0))?;
        Ok(())
    }

    fn verb(&mut self, text: &str) -> anyhow::Result<()> {
        let (verb, rest) = text.split_once(' ').unwrap_or((text, ""));
        let rest = rest.trim();
        let number = || rest.parse::<usize>().context("expected a node number");
        match verb {
            "on" => self.on(rest)?,
            "kill" => {
                self.nodes.kill(number()?)?;
                self.settle()?;
            }
            "pause" => {
                self.nodes.pause(number()?)?;
                self.settle()?;
            }
            "start" => {
                self.nodes.resume(number()?)?;
                self.settle()?;
            }
            "wipe" => {
                self.nodes.wipe(number()?)?;
                self.settle()?;
            }
            "partition" => self.partition(rest)?,
            "cut" => self.cut(rest)?,
            "heal" => {
                self.nodes.set_cuts(BTreeSet::new())?;
                self.settle()?;
            }
            "workload" => self.work(rest)?,
            "fill" => self.fill(rest)?,
            "watch" => self.watch(rest)?,
            "lag" => self.lag()?,
            "doctor" => self.doctor()?,
            "status" => self.status()?,
            "ring" => self.ring(rest)?,
            "sleep" => sleep(Duration::from_millis(
                rest.parse().context("expected a time in milliseconds")?,
            )),
            "add" => {
                self.nodes.add()?;
                self.settle()?;
            }
            "leave" => {
                self.nodes.leave(number()?)?;
                self.settle()?;
            }
            _ => bail!("no such command: \\{verb}; see \\help"),
        }
        Ok(())
    }

    fn on(&mut self, rest: &str) -> anyhow::Result<()> {
        let (which, command) = rest.split_once(' ').context("\\on NODE COMMAND")?;
        let typed = words::words(command);
        if which != "all" {
            return self.ask(which.parse().context("expected a node number")?, &typed);
        }
        for number in 1..=self.nodes.len() {
            if self.nodes.state(number) == "runs" {
                print_line(&format!("node {number}:"))?;
                self.ask(number, &typed)?;
            }
        }
        Ok(())
    }

    /// Waits until every node has detected the change, and prints what each can reach.
    fn settle(&mut self) -> anyhow::Result<()> {
        self.nodes.settle()?;
        for number in 1..=self.nodes.len() {
            let state = self.nodes.state(number);
            let believes = if state == "runs" {
                let status = self.nodes.call(number, &["RING", "STATUS"])?;
                let (reached, all) = (status.count("reachable"), status.count("members"));
                format!("reaches {reached} of {all} members")
            } else {
                state.to_owned()
            };
            print_line(&format!("node {number} {believes}"))?;
        }
        Ok(())
    }

    fn partition(&mut self, rest: &str) -> anyhow::Result<()> {
        let groups = words::groups(rest).context("\\partition 1,2 | 3")?;
        let group_of = |node: usize| groups.iter().position(|group| group.contains(&node));
        let mut cuts = BTreeSet::new();
        for from in 1..=self.nodes.len() {
            for to in (1..=self.nodes.len()).filter(|to| *to != from) {
                // A node that is in no group is isolated.
                if group_of(from).is_none() || group_of(from) != group_of(to) {
                    cuts.insert((from, to));
                }
            }
        }
        self.nodes.set_cuts(cuts)?;
        self.settle()
    }

    fn cut(&mut self, rest: &str) -> anyhow::Result<()> {
        let pair = rest.split_once('>').and_then(|(from, to)| {
            let (from, to) = (from.trim().parse().ok()?, to.trim().parse().ok()?);
            Some((from, to))
        });
        let mut cuts = self.nodes.cuts().clone();
        cuts.insert(pair.context("\\cut 1>2")?);
        self.nodes.set_cuts(cuts)?;
        sleep(CUT_DETECTION_TIME);
        Ok(())
    }

    fn work(&mut self, rest: &str) -> anyhow::Result<()> {
        match rest {
            "on" if self.workload.is_some() => {}
            "on" => {
                self.runs += 1;
                let ports = (1..=self.nodes.len()).filter_map(|number| self.nodes.port(number));
                let tls = self.nodes.connector();
                self.workload = Some(Workload::start(ports.collect(), tls, self.runs)?);
            }
            "off" => {
                let mut workload = self.workload.take().context("no workload is running")?;
                workload.end();
                print_line(&workload.report())?;
                self.check(&workload)?;
            }
            _ => bail!("\\workload on|off"),
        }
        Ok(())
    }

    /// Checks through every node that no acknowledged write of the workload is lost.
    fn check(&mut self, workload: &Workload) -> anyhow::Result<()> {
        if !self.nodes.are_healthy() {
            return Ok(print_line("not checked: a node is down or a link is cut")?);
        }
        self.nodes.settle()?;
        let replicas = self.nodes.members().min(REPLICAS).to_string();
        for number in 1..=self.nodes.len() {
            if self.nodes.state(number) == "left" {
                continue;
            }
            self.nodes.call(number, &["QUORUM", "R", &replicas])?;
            let checked = workload.check(self.nodes.client(number)?);
            self.nodes.call(number, &["QUORUM", "DEFAULT"])?;
            let (keys, lost) = checked?;
            for lost in &lost {
                print_line(lost)?;
            }
            ensure!(
                lost.is_empty(),
                "lost on node {number}: {} keys",
                lost.len()
            );
            self.check_filled(number)?;
            let keys = keys as u64 + self.filled;
            print_line(&format!(
                "node {number}: {keys} keys, nothing acknowledged is lost"
            ))?;
        }
        Ok(())
    }

    fn status(&mut self) -> anyhow::Result<()> {
        let all = 1..=self.nodes.len();
        let first = all
            .into_iter()
            .find(|number| self.nodes.state(*number) == "runs");
        if let Some(number) = first {
            let mut status = self.nodes.call(number, &["RING", "STATUS"])?;
            super::admin::reword_status(&mut status);
            print_line(&show::table(&status))?;
        }
        for (from, to) in self.nodes.cuts().clone() {
            print_line(&format!("cut: {from}>{to}"))?;
        }
        if let Some(workload) = &self.workload {
            print_line(&format!("workload: {}", workload.report()))?;
        }
        Ok(())
    }

    fn ring(&mut self, key: &str) -> anyhow::Result<()> {
        for number in 1..=self.nodes.len() {
            if self.nodes.state(number) == "runs" {
                let explained = self.nodes.call(number, &["RING", "EXPLAIN", key])?;
                print_line(&format!("node {number}:\n{}", show::table(&explained)))?;
            }
        }
        Ok(())
    }
}
