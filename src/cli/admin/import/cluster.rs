//! The target cluster of an import, and connections to it that reconnect and retry after failures.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};

use super::Report;
use super::batch::{Batch, describe};
use super::deadlines::page;
use super::translate::Abilities;
use crate::cli::admin::capacity::Capacity;
use crate::cli::admin::old_server::Profile;
use crate::cli::admin::progress::note;
use crate::cli::admin::settings::database_count;
use crate::cli::admin::{Access, present};
use crate::cli::client::Client;
use crate::config::StorageConfig;
use crate::env::{Clock, rng};
use crate::node::clients::isolation::OPERATOR_NAME;
use crate::resp::{ErrorCode, Value};
use crate::types::slot_of;

const PAUSE: Duration = Duration::from_millis(200);

/// An import gives up when the cluster has failed for this long.
const OUTAGE_MAX: Duration = Duration::from_mins(2);

/// After this many failures in a row, a link tries the next node.
const FAILURES_PER_NODE: usize = 10;

/// The node's timeout, raised because a batch takes longer than a usual request. `REPLY_TIMEOUT` must be longer.
const REQUEST_TIMEOUT_MS: &str = "20000";
const REPLY_TIMEOUT: Duration = Duration::from_mins(1);

/// A transaction cannot combine local keys with others, so the import writes all keys at their partitions' seats.
const GLOBAL_WRITES: [&str; 3] = ["QUORUM", "WRITES", "GLOBAL"];

/// A key that no command of the import creates.
const PROBE_KEY: &str = "dynamo:import:probe";

/// A node has closed the connection because a command exceeds one of its limits. No retry can succeed.
#[derive(Debug, thiserror::Error)]
#[error("{0} exceeds client.max_bulk_bytes or another limit of a request: {1}")]
struct TooLarge(String, String);

/// The highest R and W of RING STATUS and the policies, if a policy has a lower quorum than the cluster.
fn raised_quorums(status: &Value, policies: &[Value]) -> Option<[u8; 2]> {
    // An explanation follows the number of a capped quorum.
    let quorum = |of: &Value, name: &str| {
        of.field(name)?
            .plain()
            .split(' ')
            .next()?
            .parse::<u8>()
            .ok()
    };
    let (r, w) = (quorum(status, "r")?, quorum(status, "w")?);
    let is_lower = |policy: &Value| {
        quorum(policy, "r").is_some_and(|it| it < r) || quorum(policy, "w").is_some_and(|it| it < w)
    };
    let highest = |name: &str, least: u8| {
        policies
            .iter()
            .filter_map(|it| quorum(it, name))
            .fold(least, u8::max)
    };
    policies
        .iter()
        .any(is_lower)
        .then(|| [highest("r", r), highest("w", w)])
}

/// Whether the user may run MULTI and EXEC. It can leave the connection inside a transaction.
fn may_run_transactions(mut client: Client) -> anyhow::Result<bool> {
    let replies = [client.call(&["MULTI"])?, client.call(&["EXEC"])?];
    Ok(replies
        .iter()
        .all(|it| it.code().is_none_or(ErrorCode::is_transient)))
}

/// The cluster's nodes and seats at the start of the import. A stale seat only costs an extra hop.
pub(super) struct Cluster<'a> {
    access: &'a Access,
    /// The address of node 0, from the command line.
    address: &'a str,
    /// The entries of RING STATUS for nodes 1 and up.
    others: Vec<Value>,
    /// The node that is the seat of each partition.
    seats: Vec<usize>,
    /// The client name of this import's connections.
    name: String,
    /// The R and W to ask for, if a policy has low ones. With those, the import could miss its own writes.
    quorums: Option<[u8; 2]>,
    /// A policy has WRITES LOCAL, and the user may not override it.
    has_local_writes: bool,
    /// The error with which a full cluster has refused a write.
    pub(super) why_full: Option<String>,
    pub(super) id: Option<Value>,
    pub(super) abilities: Abilities,
    pub(super) profile: Profile,
    pub(super) capacity: Capacity,
}

