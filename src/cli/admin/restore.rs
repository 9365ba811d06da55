//! `dynamo admin restore`: verifies the entire backup, then sends its keys to a cluster of any size.

mod outcome;
mod sender;
mod space;

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};

use self::outcome::Outcome;
use self::sender::Sender;
use super::archive::Chain;
use super::copies::{self, Copies};
use super::location::Location;
use super::progress::{Progress, note, size};
use super::series::{self, Series};
use super::{Access, functions, users};
use crate::cli::client::Client;
use crate::glob;
use crate::node::backup::{Position, SavedKey};
use crate::resp::Value;
use crate::store::log::SavedRef;
use crate::types::{MAX_BULK_BYTES, Printable, WallMs};

/// Restore a backup into a running cluster.
///
/// By default the backup is merged, so later writes and deletes prevail. To undo them, add --replace or --if-missing.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin restore monday
  dynamo admin restore monday --replace --match 'cart:*' --dry-run
  dynamo admin restore s3://my-bucket/shop --at '2026-05-04 13:30 UTC' --replace
  zstdcat monday.zst | dynamo admin restore -")]
pub(in crate::cli) struct RestoreArgs {
    /// The directory, file or `s3://` URL of the backup, or `-` for standard input.
    dir: PathBuf,
    /// Write only the keys that do not exist, even if they were deleted after the backup. Also written `--if-missing`
    /// or `--anew`.
    #[arg(value_name = "if-missing", value_parser = ["if-missing", "anew"])]
    #[arg(ignore_case = true, hide_possible_values = true)]
    anew: Option<String>,
    /// DIR is a series that `backup --keep` has written. Restore its last complete backup from TIME or before. TIME is
    /// a date and time with a zone, an age such as `20m ago`, or `newest`.
    #[arg(long, value_name = "TIME", value_parser = series::parse_time)]
    at: Option<WallMs>,
    /// Give each key of the backup its value from the backup, whatever was written since.
    #[arg(long, conflicts_with = "anew")]
    replace: bool,
    /// Restore only the keys that match this glob pattern, and no users, policies or libraries. May be repeated.
    #[arg(long = "match", value_name = "PATTERN", allow_hyphen_values = true)]
    patterns: Vec<String>,
    /// Report what would be restored, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Restore even if the keys seem to exceed a node's memory or disk limit.
    #[arg(long)]
    no_space_check: bool,
    /// A base of an incremental backup, if it has moved. May be repeated.
    #[arg(long, value_name = "BACKUP")]
    base: Vec<PathBuf>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Mode {
    #[default]
    Merge,
    Anew,
    Replace,
}

impl RestoreArgs {
    fn mode(&self) -> Mode {
        match (self.replace, &self.anew) {
            (true, _) => Mode::Replace,
            (false, Some(_)) => Mode::Anew,
            (false, None) => Mode::Merge,
        }
    }

