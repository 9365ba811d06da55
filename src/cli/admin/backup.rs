//! `dynamo admin backup`: writes a snapshot of the cluster, or its difference from an earlier backup. If the cluster
//! cannot take a snapshot, `owners` reads the partitions one by one, and the result says so.

mod changes;
mod copied;
mod owners;
mod scheduled;

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use self::changes::Changes;
pub(super) use self::copied::Copied;
use self::scheduled::Run;
use super::archive::{
    BEGINS, Base, Chain, ENDS, FILE_NAME, FINISHED, FLOORS, INCOMPLETE, INDEX_SUFFIX, INSTANT,
    Recipients, SETTINGS, SINCE, Writer,
};
use super::location::{Location, Output, after_scheme};
use super::progress::{Progress, note, size};
use super::series::{self, Retention};
use super::{
    Access, COMMAND_TIMEOUT, cleanup, functions, indexes, present, settings, status, users,
};
use crate::cli::client::Client;
use crate::commands::CommandError;
use crate::env::{Clock, rng};
use crate::node::backup::{CATCH_UP_TIMEOUT, Frame, NO_INSTANT};
use crate::resp::{ErrorCode, Value};
use crate::types::WallMs;

/// Copy the cluster's data, as it is at one instant, to a directory on this machine, to S3 or to standard output.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin backup monday
  dynamo admin backup tuesday --since monday
  dynamo admin backup s3://my-bucket/shop --keep 14 --incremental
  dynamo admin backup monday --encrypt-to backup.pub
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
    /// Add a backup to the series in DIR, named by its time. Then check it, and delete the older ones. `14d` keeps 14
    /// days. A plain number counts days with --incremental, and otherwise full backups.
    #[arg(long, value_name = "COUNT", conflicts_with = "since")]
    #[arg(value_parser = Retention::parse)]
    keep: Option<Retention>,
    /// Write only the changes since the last backup of the series, unless this is the first of the day in UTC.
    #[arg(long, requires = "keep")]
    incremental: bool,
    /// This job runs on several machines at the same time. Wait for the others, and do nothing if one of them has taken
    /// a backup since this job began.
    #[arg(long, requires = "keep")]
    shared: bool,
    /// The doctor warns if the series gets no complete backup for this long, such as `3h` or `2d`. By default, that
    /// follows from the intervals between its last backups.
    #[arg(long, value_name = "DURATION", requires = "keep", value_parser = series::parse_duration_ms)]
    warn_after: Option<u64>,
    /// Encrypt the backup to this public key of age (`age1...`), or to each key in this file. May be repeated. A
    /// restore needs one of the private keys, which `age-keygen` makes.
    #[arg(long, value_name = "KEY|FILE")]
    encrypt_to: Vec<String>,
}

/// The start of the message when RING LASTBACKUP fails.
const UNRECORDED: &str = "the cluster has not recorded this backup";

/// A failure that a second attempt can avoid.
#[derive(Debug, thiserror::Error)]
enum Restart {
    /// A node failed while its part of the snapshot was being read. A new snapshot can succeed without that node.
    #[error("the snapshot was lost: {0}")]
    Lost(String),
    #[error("the backup exceeds {}, so its upload needs larger parts", size(*.0))]
    Outgrown(u64),
}

impl Restart {
    fn from_reply(error: &str) -> Self {
        Self::Lost(error.replacen("ERR ", "", 1))
    }
}

fn word(answer: &Value, field: &str) -> String {
    answer.field(field).map_or_default(Value::plain)
}

/// Sends a request that waits for a catch-up.
pub(super) fn call_with_catch_up(client: &mut Client, request: &[&[u8]]) -> anyhow::Result<Value> {
    client.set_read_timeout(CATCH_UP_TIMEOUT + COMMAND_TIMEOUT)?;
    let reply = client.call(request)?;
    client.set_read_timeout(COMMAND_TIMEOUT)?;
    Ok(reply)
}

