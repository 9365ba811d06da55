//! `dynamo admin backup`: writes a snapshot of the cluster, or its difference from an earlier backup. If the cluster
//! cannot take a snapshot, `owners` reads the partitions one by one, and the result says so.

mod copied;
mod owners;
mod scheduled;

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _, Write};
use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};

pub(super) use self::copied::Copied;
use super::archive::{
    BEGINS, Chain, ENDS, FILE_NAME, FINISHED, INCOMPLETE, INSTANT, Keys, SINCE, Writer,
};
use super::location::{Location, Output};
use super::progress::{Progress, note, size};
use super::series::Retention;
use super::{Access, functions, present, users};
use crate::cli::client::Client;
use crate::env::{Clock, rng};
use crate::node::backup::{Collector, Frame, NO_INSTANT, SavedKey};
use crate::resp::{ErrorCode, Value};
use crate::types::WallMs;

/// Copy the cluster's data, as it is at one instant, to a directory on this machine, to S3 or to standard output.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin backup monday
  dynamo admin backup tuesday --since monday
  dynamo admin backup s3://my-bucket/shop --keep 14 --incremental
  dynamo admin backup - | zstd > monday.zst
  dynamo admin backup monday-n1 --node -h n1")]
pub(in crate::cli) struct BackupArgs {
    /// A new or empty directory, `s3://BUCKET/PATH`, or `-` for standard output.
    pub(super) dir: PathBuf,
    /// Copy only the data of the node that receives the command. Also written `--node`.
    #[arg(value_name = "node", value_parser = ["node"], ignore_case = true, hide_possible_values = true)]
    node: Option<String>,
    /// Write only the keys that were changed or deleted after this earlier backup.
    #[arg(long, value_name = "BACKUP", conflicts_with = "node")]
    since: Option<PathBuf>,
    /// Add a backup to the series in DIR, named by its time. Then check it, and keep only the newest COUNT full backups
    /// with their increments.
    #[arg(long, value_name = "COUNT", conflicts_with = "since")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Write only the changes since the last backup of the series, unless this is the first of the day in UTC. COUNT
    /// is then a number of days.
    #[arg(long, requires = "keep")]
    incremental: bool,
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
    match args.keep.map(|count| count as usize) {
        Some(days) if args.incremental => {
            return scheduled::add(access, address, args, Retention::Days(days));
        }
        Some(count) => return scheduled::add(access, address, args, Retention::Backups(count)),
        None => {}
    }
    let location = Location::parse(&args.dir)?;
    if location.is_stream() {
        ensure!(
            !io::stdout().is_terminal(),
            "a backup is binary; redirect standard output to a file or a pipe"
        );
    } else {
        let files = location.children();
        let files = files.with_context(|| format!("cannot create {location}"))?;
        ensure!(
            files.is_empty(),
            "{location} is not empty; nothing was changed"
        );
    }
    let open = |base: &PathBuf| Chain::open_as_base(&Location::parse(base)?);
    let base = args.since.as_ref().map(open).transpose()?;
    let mut backup = Backup::connect(access, address, args)?;
    if location.is_stream() {
        let begun = backup.begin(base.as_ref())?;
        return backup.write(begun, &location, &mut io::stdout().lock());
    }
    let ((), copied) = backup.store(base.as_ref(), |_| ((), location.clone()))?;
    Ok(copied)
}

struct Backup<'a> {
    access: &'a Access,
    address: &'a str,
    args: &'a BackupArgs,
    client: Client,
}

/// A backup whose snapshot is taken or refused. Nothing is written yet, because a series names a backup by its time.
struct Begun<'a> {
    progress: Progress,
    status: Value,
    map: Vec<Value>,
    /// The words of the frames before the keys.
    header: Vec<Vec<Vec<u8>>>,
    /// The node, if the backup is of one node.
    only: Option<String>,
    cut_off: BTreeSet<String>,
    base: Option<Keys<'a>>,
    copied: Copied,
}

fn owned(words: &[&[u8]]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.to_vec()).collect()
}

impl<'a> Backup<'a> {
    fn connect(access: &'a Access, address: &'a str, args: &'a BackupArgs) -> anyhow::Result<Self> {
        Ok(Self {
            access,
            address,
            args,
            client: access.connect_first(address)?,
        })
    }

