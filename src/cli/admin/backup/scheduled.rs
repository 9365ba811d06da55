//! `dynamo admin backup --keep`: adds a backup to a series, reads it back, and only then deletes old ones.

use anyhow::{Context as _, ensure};

use super::{Backup, BackupArgs, Copied, word};
use crate::cli::admin::Access;
use crate::cli::admin::archive::{self, Chain, UnreadableBase};
use crate::cli::admin::location::Location;
use crate::cli::admin::progress::note;
use crate::cli::admin::series::{Name, Retention, Series};
use crate::env::Clock;

pub(super) fn add(
    access: &Access,
    address: &str,
    args: &BackupArgs,
    retention: Retention,
) -> anyhow::Result<Copied> {
    let location = Location::parse(&args.dir)?;
    ensure!(
        !location.is_stream(),
        "--keep needs a directory or s3://BUCKET/PATH"
    );
    let _lock = Series::lock(&location)?;
    let mut series = Series::read(location)?;
    series.delete_partial()?;
    let connect = || Backup::connect(access, address, args);
    let base = series.catalog.next_base(Clock::System.wall());
    let mut stored = None;
    if let Some(base) = base.filter(|_| args.incremental) {
        let status = connect()?.client.ask(&["RING", "STATUS"])?;
        // A base that cannot be used must not stop the backups.
        let give_up = |error| note(&format!("taking a full backup: {error:#}"));
        match open_base(&series.location_of(base), &word(&status, "cluster")) {
            Err(error) => give_up(error),
            Ok(chain) => match store(&mut connect()?, &series, Some((base, &chain))) {
                Err(error) if error.is::<UnreadableBase>() => give_up(error),
                done => stored = Some(done?),
            },
        }
    }
    let (name, mut copied) = match stored {
        Some(stored) => stored,
        None => store(&mut connect()?, &series, None)?,
    };
    let location = series.location_of(name);
    if let Err(error) = archive::verify_at(&location) {
        if let Err(second) = series.delete(name) {
            note(&format!("{second:#}"));
        }
        return Err(error.context("the new backup has failed its check"));
    }
    let deleted = series.prune(retention, name);
    copied.deleted = Some(deleted.with_context(|| format!("{location} is saved and checked"))?);
    // `restore --at` knows the backup by this time.
    copied.instant = copied.instant.and(Some(name.time));
    Ok(copied)
}

fn open_base(location: &Location, cluster: &str) -> anyhow::Result<Chain> {
    let chain = Chain::open_as_base(location)?;
    ensure!(chain.is_of(cluster), "{location} is of another cluster");
    Ok(chain)
}

fn store(
    backup: &mut Backup<'_>,
    series: &Series,
    base: Option<(Name, &Chain)>,
) -> anyhow::Result<(Name, Copied)> {
    let name_of = |copied: &Copied| {
        // Without a snapshot, the backup is full. Whether it is incomplete is known only after it has its name.
        let base = copied.instant.and(base).map(|(name, _)| name.time);
        let instant = copied.instant.unwrap_or_else(|| Clock::System.wall());
        let name = Name {
            time: series.catalog.next_time(instant, base),
            base,
            is_degraded: copied.is_degraded() || copied.instant.is_none(),
        };
        (name, series.location_of(name))
    };
    backup.store(base.map(|(_, chain)| chain), name_of)
}
