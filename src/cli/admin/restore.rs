//! `dynamo admin restore`: verifies the entire backup, then sends its keys to a cluster of any size.

mod config;
mod difference;
mod outcome;
mod sender;
mod space;

use std::path::PathBuf;

use anyhow::{Context as _, bail, ensure};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use self::config::Differences;
use self::difference::{Difference, Kind};
use self::outcome::Outcome;
use self::sender::Sender;
use super::Access;
use super::archive::{Chain, Found, Identities};
use super::backup::call_with_catch_up;
use super::capacity::Capacity;
use super::copies::{self, Copies};
use super::documents::{has_json, warn_of_dapr};
use super::loaded::Receipt;
use super::location::Location;
use super::progress::{Progress, note, size};
use super::series::{self, Series};
use super::settings::database_count;
use crate::cli::client::Client;
use crate::glob;
use crate::node::backup::{Position, SavedKey};
use crate::resp::Value;
use crate::store::log::SavedRef;
use crate::types::{MAX_BULK_BYTES, WallMs};

/// Restore a backup into a running cluster.
///
/// By default the backup is merged, so later writes and deletes prevail. To undo them, add --if-missing, --replace or
/// --exact. The report names each setting, library, policy, search index and user that differs from the backup.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin restore monday
  dynamo admin restore monday --replace --match 'cart:*' --dry-run
  dynamo admin restore s3://my-bucket/shop --at '2026-05-04 13:30 UTC' --exact --apply-config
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
    /// a date and time with a zone, an age such as `20m ago` or `2d ago`, or `newest`.
    #[arg(long, value_name = "TIME", value_parser = check_time)]
    at: Option<String>,
    /// Give each key of the backup its value from the backup, whatever was written since.
    #[arg(long, conflicts_with = "anew")]
    replace: bool,
    /// Like --replace, and also delete the keys that the backup lacks. It needs a complete backup of one instant.
    #[arg(long, conflicts_with = "anew")]
    exact: bool,
    /// Give the settings, libraries, policies, indexes and users their state from the backup, but never N, limits,
    /// eviction or paths. With --exact, also remove those that the backup lacks.
    #[arg(long, conflicts_with = "patterns")]
    apply_config: bool,
    /// Restore only the keys that match this glob pattern, and no users, policies, indexes or libraries. May be
    /// repeated.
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
    /// The file with the private key of an encrypted backup, as `age-keygen` writes it. May be repeated.
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
}

/// Keeps the text, because an age counts from the cluster's time, which is not known yet.
fn check_time(text: &str) -> Result<String, &'static str> {
    series::parse_time(text).map(|_| text.to_owned())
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
        match (self.replace || self.exact, &self.anew) {
            (true, _) => Mode::Replace,
            (false, Some(_)) => Mode::Anew,
            (false, None) => Mode::Merge,
        }
    }

    fn selects(&self, key: &SavedKey) -> bool {
        self.selects_name(&key.position.key)
    }

    fn selects_name(&self, key: &[u8]) -> bool {
        let matches = |pattern: &String| glob::matches(pattern.as_bytes(), key);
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
    super::cluster_time::adopt(&mut access.connect_first(address)?)?;
    let (chain, chosen) = open(args)?;
    let (client, found) = (&mut access.connect_first(address)?, &chain.newest.found);
    if args.exact {
        check_exact(&chain)?;
    }
    let bulk_bytes = check_bulk_limit(client, &chain)?;
    let capacity = Capacity::read(client, access)?;
    if !args.no_space_check {
        space::check(client, &capacity, &chain, args)?;
    }
    let mut differences = if args.patterns.is_empty() {
        Differences::find(client, found, args)?
    } else {
        Differences::default()
    };
    let is_whole = args.patterns.is_empty() && !args.dry_run;
    let receipt = if is_whole {
        Receipt::begin_here(access, address)?
    } else {
        Receipt::default()
    };
    let has_strong = differences.0.iter().any(Difference::is_new_strong_policy);
    let mut apply = |client: &mut Client, is_due: fn(&Difference) -> bool| {
        differences.apply(access, client, |it| !args.dry_run && is_due(it))
    };
    apply(client, |it| {
        // The backup's settings may turn the search commands off.
        let drops_index = it.kind.is_of_search() && it.saved.is_none();
        drops_index || matches!(it.kind, Kind::Library | Kind::Policy) && !it.is_new_strong_policy()
    })?;
    // A cluster that evicts needs these policies before their keys, or it could evict them.
    let is_urgent = has_strong && space::may_evict(client)?;
    let activated = is_urgent.then(|| apply(client, Difference::is_new_strong_policy));
    let mut sender = Sender::new(client, args, bulk_bytes, chain.period())?;
    if args.exact {
        delete_later_keys(&chain, args, &mut sender)?;
    }
    let sent = send_keys(&chain, args, &mut sender, &mut progress);
    let taken = sender.outcome.taken;
    let mut outcome = sent
        .and_then(|()| sender.finish())
        .inspect_err(|error| capacity.explain_refusal(error, taken))?;
    if !args.dry_run {
        outcome.loss = capacity.loss(access, address);
    }
    if args.patterns.is_empty() && !args.exact {
        outcome.count_later_keys(count_keys(client)?);
    }
    outcome.backup = chain.newest.location.to_string();
    outcome.chosen = chosen;
    outcome.incomplete = (found.incomplete.len() + found.unread_hints.len()) as u64;
    outcome.lacks_settings = args.apply_config && found.settings.is_empty();
    if is_whole && args.mode() == Mode::Merge && !outcome.is_incomplete() {
        adopt_floors(client, found)?;
    }
    // Otherwise after the keys, so that the activation brings them to all owners.
    let activated = activated.unwrap_or_else(|| apply(client, Difference::is_new_strong_policy));
    apply(client, |it| it.kind == Kind::Setting)?;
    // After the settings, which may turn the search commands on, and after the keys, which an index would slow down.
    apply(client, |it| it.kind.is_of_search())?;
    match (had_documents(found), has_json(client)?) {
        (false, true) => warn_of_dapr("backup"),
        (true, false) if !(args.dry_run && args.apply_config) => note(
            "JSON and search are off in this cluster, so the backup's documents are plain strings, and its indexes \
             are missing; run `CONFIG SET cluster.documents yes`, and restore again",
        ),
        _ => {}
    }
    // Last, because a user's rules may end this connection's own permissions.
    apply(client, |it| it.kind == Kind::User)?;
    outcome.differences = differences.0;
    if let Err(error) = activated {
        bail!("the keys and users are restored, but not every STRONG policy is in effect: {error}");
    }
    outcome.elapsed_ms = progress.elapsed_ms();
    receipt.issue_unless(outcome.is_incomplete())?;
    Ok(outcome)
}

