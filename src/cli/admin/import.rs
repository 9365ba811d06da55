//! `dynamo admin import`: loads an RDB file, an AOF or a running Redis into a cluster. `docs/internals/import.md` has
//! the design.
//!
//! - `translate`: turns keys and replicated commands into commands for the cluster.
//! - `load`: sends a snapshot. Each batch can be sent twice.
//! - `apply`: applies the changes after a snapshot, each exactly once (`journal`), with postponed `deadlines`.
//! - `follow`, `aof`: read those changes from a server or from files.
//! - `indexes`: copies the definitions of search indexes.
//! - `source`, `replica`, `scan`, `shards`: the Redis side. `cluster`, `batch`: the other.

mod aof;
mod apply;
pub(super) mod batch;
mod cluster;
mod deadlines;
mod follow;
mod indexes;
pub(super) mod journal;
mod load;
pub(super) mod replica;
mod scan;
mod shards;
mod source;
mod translate;

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};

use self::aof::Aof;
use self::cluster::{Cluster, Link};
use self::deadlines::Postponed;
pub(super) use self::deadlines::page;
use self::load::Loader;
use self::source::Source;
pub(super) use self::source::info_number;
use self::translate::{SourceJson, Translator};
use super::Access;
use super::documents::warn_of_dapr;
use super::location::{Input, Location, ReadAhead, after_scheme};
use super::progress::{Observed, Progress, note, size, summary};
use crate::node::status::redis_files::record_import;
use crate::rdb::check_file;
use crate::rdb::file::END_MARK_BYTES;
use crate::resp::Value;

/// Load an RDB file or an AOF, or copy a running Redis, Valkey or Redis Cluster, into the cluster.
///
/// All databases, TTLs and function libraries are copied, and the search indexes of a running server. A key replaces a
/// key of the same name. Whatever is skipped or evicted is reported on standard error, and makes the exit code 2.
/// After an interruption, run the command again.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin import dump.rdb
  dynamo admin import /var/lib/redis/appendonlydir
  dynamo admin import s3://my-bucket/dump.rdb
  dynamo admin import redis://:PASSWORD@old-host:6379
  dynamo admin import --follow --source-cacert ca.crt rediss://old-host:6380")]
pub(in crate::cli) struct ImportArgs {
    /// An RDB file, an AOF or its directory, as a path or as `s3://BUCKET/PATH`. Or a server, as
    /// `redis[s]://[[USER:]PASSWORD@]HOST[:PORT]`. The password can also be in `SOURCE_REDISCLI_AUTH`.
    #[arg(value_name = "FILE|URL", required_unless_present = "finish")]
    source: Option<String>,
    /// Keep applying the server's changes. Stop its writers and press Ctrl-C to finish. Needs an empty cluster.
    #[arg(long)]
    follow: bool,
    /// Delete all keys, search indexes and function libraries of the cluster first.
    #[arg(long)]
    flush: bool,
    /// Read the server with SCAN and DUMP. This is the default if it forbids SYNC.
    #[arg(long, conflicts_with_all = ["follow", "finish"])]
    scan: bool,
    /// Of a Redis Cluster, copy only the node that the URL names. `--follow` cannot copy more.
    #[arg(long, conflicts_with = "finish")]
    one_shard: bool,
    /// Finish a `--follow` that was killed, without its server: restore the TTLs and remove its bookkeeping keys.
    #[arg(long, conflicts_with_all = ["source", "follow", "flush"])]
    finish: bool,
    /// The CA certificates to trust for a `rediss://` source. By default, those of the system.
    #[arg(long, value_name = "FILE")]
    source_cacert: Option<PathBuf>,
    /// The client certificate for the source.
    #[arg(long, value_name = "FILE")]
    source_cert: Option<PathBuf>,
    /// The private key of that certificate, unless its file holds it.
    #[arg(long, value_name = "FILE", requires = "source_cert")]
    source_key: Option<PathBuf>,
    /// The name that the source's certificate must have. By default, the host of the URL.
    #[arg(long, value_name = "NAME")]
    source_sni: Option<String>,
    /// Do not verify the source's certificate.
    #[arg(long)]
    source_insecure: bool,
}

/// What an import has done.
#[derive(Debug, Default)]
struct Report {
    keys: u64,
    /// Keys that were left out because they had expired.
    expired: u64,
    libraries: u64,
    indexes: u64,
    /// Commands that were applied after the snapshot.
    changes: u64,
    skipped: u64,
    /// The size of the snapshot.
    bytes: u64,
}

impl Report {
    /// Reports and counts something that could not be imported.
    fn skip(&mut self, what: &str, why: &str) {
        self.skipped += 1;
        note(&format!("skipped {what}: {why}"));
    }
}

/// The outcome of an import.
pub(super) struct Imported {
    pub(super) summary: Value,
    pub(super) is_incomplete: bool,
}