    fn selects(&self, key: &SavedKey) -> bool {
        let matches = |pattern: &String| glob::matches(pattern.as_bytes(), &key.position.key);
        self.patterns.is_empty() || self.patterns.iter().any(matches)
    }
}

/// Restores a backup through the node at `address`.
pub(super) fn restore(
    access: &Access,
    address: &str,
    args: &RestoreArgs,
) -> anyhow::Result<Outcome> {
    let mut progress = Progress::start();
    // A wrong address should not wait for the verification, and a connection should not idle during it.
    access.connect_first(address)?;
    let (chain, chosen) = open(args)?;
    let (client, found) = (&mut access.connect_first(address)?, &chain.newest.found);
    let bulk_bytes = check_bulk_limit(client, &chain)?;
    if args.mode() == Mode::Merge {
        check_strong_keys(client, &chain, args)?;
    }
    if !args.no_space_check {
        space::check(client, &chain, args)?;
    }
    let (mut saved_users, mut strong) = (Vec::new(), Vec::new());
    for command in found
        .commands
        .iter()
        .filter(|_| args.patterns.is_empty() && !args.dry_run)
    {
        let words: Vec<&[u8]> = command.iter().map(Vec::as_slice).collect();
        if words.starts_with(&functions::BEGINS) {
            functions::restore(client, &words)?;
        } else if words.starts_with(&users::BEGINS) {
            saved_users.push(command.clone());
        } else if matches!(words.as_slice(), [b"POLICY", b"SET", _, b"strong", ..]) {
            strong.push(words);
        } else {
            policy(client, &words)?;
        }
    }
    let activate = |client: &mut Client| strong.iter().try_for_each(|words| policy(client, words));
    // A cluster that evicts needs these policies before their keys, or it could evict them.
    let is_urgent = !strong.is_empty() && space::may_evict(client)?;
    let activated = is_urgent.then(|| activate(client));
    let mut sender = Sender::new(client, args, bulk_bytes, chain.period())?;
    send_keys(&chain, args, &mut sender, &mut progress)?;
    let mut outcome = sender.finish()?;
    outcome.backup = chain.newest.location.to_string();
    outcome.chosen = chosen;
    outcome.incomplete = (found.incomplete.len() + found.unread_hints.len()) as u64;
    // Otherwise after the keys, so that the activation brings them to all owners.
    let activated = activated.unwrap_or_else(|| activate(client));
    // Last, because a user's rules may end this connection's own permissions.
    outcome.users = users::restore(client, found.of.first(), &saved_users)?;
    if let Err(error) = activated {
        bail!("the keys and users are restored, but not every STRONG policy is in effect: {error}");
    }
    outcome.elapsed_ms = progress.elapsed_ms();
    Ok(outcome)
}

/// Verifies the backup with all its bases. With `--at`, it also returns the time of the one that it has chosen.
fn open(args: &RestoreArgs) -> anyhow::Result<(Chain, Option<WallMs>)> {
    let location = Location::parse(&args.dir)?;
    let Some(time) = args.at else {
        return match Chain::open(&location, &args.base) {
            Err(_) if Series::read_existing(location.clone()).is_ok() => {
                bail!("{location} is a series of backups; add --at TIME or --at newest")
            }
            opened => Ok((opened?, None)),
        };
    };
    let series = Series::read_existing(location)?;
    let name = series.choose(time)?;
    let location = series.location_of(name);
    note(&format!("using the backup of {}: {location}", name.time));
    let chain = Chain::open(&location, &args.base);
    Ok((chain.context("nothing was restored")?, Some(name.time)))
}

fn saved<'a>(position: &'a Position, record: &'a [u8]) -> SavedRef<'a> {
    SavedRef {
        database: position.database,
        key: &position.key,
        record,
    }
}

fn send_keys(
    chain: &Chain,
    args: &RestoreArgs,
    sender: &mut Sender<'_>,
    progress: &mut Progress,
) -> anyhow::Result<()> {
    // A new write needs all records of its key together.
    let mut hashes = Vec::new();
    if args.mode() != Mode::Merge && chain.newest.found.instant.is_none() {
        chain.for_each_key(|key| {
            hashes.extend(
                args.selects(&key)
                    .then(|| copies::hash(&saved(&key.position, &[]))),
            );
            Ok(())
        })?;
    }
    let mut copies = (!hashes.is_empty()).then(|| Copies::of(hashes));
    let all: u64 = chain.all().map(|it| it.found.records).sum();
    loop {
        let mut read = 0_u64;
        sender.outcome.unmatched = 0;
        chain.for_each_key(|mut key| {
            read += 1;
            progress.show(|| {
                format!(
                    "restoring: {read} of {all} records, {}",
                    size(sender.outcome.bytes)
                )
            });
            if !args.selects(&key) {
                sender.outcome.unmatched += 1;
                return Ok(());
            }
            let (record, at) = (key.take_record()?, &key.position);
            let Some(copies) = &mut copies else {
                return sender.put(at.database.index(), &at.key, vec![record], key.is_changed);
            };
            let mut complete = copies.take(&saved(at, &record)).into_iter();
            complete.try_for_each(|it| sender.put(it.database, &it.key, it.records, false))
        })?;
        sender.outcome.has_no_match = !args.patterns.is_empty() && sender.outcome.unmatched == read;
        if !copies.as_mut().is_some_and(Copies::again) {
            return Ok(());
        }
    }
}

/// Checks the node's size limit up front, since an oversized request would close the connection mid-restore.
fn check_bulk_limit(client: &mut Client, chain: &Chain) -> anyhow::Result<usize> {
    const BOUND: &str = "client.max_bulk_bytes";
    let bound = client
        .ask(&["CONFIG", "GET", BOUND])?
        .field(BOUND)
        .map(Value::plain);
    let bound: usize = bound
        .and_then(|it| it.parse().ok())
        .unwrap_or(MAX_BULK_BYTES);
    for (bytes, key) in chain.all().map(|it| &it.found.longest) {
        ensure!(
            *bytes <= bound,
            "nothing was restored: the record of {key} has {bytes} bytes, which exceeds the node's limit; raise \
             {BOUND} with CONFIG SET first"
        );
    }
    Ok(bound)
}

/// Refuses to merge strong keys into a cluster with a member of release 0.3.0, which would drop them without an error.
fn check_strong_keys(client: &mut Client, chain: &Chain, args: &RestoreArgs) -> anyhow::Result<()> {
    // A user who may not run these commands relies on the node's own check.
    let (status, policies) = (
        client.call(&["RING", "STATUS"])?,
        client.call(&["POLICY", "LIST"])?,
    );
    let (Some(capabilities), Value::Map(policies)) = (status.field("capabilities"), policies)
    else {
        return Ok(());
    };
    if status.count("members") <= 1 || capabilities.plain().contains("strong-restores") {
        return Ok(());
    }
    chain.for_each_key(|key| {
        let name = &key.position.key;
        let all = policies.iter().filter_map(|(prefix, it)| Some((prefix.as_bulk()?, it.field("conflict")?)));
        let longest = all.filter(|it| name.starts_with(it.0)).max_by_key(|it| it.0.len());
        ensure!(
            !args.selects(&key) || longest.is_none_or(|it| it.1.plain() != "strong"),
            "nothing was restored: merging the strong key {} needs release 0.4.0 or later on every member; upgrade \
             them, or add --if-missing or --replace",
            Printable::new(name)
        );
        Ok(())
    })
}

/// Restores a policy, unless the cluster has one for that prefix.
fn policy(client: &mut Client, words: &[&[u8]]) -> anyhow::Result<()> {
    let [b"POLICY", b"SET", prefix, ..] = words else {
        return Ok(());
    };
    if client.ask(&[&b"POLICY"[..], b"GET", prefix])? != Value::Null {
        return Ok(());
    }
    let mut reply = client.call(words)?;
    // The activation of a strong policy can outlast one command.
    while matches!(&reply, Value::Error(text) if text.contains("STRONG is pending") && !text.contains("does not answer"))
    {
        tracing::warn!(prefix = %Printable::new(prefix), "{}", reply.plain());
        std::thread::sleep(std::time::Duration::from_secs(1));
        reply = client.call(words)?;
    }
    match (reply, words) {
        // The data matters more than its policy, and SIBLINGS hides none of it.
        (Value::Error(text), [_, _, _, b"merge", _, options @ ..]) => {
            tracing::warn!(prefix = %Printable::new(prefix), "restoring a MERGE policy as SIBLINGS: {text}");
            let siblings: [&[u8]; 4] = [b"POLICY", b"SET", prefix, b"SIBLINGS"];
            client.ask(&[&siblings[..], options].concat()).map(drop)
        }
        (Value::Error(text), _) => bail!("{text}"),
        _ => Ok(()),
    }
}