/// Gives another cluster the floors of a backup, all of whose keys it has merged.
///
/// The backup's own cluster does not take them. It knows later writes of the same actors, so retirement would raise the
/// entries of a lost partition over writes that only a later backup has.
fn adopt_floors(client: &mut Client, found: &Found) -> anyhow::Result<()> {
    let status = client.call(&["RING", "STATUS"])?;
    let is_own = found.is_of(&status.field("cluster").map_or_default(Value::plain));
    if let Some(floors) = found.floors.as_deref().filter(|_| !is_own)
        && let Value::Error(error) = call_with_catch_up(client, &[b"RING", b"RESTORED", floors])?
    {
        note(&format!(
            "the restored keys will keep their tombstones, until a repeated restore succeeds in this step: {error}"
        ));
    }
    Ok(())
}

/// Whether the backup's cluster had the JSON and search commands.
fn had_documents(found: &Found) -> bool {
    let setting = found.settings.get("cluster.documents");
    setting.is_some_and(|it| it != "no")
}

/// Refuses a backup that may lack keys, because `--exact` would delete them.
fn check_exact(chain: &Chain) -> anyhow::Result<()> {
    let found = &chain.newest.found;
    let flaw = match found.of.get(1) {
        Some(source) if source != "cluster" => "is of one node",
        _ if !found.incomplete.is_empty() || !found.unread_hints.is_empty() => "is incomplete",
        _ if found.instant.is_none() => "is not of one instant",
        _ => return Ok(()),
    };
    bail!(
        "nothing was restored: the backup {flaw}, so --exact could delete keys that existed then; use --replace"
    )
}

/// Deletes the selected keys that the backup lacks. That comes first, because a full cluster needs their space.
fn delete_later_keys(
    chain: &Chain,
    args: &RestoreArgs,
    sender: &mut Sender<'_>,
) -> anyhow::Result<()> {
    let hash = |database: u8, key: &[u8]| xxh3_128_with_seed(key, database.into());
    let mut saved = Vec::new();
    chain.for_each_key(|key| {
        let at = &key.position;
        saved.extend(
            args.selects(&key)
                .then(|| hash(at.database.index(), &at.key)),
        );
        Ok(())
    })?;
    saved.sort_unstable();
    sender.delete_keys(|database, key| {
        args.selects_name(key) && saved.binary_search(&hash(database, key)).is_err()
    })
}

/// Verifies the backup with all its bases. With `--at`, it also returns the time of the one that it has chosen.
fn open(args: &RestoreArgs) -> anyhow::Result<(Chain, Option<WallMs>)> {
    let identities = Identities::read(&args.identity)?;
    let location = Location::parse(&args.dir)?;
    let Some(time) = &args.at else {
        return match Chain::open(&location, &args.base, &identities) {
            Err(_) if Series::read_existing(location.clone()).is_ok() => {
                bail!("{location} is a series of backups; add --at TIME or --at newest")
            }
            opened => Ok((opened?, None)),
        };
    };
    let series = Series::read_existing(location)?;
    let name = series.choose(series::parse_time(time).map_err(anyhow::Error::msg)?)?;
    let location = series.location_of(name);
    note(&format!("using the backup of {}: {location}", name.time));
    let chain = Chain::open(&location, &args.base, &identities);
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
                return sender.put(
                    at.database.index(),
                    &at.key,
                    vec![record],
                    key.is_changed || args.exact,
                );
            };
            let mut complete = copies.take(&saved(at, &record)).into_iter();
            complete.try_for_each(|it| sender.put(it.database, &it.key, it.records, false))
        })?;
        let outcome = &mut sender.outcome;
        outcome.has_no_match =
            !args.patterns.is_empty() && outcome.unmatched == read && outcome.deleted == 0;
        if !copies.as_mut().is_some_and(Copies::again) {
            return Ok(());
        }
    }
}

/// Checks the node's size limit up front, since an oversized request would close the connection mid-restore.
fn check_bulk_limit(client: &mut Client, chain: &Chain) -> anyhow::Result<usize> {
    const BOUND: &str = "client.max_bulk_bytes";
    let bound = client
        .call(&["CONFIG", "GET", BOUND])?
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

/// The number of keys in the cluster. It stops at a database that the cluster cannot count.
fn count_keys(client: &mut Client) -> anyhow::Result<u64> {
    let mut all = 0;
    for database in 0..database_count(client)? {
        let selected = client.call(&["SELECT", database.to_string().as_str()])?;
        match (selected.code(), client.call(&["DBSIZE"])?) {
            (None, Value::Integer(keys)) => all += keys as u64,
            _ => break,
        }
    }
    Ok(all)
}