    /// Writes a backup into the directory that `choose` returns for its snapshot.
    fn store<N>(
        &mut self,
        base: Option<&Chain>,
        choose: impl Fn(&Copied) -> (N, Location),
    ) -> anyhow::Result<(N, Copied)> {
        let mut attempt = || -> anyhow::Result<(N, Copied)> {
            let begun = self.begin(base)?;
            let (name, directory) = choose(&begun.copied);
            let output = Output::create(&directory.join(FILE_NAME));
            let mut output = output.with_context(|| format!("cannot create {directory}"))?;
            let copied = self.write(begun, &directory, output.writer())?;
            let finished = output.finish();
            finished.with_context(|| format!("cannot write {directory}"))?;
            Ok((name, copied))
        };
        match attempt() {
            Err(error) if error.is::<Lost>() => {
                note(&format!("{error}; starting again"));
                attempt()
            }
            done => done,
        }
    }

    fn begin<'b>(&mut self, base: Option<&'b Chain>) -> anyhow::Result<Begun<'b>> {
        let (progress, status) = (Progress::start(), self.client.ask(&["RING", "STATUS"])?);
        let cluster = word(&status, "cluster");
        ensure!(
            base.is_none_or(|it| it.is_of(&cluster)),
            "the backup given with --since is of another cluster; take a full backup"
        );
        let keys = base.map(Chain::keys).transpose()?;
        let Value::Array(map) = self.client.ask(&["RING", "MAP"])? else {
            bail!("this server does not support RING MAP");
        };
        let only = self.args.node.is_some().then(|| word(&status, "node"));
        let source = only.as_deref().unwrap_or("cluster").as_bytes();
        let mut header = vec![owned(&[BEGINS, b"2", cluster.as_bytes(), source])];
        let policies = self.client.ask(&["POLICY", "LIST"])?;
        header.extend(self.definitions(&policies)?);
        let mut copied = self.take_snapshot()?;
        // The node may have noticed a cut only while it tried to take the snapshot.
        let cut_off = match only {
            None => cut_off_writers(&self.client.ask(&["RING", "STATUS"])?, &policies)?,
            Some(_) => BTreeSet::new(),
        };
        if let Some(time) = copied.instant {
            let (id, time) = (format!("{:016x}", rng::random_u64()), time.0.to_string());
            header.push(owned(&[INSTANT, id.as_bytes(), time.as_bytes()]));
            if let Some(Chain { newest, .. }) = base {
                let path = newest.location.absolute()?;
                let bytes = path.as_os_str().as_encoded_bytes();
                header.push(owned(&[SINCE, newest.found.id.as_bytes(), bytes]));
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
        }
        Ok(Begun {
            progress,
            status,
            map,
            header,
            only,
            cut_off,
            base: keys,
            copied,
        })
    }

    fn write(
        &mut self,
        mut begun: Begun<'_>,
        directory: &Location,
        out: &mut dyn Write,
    ) -> anyhow::Result<Copied> {
        let (out, mut copied) = (&mut Writer::new(out)?, begun.copied);
        for words in &begun.header {
            out.about(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        }
        if copied.instant.is_some() {
            self.read_snapshot(begun.base, out, &mut begun.progress)?;
        } else {
            owners::copy(
                (self.access, self.address),
                (&begun.status, begun.map.as_slice()),
                begun.only.as_deref(),
                begun.cut_off,
                out,
                &mut copied,
            )?;
        }
        finish(out, &copied)?;
        (copied.records, copied.bytes) = (out.records, out.bytes);
        copied.directory = directory.to_string();
        copied.elapsed_ms = begun.progress.elapsed_ms();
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

    /// The libraries, policies and users as commands.
    fn definitions(&mut self, policy_list: &Value) -> anyhow::Result<Vec<Vec<Vec<u8>>>> {
        let mut commands = Vec::new();
        for code in functions::codes(&mut self.client)? {
            commands.push(owned(&[&functions::BEGINS[..], &[&code]].concat()));
        }
        // After the libraries, because POLICY SET checks its merge function.
        commands.extend(policies(policy_list));
        for user in users::entries(&self.client.ask(&["ACL", "LIST"])?) {
            commands.push(owned(&user));
        }
        Ok(commands)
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

/// The conflict policies as POLICY SET commands.
fn policies(list: &Value) -> Vec<Vec<Vec<u8>>> {
    let mut commands = Vec::new();
    let Value::Map(policies) = list else {
        return commands;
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
        commands.push(all.map(<[u8]>::to_vec).collect());
    }
    commands
}
