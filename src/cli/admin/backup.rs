//! `dynamo admin backup`: writes a snapshot of the cluster, or its difference from an earlier backup. If the cluster
//! cannot take a snapshot, `owners` reads the partitions one by one, and the result says so.

mod copied;
mod owners;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};

pub(super) use self::copied::Copied;
use super::archive::{
    BEGINS, Chain, ENDS, FILE_NAME, FINISHED, INCOMPLETE, INSTANT, Keys, SINCE, Writer, is_stream,
};
use super::progress::{Progress, note, size};
use super::{Access, functions, present, users};
use crate::cli::client::Client;
use crate::env::directory::create_durably;
use crate::env::{Clock, rng};
use crate::node::backup::{Collector, Frame, NO_INSTANT, SavedKey};
use crate::resp::{ErrorCode, Value};
use crate::types::WallMs;

/// Copy the cluster's data, as it is at one instant, to a directory on this machine or to standard output.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin backup monday
  dynamo admin backup tuesday --since monday
  dynamo admin backup - | zstd > monday.zst
  dynamo admin backup monday-n1 --node -h n1")]
pub(in crate::cli) struct BackupArgs {
    /// A new or empty directory, or `-` for standard output.
    pub(super) dir: PathBuf,
    /// Copy only the data of the node that receives the command. Also written `--node`.
    #[arg(value_name = "node", value_parser = ["node"], ignore_case = true, hide_possible_values = true)]
    node: Option<String>,
    /// Write only the keys that were changed or deleted after this earlier backup.
    #[arg(long, value_name = "BACKUP", conflicts_with = "node")]
    since: Option<PathBuf>,
}

/// A node failed while its part of the snapshot was being read. A new snapshot can succeed without that node.
#[derive(Debug, thiserror::Error)]
#[error("the snapshot was lost: {0}")]
struct Lost(String);

fn word(answer: &Value, field: &str) -> String {
    answer.field(field).map(Value::plain).unwrap_or_default()
}

/// Backs up the cluster of the node at `address`.
pub(super) fn backup(access: &Access, address: &str, args: &BackupArgs) -> anyhow::Result<Copied> {
    let (directory, shown) = (&args.dir, args.dir.display());
    if is_stream(directory) {
        ensure!(
            !io::stdout().is_terminal(),
            "a backup is binary; redirect standard output to a file or a pipe"
        );
    } else {
        let is_new = fs::read_dir(directory).map_or(true, |mut all| all.next().is_none());
        ensure!(is_new, "{shown} is not empty; nothing was changed");
    }
    let base = args
        .since
        .as_ref()
        .map(|it| Chain::open(it, &[]))
        .transpose()?;
    let mut backup = Backup {
        access,
        address,
        args,
        client: access.connect_first(address)?,
    };
    if is_stream(directory) {
        return backup.write(base.as_ref(), &mut io::stdout().lock());
    }
    let path = directory.join(FILE_NAME);
    let mut attempt = || -> anyhow::Result<Copied> {
        let create = |()| {
            File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)
        };
        let mut file = create_durably(directory)
            .and_then(create)
            .with_context(|| format!("cannot create {shown}"))?;
        // The first error is the one to report.
        let copied = backup
            .write(base.as_ref(), &mut file)
            .inspect_err(|_| drop(fs::remove_file(&path)))?;
        file.sync_all()?;
        File::open(directory)?.sync_all()?;
        Ok(copied)
    };
    match attempt() {
        Err(error) if error.is::<Lost>() => {
            note(&format!("{error}; starting again"));
            attempt()
        }
        done => done,
    }
}

struct Backup<'a> {
    access: &'a Access,
    address: &'a str,
    args: &'a BackupArgs,
    client: Client,
}

