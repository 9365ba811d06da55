//! A client's command, script or EXEC that runs as a transaction across partitions.
//!
//! The worker's executor runs the commands that touch keys. The connection runs the rest of an EXEC itself once that
//! has committed, so a message never comes before the writes, and a restart repeats no side effect.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use crate::commands::context::Nothing;
use crate::commands::{
    Command, Executed, Job, KeySpec, Semantics, is_script, preload_script, report_calls, resolve,
    show,
};
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::Question;
use crate::resp::{OwnedArgv, Protocol};
use crate::server::connection::Connection;
use crate::server::connection::await_quorum::request_of;
use crate::server::transaction::execute;
use crate::session::Watched;
use crate::worker::transactions::Finish;

/// The connection's node is stopping.
const STOPPING: &str = "NOQUORUM W=1 not met (acked 0); the write may still become visible";

/// What runs a command of an EXEC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Executor,
    /// The connection, after the commit.
    Connection,
    /// SELECT concerns both.
    Both,
    /// FLUSHDB and FLUSHALL take no locks. The commands before and after one are separate transactions.
    Flush,
}

fn role(command: &Command) -> Role {
    match command.spec.keys {
        KeySpec::All if command.write && command.spec.name != "swapdb" => Role::Flush,
        _ if command.spec.semantics == Semantics::Coverage || is_script(command) => Role::Executor,
        KeySpec::None if command.spec.name == "select" => Role::Both,
        KeySpec::None | KeySpec::All => Role::Connection,
        _ if command.container == Some("ring") => Role::Connection,
        _ => Role::Executor,
    }
}

impl Connection {
    /// One command or script.
    pub(super) async fn transact(&mut self, words: &[Box<[u8]>]) -> Vec<u8> {
        let command = OwnedArgv::from_words(words.iter().map(|word| &**word));
        match self.run_job(vec![command], Vec::new()).await {
            Ok(executed) => match executed.and_then(|mut all| all.pop()) {
                Some(executed) => self.conclude(executed).await,
                None => Vec::new(),
            },
            Err(error) => self.refusal(&error),
        }
    }

    /// EXEC.
    pub(super) async fn exec_transaction(&mut self) -> Vec<u8> {
        let commands = self.session.queue.take().unwrap_or_default().commands;
        let mut watched = std::mem::take(&mut self.session.watched);
        let roles = commands
            .into_iter()
            .filter_map(|words| Some((role(resolve(words.argv())?), words)));
        let commands: Vec<(Role, OwnedArgv)> = roles.collect();
        let mut out = self.reply(|reply| reply.array(commands.len()));
        let mut has_run = false;
        for part in commands.split_inclusive(|(role, _)| *role == Role::Flush) {
            part.iter()
                .for_each(|(_, words)| preload_script(&self.worker.node, words.argv()));
            let buffered = part
                .iter()
                .filter(|(role, _)| matches!(role, Role::Executor | Role::Both));
            let buffered = buffered.map(|(_, words)| words.clone()).collect();
            match self.run_job(buffered, std::mem::take(&mut watched)).await {
                Ok(Some(executed)) => self.conclude_all(part, executed, &mut out).await,
                Ok(None) => return self.reply(|reply| Nothing::NullArray.write(reply)),
                Err(error) if has_run => part.iter().for_each(|_| out.extend(self.refusal(&error))),
                Err(error) if error.starts_with("OOM") || error.starts_with("MISCONF") => {
                    return self.refusal(&format!(
                        "EXECABORT Transaction discarded because of: {error}"
                    ));
                }
                Err(error) => return self.refusal(&error),
            }
            has_run = true;
        }
        out
    }

    async fn conclude_all(
        &mut self,
        commands: &[(Role, OwnedArgv)],
        executed: Vec<Executed>,
        out: &mut Vec<u8>,
    ) {
        let mut executed = executed.into_iter();
        for (role, words) in commands {
            if let Some(command) = resolve(words.argv()) {
                show(&self.worker.node, &self.session, command, words.argv());
            }
            let buffered = matches!(role, Role::Executor | Role::Both).then(|| executed.next());
            if let (Role::Executor, Some(executed)) = (role, buffered.flatten()) {
                out.extend(self.conclude(executed).await);
                continue;
            }
            let in_exec = std::mem::replace(&mut self.session.in_exec, true);
            out.extend(self.aside(vec![request_of(words.argv().iter())]).await);
            self.session.in_exec = in_exec;
        }
    }

    /// Runs commands as one transaction. `None`: a watched key has changed. The error is the client's.
    async fn run_job(
        &mut self,
        commands: Vec<OwnedArgv>,
        watched: Vec<Watched>,
    ) -> Result<Option<Vec<Executed>>, String> {
        if commands.is_empty() && watched.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let worker = Rc::clone(&self.worker);
        let mut job = Job {
            commands,
            watched,
            database: self.session.database,
            protocol: self.session.protocol,
            handle: Arc::clone(&self.session.handle),
            answers: Arc::new(BTreeMap::new()),
        };
        // Each query makes the job start again. A script that never asks the same twice would go on for ever.
        let deadline = worker.node.clock.now() + 30 * self.patience();
        loop {
            let finish;
            (job, finish) = execute(&worker, job, self.session.quorum)
                .await
                .ok_or(STOPPING)?;
            let (database, words) = match finish {
                Finish::Committed(executed) => return Ok(executed),
                Finish::Failed(error) => return Err(error),
                Finish::Asks(_) if worker.node.clock.now() > deadline => {
                    return Err(crate::replication::TOO_LATE.to_owned());
                }
                Finish::Asks(query) => query,
            };
            let session = &mut self.session;
            let before = (session.database, session.protocol, session.again);
            (session.database, session.protocol, session.again) = (database, Protocol::Resp2, true);
            let reply = self
                .aside(vec![request_of(words.iter().map(|word| &**word))])
                .await;
            (
                self.session.database,
                self.session.protocol,
                self.session.again,
            ) = before;
            Arc::make_mut(&mut job.answers).insert((database, words), reply);
        }
    }

    /// Reports a command that has committed, and publishes its messages. Returns its reply.
    async fn conclude(&mut self, executed: Executed) -> Vec<u8> {
        let worker = Rc::clone(&self.worker);
        report_calls(
            (&worker.node, &worker.stats),
            &mut self.session,
            &executed.calls,
        );
        if executed.published.is_empty() {
            return executed.reply;
        }
        let mut others = worker.plane.borrow().whom_to_tell();
        others.retain(|to| *to != NodeIndex::ME);
        let mut questions = Vec::new();
        for message in executed.published.iter().map(OwnedArgv::argv) {
            worker.node.pubsub.deliver(message);
            questions.extend(others.iter().map(|to| Question {
                to: *to,
                inner: false,
                words: message.iter().map(Box::from).collect(),
            }));
        }
        self.ask(&questions).await;
        executed.reply
    }

    fn refusal(&self, error: &str) -> Vec<u8> {
        self.worker.node.stats.error(error);
        self.reply(|reply| reply.error(error))
    }
}