impl<'a> Cluster<'a> {
    /// Queries the cluster's commands, nodes and seats. If the user may not run RING, the import uses only one node.
    pub(super) fn discover(access: &'a Access, address: &'a str) -> anyhow::Result<Self> {
        let mut client = access.connect_first(address)?;
        let Value::Array(commands) = client.ask(&["COMMAND", "LIST"])? else {
            bail!("this server does not support COMMAND LIST");
        };
        let commands: BTreeSet<_> = commands.iter().map(|it| it.plain().into_bytes()).collect();
        // By default the address is that of a local Redis, which `--flush` would empty.
        ensure!(
            commands.contains(b"ring".as_slice()),
            "{address} is not a dynamo node; use --addr to name the cluster to import into"
        );
        let databases = database_count(&mut client)?.into();
        let capacity = Capacity::read(&mut client, access)?;
        let policies = match client.call(&["POLICY", "LIST"])? {
            Value::Map(pairs) => pairs.into_iter().map(|(_, policy)| policy).collect(),
            _ => Vec::new(),
        };
        let is_local = |it: &Value| it.field("writes").is_some_and(|it| it.plain() == "local");
        let has_local_writes =
            client.call(&GLOBAL_WRITES)?.code().is_some() && policies.iter().any(is_local);
        // With XX, the probe creates no key.
        let probed = client.call(&["SET", PROBE_KEY, "", "XX", "PX", "1"])?;
        let status = client.call(&["RING", "STATUS"])?;
        let nodes = present(&status).unwrap_or_default();
        let seat = |row: &Value| {
            let is_seat = |node: &&Value| node.field("name") == row.field("seat");
            nodes.iter().position(is_seat).unwrap_or(0)
        };
        let seats = match client.call(&["RING", "MAP"])? {
            Value::Array(rows) if !rows.is_empty() => rows.iter().map(seat).collect(),
            _ => vec![0],
        };
        let profile = Profile::read(&mut client)?;
        let guards_collections =
            !has_local_writes && nodes.len() != 1 && may_run_transactions(client)?;
        Ok(Self {
            access,
            address,
            others: nodes.into_iter().skip(1).cloned().collect(),
            seats,
            name: format!("import-{:016x}@{OPERATOR_NAME}", rng::random_u64()),
            quorums: raised_quorums(&status, &policies),
            has_local_writes,
            why_full: (probed.code() == Some(ErrorCode::Oom)).then(|| probed.plain()),
            id: status.field("cluster").cloned(),
            profile,
            capacity,
            abilities: Abilities {
                commands,
                databases,
                guards_collections,
            },
        })
    }

    /// Fails unless one transaction can write any keys.
    pub(super) fn ensure_transactions(&self) -> anyhow::Result<()> {
        ensure!(
            !self.has_local_writes,
            "nothing was imported: a policy has WRITES LOCAL, so the user needs +quorum"
        );
        Ok(())
    }

    /// Warns if keys that take this many bytes in Redis, or in one of its files, may not fit.
    pub(super) fn warn_unless_it_holds(&self, bytes: u64) {
        self.capacity
            .warn_unless_it_holds(bytes, StorageConfig::GROWTH_MAX);
    }

    pub(super) fn node_count(&self) -> usize {
        1 + self.others.len()
    }

    pub(super) fn seat_of(&self, key: &[u8]) -> usize {
        let partition = slot_of(key).partition(self.seats.len() as u16);
        let seat = self.seats.get(usize::from(partition.0));
        seat.copied().unwrap_or(0)
    }

    /// Connects to node `wanted`, or else to any other. Returns the node that was reached, and the connection.
    fn connect(&self, wanted: usize) -> anyhow::Result<(usize, Client)> {
        let connect = |node| self.connect_to(node).map(|client| (node, client));
        let mut connected = connect(wanted);
        for node in (0..self.node_count()).filter(|node| *node != wanted) {
            connected = connected.or_else(|error| connect(node).map_err(|_| error));
        }
        connected
    }

    /// Kills an earlier connection to the same node, so that its commands cannot run after those of the new one.
    fn close_earlier(&self, client: &mut Client, id: &str) -> anyhow::Result<()> {
        let began = Clock::System.now();
        // Check the name too: after a restart of the node, the ID can belong to another client.
        while client
            .call(&["CLIENT", "LIST", "ID", id])?
            .plain()
            .contains(&self.name)
        {
            ensure!(
                began.elapsed() < REPLY_TIMEOUT,
                "an earlier connection does not end"
            );
            client.call(&["CLIENT", "KILL", "ID", id])?;
            sleep(PAUSE);
        }
        Ok(())
    }