impl Backup<'_> {
    fn write(&mut self, base: Option<&Chain>, out: &mut dyn Write) -> anyhow::Result<Copied> {
        let (mut progress, status) = (Progress::start(), self.client.ask(&["RING", "STATUS"])?);
        let (cluster, base_keys) = (word(&status, "cluster"), base.map(Chain::keys).transpose()?);
        ensure!(
            base.is_none_or(|it| it.newest.found.of.first() == Some(&cluster)),
            "the backup given with --since is of another cluster; take a full backup"
        );
        let Value::Array(map) = self.client.ask(&["RING", "MAP"])? else {
            bail!("this server does not support RING MAP");
        };
        let only = self.args.node.is_some().then(|| word(&status, "node"));
        let out = &mut Writer::new(out)?;
        out.about(&[
            BEGINS,
            b"2",
            cluster.as_bytes(),
            only.as_deref().unwrap_or("cluster").as_bytes(),
        ])?;
        let policies = self.client.ask(&["POLICY", "LIST"])?;
        self.definitions(out, &policies)?;
        let mut copied = self.take_snapshot()?;
        // The node may have noticed a cut only while it tried to take the snapshot.
        let cut_off = match only {
            None => cut_off_writers(&self.client.ask(&["RING", "STATUS"])?, &policies)?,
            Some(_) => BTreeSet::new(),
        };
        if let Some(time) = copied.instant {
            let id = format!("{:016x}", rng::random_u64());
            out.about(&[INSTANT, id.as_bytes(), time.0.to_string().as_bytes()])?;
            if let (Some(base), Some(path)) = (base, &self.args.since) {
                let path = if is_stream(path) {
                    path.clone()
                } else {
                    std::path::absolute(path)?
                };
                out.about(&[
                    SINCE,
                    base.newest.found.id.as_bytes(),
                    path.as_os_str().as_encoded_bytes(),
                ])?;
                copied.since = Some(path);
            }
            copied.partitions = map.len() as u64;
            let missed = map.iter().filter(|row| {
                let owners = row
                    .field("owners")
                    .and_then(Value::as_array)
                    .unwrap_or_default();
                owners.iter().any(|it| cut_off.contains(&it.plain()))
            });
            copied.incomplete = missed.map(|row| row.count("partition") as u64).collect();
            let problem = |name| format!("{name} is unreachable, and may have local writes");
            copied.problems = cut_off.iter().map(problem).collect();
            self.read_snapshot(base_keys, out, &mut progress)?;
        } else {
            owners::copy(
                (self.access, self.address),
                (&status, map.as_slice()),
                only.as_deref(),
                cut_off,
                out,
                &mut copied,
            )?;
        }
        finish(out, &copied)?;
        (copied.records, copied.bytes) = (out.records, out.bytes);
        copied.elapsed_ms = progress.elapsed_ms();
        Ok(copied)
    }

    fn take_snapshot(&mut self) -> anyhow::Result<Copied> {
        let mut copied = Copied::default();
        if self.args.node.is_some() {
            "it is of one node".clone_into(&mut copied.why_no_instant);
            return Ok(copied);
        }
        match self.client.call(&["RING", "BACKUP", "SNAPSHOT"])? {
            Value::Error(text) if ErrorCode::of(&text) == ErrorCode::NoPerm => bail!("{text}"),
            Value::Error(text) => {
                let reason = text.strip_prefix(NO_INSTANT);
                copied.is_refused = reason.is_some();
                reason
                    .unwrap_or("a member runs an older release")
                    .clone_into(&mut copied.why_no_instant);
            }
            taken => {
                copied.instant = Some(WallMs(taken.count("time_ms") as u64));
                copied.pause_ms = (taken.count("pause_us") as u64).div_ceil(1_000);
            }
        }
        Ok(copied)
    }

    /// Saves the libraries, policies and users as commands.
    fn definitions(&mut self, out: &mut Writer<'_>, policy_list: &Value) -> anyhow::Result<()> {
        for code in functions::codes(&mut self.client)? {
            out.about(&[&functions::BEGINS[..], &[&code]].concat())?;
        }
        // After the libraries, because POLICY SET checks its merge function.
        policies(out, policy_list)?;
        for user in users::entries(&self.client.ask(&["ACL", "LIST"])?) {
            out.about(&user)?;
        }
        Ok(())
    }

    fn read_snapshot(
        &mut self,
        mut base: Option<Keys<'_>>,
        out: &mut Writer<'_>,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let (mut collector, mut read) = (Collector::default(), 0);
        loop {
            let page = match self.client.call(&["RING", "BACKUP", "PAGE"])? {
                Value::Null => break,
                Value::Error(text) => return Err(Lost(text.replacen("ERR ", "", 1)).into()),
                page => page,
            };
            let Some(Frame::Pieces { pieces }) = page.as_bulk().and_then(Frame::decode) else {
                bail!("the node has sent an invalid page");
            };
            for piece in pieces {
                read += u64::from(piece.is_last);
                if let Some(base) = &mut base {
                    if let Some(key) = collector.add(piece) {
                        write_changes(base, Some(key), out)?;
                    }
                } else {
                    out.piece(piece)?;
                }
            }
            progress.show(|| {
                format!(
                    "backing up: {read} records read, {} written",
                    size(out.bytes)
                )
            });
        }
        base.map_or(Ok(()), |mut base| write_changes(&mut base, None, out))
    }
}