/// Imports into the cluster of the node at `address`.
pub(super) fn import(
    access: &Access,
    address: &str,
    args: &ImportArgs,
) -> anyhow::Result<Imported> {
    let timer = Progress::start();
    super::cluster_time::adopt(&mut access.connect_first(address)?)?;
    let cluster = Cluster::discover(access, address)?;
    // A full cluster refuses a key, but would apply its TTLs to an existing key of the same name.
    if let Some(why) = &cluster.why_full
        && !args.flush
        && !args.finish
    {
        bail!("nothing was imported: {why}");
    }
    let mut translator = Translator::new(cluster.abilities.clone(), args.follow);
    let imported = import_source(args, &cluster, &mut translator);
    if imported.is_err() && translator.postponed != Postponed::default() {
        note(
            "the imported keys do not expire yet; run the import again, or keep a complete copy with \
             `dynamo admin import --finish`",
        );
    }
    imported.inspect_err(|error| {
        cluster
            .capacity
            .explain_refusal(error, translator.report.keys);
    })?;
    let loss = cluster.capacity.loss(access, address);
    if let Some(explanation) = &loss.explanation {
        note(explanation);
    }
    match (translator.json, cluster.abilities.has_json()) {
        (SourceJson::Absent, true) if !args.finish => warn_of_dapr("source"),
        (SourceJson::Used, false) => note(
            "the JSON documents are plain strings until the cluster has the JSON commands; run \
             `CONFIG SET cluster.documents yes`",
        ),
        _ => {}
    }
    let report = &translator.report;
    let summary = summary(&[
        ("keys", report.keys),
        ("expired", report.expired),
        ("libraries", report.libraries),
        ("indexes", report.indexes),
        ("changes", report.changes),
        ("skipped", report.skipped),
        ("evicted", loss.evicted),
        ("bytes", report.bytes),
        ("elapsed_ms", timer.elapsed_ms()),
    ]);
    Ok(Imported {
        summary,
        is_incomplete: report.skipped > 0 || loss.explanation.is_some(),
    })
}

fn import_source(
    args: &ImportArgs,
    cluster: &Cluster<'_>,
    translator: &mut Translator,
) -> anyhow::Result<()> {
    match args.source.as_deref() {
        None => follow::finish_killed(cluster, &mut translator.report)?,
        Some(url) if url.contains("://") && after_scheme(url).is_none() => {
            let source = Source::new(url, args, cluster)?;
            if source.has_json {
                translator.json = SourceJson::Offered;
            }
            if args.follow {
                follow::follow(source, cluster, translator, args.flush)?;
            } else {
                let mut loader = Loader::new(cluster, translator, args.flush);
                source.copy(args.scan, &mut loader)?;
                loader.finish()?;
                source.copy_indexes(cluster, translator)?;
            }
        }
        Some(_) if args.follow => bail!("--follow needs a running server: redis://HOST:PORT"),
        Some(_) if args.scan || args.one_shard => {
            bail!("--scan and --one-shard need a running server: redis://HOST:PORT")
        }
        Some(path) => {
            let location = Location::parse(Path::new(path))?;
            let aof = Aof::open(&location);
            if let Some(aof) = aof.with_context(|| format!("nothing was imported from {path}"))? {
                cluster.ensure_transactions()?;
                if args.flush {
                    Link::new(cluster, 0).flush()?;
                } else {
                    Link::new(cluster, 0).ensure_empty("an AOF")?;
                }
                *translator = Translator::new(cluster.abilities.clone(), true);
                aof.replay(cluster, translator)?;
                // The cluster was empty, and only it knows which keys the commands have left.
                match Link::new(cluster, 0).count_keys() {
                    Ok(count) => translator.report.keys = count,
                    Err(error) => note(&format!("`keys` counts only the snapshot: {error:#}")),
                }
            } else {
                import_rdb(&location, cluster, translator, args.flush)?;
            }
            if let (Some(id), Some(file)) = (&cluster.id, location.local())
                && let Err(error) = record_import(file, &id.plain())
            {
                note(&format!(
                    "cannot record the import ({error}); remove {path} to end the doctor's warning"
                ));
            }
        }
    }
    Ok(())
}

fn import_rdb(
    location: &Location,
    cluster: &Cluster<'_>,
    translator: &mut Translator,
    must_flush: bool,
) -> anyhow::Result<()> {
    let hint = || format!("cannot open {location} (for a server, write redis://HOST:PORT)");
    let input = location.open().with_context(hint)?;
    let mut file: Box<dyn BufRead> = match (&input, location.local()) {
        (Some(input), _) => {
            check(input).with_context(|| format!("nothing was imported from {location}"))?;
            Box::new(input.reader(ReadAhead::Far))
        }
        // A pipe can be read only once, and has no length.
        (None, Some(path)) => Box::new(BufReader::new(File::open(path).with_context(hint)?)),
        (None, None) => bail!("{location} does not exist"),
    };
    let length = input.as_ref().map(Input::length);
    ensure!(
        !must_flush || length.is_some(),
        "--flush needs a regular file, because a pipe cannot be checked before the cluster is emptied"
    );
    if let Some(bytes) = length {
        cluster.warn_unless_it_holds(bytes);
    }
    let mut loader = Loader::new(cluster, translator, must_flush);
    loader.snapshot(&mut file, length)?;
    loader.finish()?;
    let extra = io::copy(&mut file, &mut io::sink())?;
    check_end(translator.report.bytes, extra).context("only the snapshot was imported")
}

/// Checks all of an RDB file before anything is imported.
fn check(input: &Input) -> anyhow::Result<()> {
    let (mut progress, mut done, length) = (Progress::start(), 0, input.length());
    let observed = Observed(input.reader(ReadAhead::Far), |part: &[u8]| {
        done += part.len() as u64;
        progress.show(|| format!("checking: {} of {}", size(done), size(length)));
        Ok(())
    });
    let end = check_file(BufReader::new(observed)).map_err(anyhow::Error::from_boxed)?;
    check_end(end, length.saturating_sub(end))
}

/// Fails if data follows a snapshot that ends at the offset `end`.
fn check_end(end: u64, extra: u64) -> anyhow::Result<()> {
    // `redis-cli --rdb -` leaves the replication stream's end marker after the file.
    ensure!(
        extra == 0 || extra == END_MARK_BYTES as u64,
        "{extra} bytes follow the snapshot, at offset {end}; if it is an append-only file, give the path of the \
         unchanged file or of its directory"
    );
    Ok(())
}