    fn connect_to(&self, node: usize) -> anyhow::Result<Client> {
        let access = self.access;
        let mut client = match node.checked_sub(1).and_then(|at| self.others.get(at)) {
            Some(node) => access.connect_to(node, &access.address_of(node))?,
            None => access.connect(self.address)?,
        };
        // If the user may not use QUORUM, the defaults apply.
        client.call(&["QUORUM", "TIMEOUT", REQUEST_TIMEOUT_MS])?;
        client.call(&GLOBAL_WRITES)?;
        // Under `READS AVAILABLE`, no transaction would decide.
        client.call(&["QUORUM", "READS", "STRICT"])?;
        if let Some([r, w]) = self.quorums {
            client.call(&["QUORUM", "R", &r.to_string(), "W", &w.to_string()])?;
        }
        client.set_timeouts(REPLY_TIMEOUT)?;
        Ok(client)
    }
}

/// A connection that is opened again after a failure.
pub(super) struct Link<'a> {
    cluster: &'a Cluster<'a>,
    /// The preferred node.
    node: usize,
    client: Option<Client>,
    /// The node and the client ID of the latest connection.
    latest: Option<(usize, String)>,
    /// The start of the current outage, and the number of attempts that have failed in it.
    outage: Option<(Instant, usize)>,
}

impl<'a> Link<'a> {
    pub(super) fn new(cluster: &'a Cluster<'a>, node: usize) -> Self {
        Self {
            cluster,
            node,
            client: None,
            latest: None,
            outage: None,
        }
    }

    fn connect(&mut self) -> anyhow::Result<Client> {
        let (cluster, failures) = (self.cluster, self.outage.map_or(0, |(_, count)| count));
        let wanted = (self.node + failures / FAILURES_PER_NODE) % cluster.node_count();
        let (node, mut client) = cluster.connect(wanted)?;
        if let Some((_, id)) = self.latest.as_ref().filter(|(at, _)| *at == node) {
            cluster.close_earlier(&mut client, id)?;
        }
        client.call(&["CLIENT", "SETNAME", &cluster.name])?;
        self.latest = Some((node, client.call(&["CLIENT", "ID"])?.plain()));
        Ok(client)
    }

    /// Sends a batch, connecting if necessary. Errors of this function and of [`Self::receive`] may be transient, so
    /// the caller passes them to [`Self::back_off`].
    pub(super) fn send(&mut self, batch: &Batch) -> anyhow::Result<()> {
        let client = self.client.take().map_or_else(|| self.connect(), Ok)?;
        let is_closed = |it: &io::Error| {
            matches!(
                it.kind(),
                ErrorKind::BrokenPipe | ErrorKind::ConnectionReset
            )
        };
        match self.client.insert(client).send(batch.bytes()) {
            // The replies may say why.
            Err(error) if error.downcast_ref().is_some_and(is_closed) => Ok(()),
            sent => sent,
        }
    }

    /// Reads the replies to the batch that was sent. Fails if the first error reply is transient.
    pub(super) fn receive(&mut self, batch: &Batch) -> anyhow::Result<Vec<Value>> {
        let client = self.client.as_mut().context("not connected")?;
        // All replies are awaited, so that no command of this attempt runs after the next attempt.
        let replies = (0..batch.len()).map(|index| match client.receive()? {
            Value::Error(text) if text.starts_with("ERR Protocol error") => {
                Err(TooLarge(describe(&batch.command(index)), text).into())
            }
            reply => Ok(reply),
        });
        let replies = replies.collect::<anyhow::Result<Vec<_>>>()?;
        let first_error = replies.iter().find_map(|reply| match reply {
            Value::Error(text) => Some(text),
            _ => None,
        });
        match first_error {
            Some(text) if ErrorCode::of(text.as_str()).is_transient() => Err(anyhow!("{text}")),
            _ => Ok(replies),
        }
    }

    pub(super) fn attempt(&mut self, batch: &Batch) -> anyhow::Result<Vec<Value>> {
        self.send(batch)?;
        self.receive(batch)
    }

    /// Closes the connection and pauses. Fails once the outage has lasted too long.
    pub(super) fn back_off(&mut self, error: anyhow::Error) -> anyhow::Result<()> {
        self.client = None;
        if error.is::<TooLarge>() {
            return Err(error);
        }
        let (since, count) = self.outage.get_or_insert_with(|| {
            note(&format!(
                "retrying, because the cluster has failed: {error:#}"
            ));
            (Clock::System.now(), 0)
        });
        *count += 1;
        if since.elapsed() > OUTAGE_MAX {
            return Err(error.context("the cluster is unavailable; run the import again"));
        }
        sleep(PAUSE);
        Ok(())
    }