/// The unreachable members that can acknowledge writes without a reachable one. That takes W of them, or a whole zone
/// if a policy has local writes.
fn cut_off_writers(status: &Value, policies: &Value) -> anyhow::Result<BTreeSet<String>> {
    let nodes = present(status)?.into_iter();
    let (mut down, up): (Vec<_>, Vec<_>) =
        nodes.partition(|it| word(it, "status").contains("unreachable"));
    if down.len() < quorum(status, "w") {
        let has_local = matches!(policies, Value::Map(all) if all.iter().any(|it| word(&it.1, "writes") == "local"));
        down.retain(|node| has_local && up.iter().all(|it| it.field("zone") != node.field("zone")));
    }
    Ok(down.into_iter().map(|it| word(it, "name")).collect())
}

/// N, R or W in the reply to RING STATUS.
fn quorum(status: &Value, name: &str) -> usize {
    let text = word(status, name);
    let first = text.split(' ').next().and_then(|text| text.parse().ok());
    first.unwrap_or(1)
}

/// Writes the deletes of the base's keys before `next`, and then `next` if it has changed. `None` stands for the end.
fn write_changes(
    base: &mut Keys<'_>,
    next: Option<SavedKey>,
    out: &mut Writer<'_>,
) -> anyhow::Result<()> {
    let mut write = |key: Option<SavedKey>| {
        key.into_iter()
            .flat_map(SavedKey::into_pieces)
            .try_for_each(|it| out.piece(it))
    };
    let position = next.as_ref().map(|key| &key.position);
    while let Some(gone) = base.next_if(|at| position.is_none_or(|next| at < next))? {
        write(gone.change_to(None)?)?;
    }
    let old = base.next_if(|at| Some(at) == position)?;
    match old {
        Some(old) => write(old.change_to(next)?),
        None => write(next),
    }
}

fn finish(out: &mut Writer<'_>, copied: &Copied) -> anyhow::Result<()> {
    out.about(&[FINISHED, Clock::System.wall().0.to_string().as_bytes()])?;
    let incomplete: Vec<String> = copied.incomplete.iter().map(u64::to_string).collect();
    let (records, incomplete) = (out.records.to_string(), incomplete.join(" "));
    let mut words = vec![ENDS, records.as_bytes()];
    if copied.is_incomplete() {
        words.extend([INCOMPLETE, incomplete.as_bytes()]);
        words.extend(copied.unread_hints.iter().map(String::as_bytes));
    }
    out.about(&words)
}

/// Saves the conflict policies as POLICY SET commands.
fn policies(out: &mut Writer<'_>, list: &Value) -> anyhow::Result<()> {
    let Value::Map(policies) = list else {
        return Ok(());
    };
    for (prefix, policy) in policies {
        let (Value::Bulk(prefix), Value::Map(fields)) = (prefix, policy) else {
            continue;
        };
        // `conflict` comes first and `function` next. POLICY SET takes both without their names.
        let options = fields.iter().filter(|(name, _)| name.plain() != "state");
        let words = options.flat_map(|(name, value)| {
            let name = Some(name.plain()).filter(|it| it != "conflict" && it != "function");
            name.into_iter().chain([value.plain()])
        });
        let rest: Vec<String> = words.collect();
        let before = [&b"POLICY"[..], b"SET", prefix].into_iter();
        let all = before.chain(rest.iter().map(String::as_bytes));
        out.about(&all.collect::<Vec<_>>())?;
    }
    Ok(())
}