/// Backs up the cluster of the node at `address`.
pub(super) fn backup(access: &Access, address: &str, args: &BackupArgs) -> anyhow::Result<Copied> {
    let recipients = Recipients::parse(&args.encrypt_to)?;
    let recipients = recipients.as_ref();
    cleanup::run_on_signal()?;
    if let Some(keep) = args.keep {
        let retention = match keep {
            Retention::Backups(count) if args.incremental => Retention::Days(count),
            keep => keep,
        };
        let run = Run {
            access,
            address,
            args,
            recipients,
            retention,
        };
        return run.add_backup();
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
    let base = args.since.as_deref().map(|it| open_base(it, recipients));
    let base = base.transpose()?;
    let mut backup = Backup::connect(access, address, args, recipients)?;
    super::cluster_time::adopt(&mut backup.client)?;
    let copied = if location.is_stream() {
        let begun = backup.begin(base.as_ref())?;
        backup.write(begun, &location, &mut io::stdout().lock(), None)?
    } else {
        backup.store(base.as_ref(), |_| ((), location.clone()))?.1
    };
    if let Some(time) = copied.instant.filter(|_| !copied.is_incomplete()) {
        backup.record(time, None);
    }
    Ok(copied)
}

/// Opens the base of `--since`. No receipt says that it is intact, so its local files are verified. One without an
/// index is verified when its keys are read.
fn open_base(path: &Path, recipients: Option<&Recipients>) -> anyhow::Result<Chain> {
    let chain = Chain::open_as_base(&Location::parse(path)?)?;
    chain.ensure_encrypted_to(recipients)?;
    for archive in chain.all().filter(|it| it.found.is_indexed) {
        if archive.location.local().is_some() {
            archive.verify()?;
        }
    }
    Ok(chain)
}

struct Backup<'a> {
    access: &'a Access,
    address: &'a str,
    args: &'a BackupArgs,
    recipients: Option<&'a Recipients>,
    client: Client,
    /// The size that an upload must allow for.
    expected_bytes: u64,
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
    base: Option<Base<'a>>,
    copied: Copied,
}

pub(super) fn owned(words: &[&[u8]]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.to_vec()).collect()
}