    pub(super) fn end_outage(&mut self) {
        self.outage = None;
    }

    /// Retries a batch until it gets no transient error.
    fn repeat(&mut self, batch: &Batch) -> anyhow::Result<Vec<Value>> {
        loop {
            match self.attempt(batch) {
                Ok(replies) => {
                    self.end_outage();
                    return Ok(replies);
                }
                Err(error) => self.back_off(error)?,
            }
        }
    }

    /// Runs an idempotent batch with retries. Fails if the cluster refuses a command.
    pub(super) fn run(&mut self, batch: &Batch) -> anyhow::Result<Vec<Value>> {
        let replies = self.repeat(batch)?;
        batch.ensure_accepted(&replies)?;
        Ok(replies)
    }

    /// [`Self::run`] for one command.
    pub(super) fn ask(&mut self, database: u64, words: &[&[u8]]) -> anyhow::Result<Value> {
        let mut replies = self.run(&Batch::of(database, words))?;
        replies.pop().context("no reply")
    }

    /// Runs an idempotent command in database 0 with retries. Returns its reply, which may be an error.
    pub(super) fn call(&mut self, words: &[&[u8]]) -> anyhow::Result<Value> {
        self.repeat(&Batch::of(0, words))?.pop().context("no reply")
    }

    /// Runs a FUNCTION or SCRIPT command, and adds its outcome to `report`.
    pub(super) fn change_code(
        &mut self,
        words: &[&[u8]],
        report: &mut Report,
    ) -> anyhow::Result<()> {
        match self.repeat(&Batch::of(0, words))?.pop() {
            // "Library not found" is no failure: an earlier attempt at FUNCTION DELETE has taken effect.
            Some(Value::Error(text)) if text != "ERR Library not found" => {
                report.skip(&describe(words), &text);
            }
            // Only FUNCTION LOAD answers with a library's name.
            Some(Value::Bulk(_))
                if words
                    .first()
                    .is_some_and(|it| it.eq_ignore_ascii_case(b"FUNCTION")) =>
            {
                report.libraries += 1;
            }
            _ => {}
        }
        Ok(())
    }

    /// The first database that has keys.
    pub(super) fn used_database(&mut self) -> anyhow::Result<Option<u64>> {
        for database in 0..self.cluster.abilities.databases {
            if self.ask(database, &[b"DBSIZE"])? != Value::Integer(0) {
                return Ok(Some(database));
            }
        }
        Ok(None)
    }

    /// Counts the keys of all databases. DBSIZE would include those that have just expired.
    pub(super) fn count_keys(&mut self) -> anyhow::Result<u64> {
        let mut count = 0;
        self.scan(|_, _, keys| {
            count += keys.len() as u64;
            Ok(())
        })?;
        Ok(count)
    }

    /// Passes all keys to `visit`, a page at a time, with their database.
    pub(super) fn scan(
        &mut self,
        mut visit: impl FnMut(&mut Self, u64, &[Vec<u8>]) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        for database in 0..self.cluster.abilities.databases {
            let mut cursor = b"0".to_vec();
            loop {
                let keys;
                (cursor, keys) = page(self.ask(database, &[b"SCAN", &cursor, b"COUNT", b"1000"])?)?;
                visit(self, database, &keys)?;
                if cursor == b"0" {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Deletes all keys, indexes and libraries.
    pub(super) fn flush(&mut self) -> anyhow::Result<()> {
        self.ask(0, &[b"FLUSHALL"])?;
        self.ask(0, &[b"FUNCTION", b"FLUSH"]).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn low_quorums_are_raised_and_none_is_lowered() {
        let of = |r: i64, w: i64| {
            let field = |name: &str, n: i64| (Value::Bulk(name.into()), Value::Integer(n));
            Value::Map(vec![field("r", r), field("w", w)])
        };
        assert_eq!(raised_quorums(&of(2, 2), &[of(2, 3)]), None);
        assert_eq!(
            raised_quorums(&of(2, 2), &[of(1, 1), of(2, 3)]),
            Some([2, 3])
        );
    }
}