impl<'a> Backup<'a> {
    fn connect(
        access: &'a Access,
        address: &'a str,
        args: &'a BackupArgs,
        recipients: Option<&'a Recipients>,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            access,
            address,
            args,
            recipients,
            client: access.connect_first(address)?,
            expected_bytes: 0,
        })
    }

    /// Tells the cluster of a complete backup, and for a series, when the next one is due. The backup is good even if
    /// this fails.
    fn record(&mut self, time: WallMs, due: Option<WallMs>) {
        let mut words = vec![
            "RING".to_owned(),
            "LASTBACKUP".to_owned(),
            time.0.to_string(),
        ];
        words.extend(
            due.into_iter()
                .flat_map(|it| ["DUE".to_owned(), it.0.to_string()]),
        );
        match self.client.ask(&words) {
            // An older release has no such command.
            Err(error) if !error.to_string().contains("unknown subcommand") => {
                note(&format!("{UNRECORDED}: {error:#}"));
            }
            _ => {}
        }
    }

    /// The size of the files of all nodes, or 0 if that is unknown. Compression and replicas about cancel out.
    fn stored_bytes(&self) -> u64 {
        let client = self.access.connect(self.address);
        let status = client.and_then(|mut it| status::ask(&mut it));
        let nodes = status.iter().flat_map(present).flatten();
        nodes.map(|it| it.count("disk_bytes") as u64).sum()
    }

    /// Writes a backup into the directory that `choose` returns for its snapshot.
    fn store<N>(
        &mut self,
        base: Option<&Chain>,
        choose: impl Fn(&Copied) -> (N, Location),
    ) -> anyhow::Result<(N, Copied)> {
        if self.args.dir.to_str().and_then(after_scheme).is_some() {
            self.expected_bytes = self.expected_bytes.max(2 * self.stored_bytes());
        }
        let mut attempt = || -> anyhow::Result<(N, Copied)> {
            let begun = self.begin(base)?;
            let (name, directory) = choose(&begun.copied);
            let create = |file: &Location, bytes| {
                Output::create(file, bytes).with_context(|| format!("cannot create {directory}"))
            };
            let file = directory.join(FILE_NAME);
            let mut output = create(&file, self.expected_bytes)?;
            let index = (self.recipients).map(|_| create(&file.with_suffix(INDEX_SUFFIX), 0));
            let mut index = index.transpose()?;
            let index_file = index.as_mut().map(Output::writer);
            let copied = self.write(begun, &directory, output.writer(), index_file);
            if let Some(bytes) = output.outgrown_bytes() {
                self.expected_bytes = 8 * bytes;
                bail!(Restart::Outgrown(bytes));
            }
            let copied = copied?;
            // The backup's own file claims the name, and can be restored without the other.
            let finished = (output.finish()).and_then(|()| index.map_or(Ok(()), Output::finish));
            finished.with_context(|| format!("cannot write {directory}"))?;
            Ok((name, copied))
        };
        match attempt() {
            Err(error) if error.is::<Restart>() => {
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
        let keys = base.map(Base::open).transpose()?;
        let Value::Array(map) = self.client.ask(&["RING", "MAP"])? else {
            bail!("this server does not support RING MAP");
        };
        let only = self.args.node.is_some().then(|| word(&status, "node"));
        let source = only.as_deref().unwrap_or("cluster").as_bytes();
        let mut rest = vec![owned(&[BEGINS, b"3", cluster.as_bytes(), source])];
        let policies = self.client.ask(&["POLICY", "LIST"])?;
        rest.extend(self.definitions(&policies)?);
        // A reader of the header stops at the version, so the ID and the base precede it.
        let mut header = Vec::new();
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
            match self.client.call(&["RING", "BACKUP", "FLOORS"])? {
                Value::Bulk(floors) => rest.push(owned(&[FLOORS, &floors])),
                // The previous release has no floors, and expects the number of a partition.
                Value::Error(text) if text == CommandError::NotInteger.to_string() => {}
                other => bail!(Restart::from_reply(&other.plain())),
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
        header.append(&mut rest);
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
        index_file: Option<&mut dyn Write>,
    ) -> anyhow::Result<Copied> {
        let mut nowhere = io::sink();
        let mut out = match (self.recipients, index_file) {
            (None, _) => Writer::new(out)?,
            (Some(keys), Some(index_file)) => Writer::encrypted(out, index_file, keys)?,
            (Some(keys), None) => Writer::encrypted(out, &mut nowhere, keys)?,
        };
        let mut copied = std::mem::take(&mut begun.copied);
        for words in &begun.header {
            out.about(&words.iter().map(Vec::as_slice).collect::<Vec<_>>())?;
        }
        if copied.instant.is_some() {
            self.read_snapshot(begun.base, &mut out, &mut begun.progress)?;
        } else {
            owners::copy(self.access, self.address, &begun, &mut out, &mut copied)?;
        }
        (copied.records, copied.is_encrypted) = (out.records, out.is_encrypted());
        copied.bytes = finish(out, &copied)?;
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
        match call_with_catch_up(&mut self.client, &[b"RING", b"BACKUP", b"SNAPSHOT"])? {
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

    /// The libraries, policies, indexes and users as commands, and the settings.
    fn definitions(&mut self, policy_list: &Value) -> anyhow::Result<Vec<Vec<Vec<u8>>>> {
        let mut commands = Vec::new();
        for code in functions::codes(&mut self.client)? {
            commands.push(owned(&[&functions::BEGINS[..], &[&code]].concat()));
        }
        // After the libraries, because POLICY SET checks its merge function.
        commands.extend(policies(policy_list));
        commands.extend(indexes::entries_for_backup(&mut self.client)?);
        for user in users::entries(&self.client.ask(&["ACL", "LIST"])?) {
            commands.push(owned(&user));
        }
        match settings::read(&mut self.client) {
            Ok(values) => {
                let words = values.into_iter().flat_map(|(name, value)| [name, value]);
                let words = words.map(String::into_bytes);
                commands.push([SETTINGS.to_vec()].into_iter().chain(words).collect());
            }
            Err(error) => note(&format!("the backup has no settings: {error:#}")),
        }
        Ok(commands)
    }

    fn read_snapshot(
        &mut self,
        base: Option<Base<'_>>,
        out: &mut Writer<'_>,
        progress: &mut Progress,
    ) -> anyhow::Result<()> {
        let (mut changes, mut read) = (Changes::new(base), 0);
        loop {
            let page = match self.client.call(&["RING", "BACKUP", "PAGE"])? {
                Value::Null => break,
                Value::Error(text) => bail!(Restart::from_reply(&text)),
                page => page,
            };
            let Some(Frame::Pieces { pieces }) = page.as_bulk().and_then(Frame::decode) else {
                bail!("the node has sent an invalid page");
            };
            for piece in pieces {
                read += u64::from(piece.is_last);
                changes.add(piece, out)?;
            }
            progress.show(|| {
                format!(
                    "backing up: {read} records read, {} written",
                    size(out.bytes)
                )
            });
        }
        changes.finish(out)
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

/// Returns the size of the file.
fn finish(mut out: Writer<'_>, copied: &Copied) -> anyhow::Result<u64> {
    out.about(&[FINISHED, Clock::System.wall().0.to_string().as_bytes()])?;
    let incomplete: Vec<String> = copied.incomplete.iter().map(u64::to_string).collect();
    let (records, incomplete) = (out.records.to_string(), incomplete.join(" "));
    let mut words = vec![ENDS, records.as_bytes()];
    if copied.is_incomplete() {
        words.extend([INCOMPLETE, incomplete.as_bytes()]);
        words.extend(copied.unread_hints.iter().map(String::as_bytes));
    }
    out.end(&words)
}

/// The conflict policies as POLICY SET commands.
pub(super) fn policies(list: &Value) -> Vec<Vec<Vec<u8>>> {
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
