//! A *series*: a directory or an S3 prefix whose backups are named by their time. `catalog` makes the decisions. This
//! file lists and deletes the backups, and serves `dynamo admin backups` and `restore --at`.

mod catalog;

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use jiff::{SignedDuration, Timestamp};

use self::catalog::{Catalog, Point};
pub(super) use self::catalog::{Name, Retention};
use super::archive::FILE_NAME;
use super::location::{Location, Nested, PARTIAL};
use super::progress::note;
use crate::env::Clock;
use crate::env::directory::create_durably;
use crate::resp::Value;
use crate::types::WallMs;

/// List the points in time that `restore --at` can choose from.
///
/// The exit code is 2 if an increment lacks a base. This reads only names. `restore --dry-run` verifies the contents.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "Examples:
  dynamo admin backups /var/lib/dynamo-backup
  dynamo admin backups s3://my-bucket/shop --json")]
pub(in crate::cli) struct BackupsArgs {
    /// The directory or `s3://BUCKET/PATH` that `backup --keep` writes to.
    series: PathBuf,
}

/// Lists a series. Also returns whether one of its chains is broken.
pub(super) fn list(args: &BackupsArgs) -> anyhow::Result<(Value, bool)> {
    let catalog = Series::read_existing(Location::parse(&args.series)?)?.catalog;
    let text = |text: String| Value::Bulk(text.into_bytes());
    let row = |&Point { name, bytes }: &Point| {
        let state = match catalog.missing_base(name) {
            Some(_) => "broken",
            None if name.is_degraded => "degraded",
            None => "complete",
        };
        let kind = name.base.map_or("full", |_| "increment");
        let fields = [
            ("time", text(name.time.to_string())),
            ("kind", text(kind.into())),
            ("state", text(state.into())),
            ("bytes", Value::Integer(bytes as i64)),
            ("name", text(name.to_string())),
        ];
        Value::Map(fields.map(|(it, value)| (text(it.into()), value)).into())
    };
    let points = catalog.points();
    let missing = points.iter().find_map(|it| catalog.missing_base(it.name));
    if let Some(time) = missing {
        note(&format!("the backup of {time} is missing"));
    }
    let rows = Value::Array(points.iter().map(row).collect());
    Ok((rows, missing.is_some()))
}

/// Parses the operand of `--at`. It refuses a time without a zone, because a wrong guess would restore another state.
pub(super) fn parse_time(text: &str) -> Result<WallMs, &'static str> {
    let (text, now) = (text.trim(), Clock::System.wall());
    let milliseconds = if text == "newest" {
        Some(i64::MAX)
    } else if text.ends_with(" ago") {
        let offset = text.parse::<SignedDuration>().ok();
        offset.and_then(|it| (now.0 as i64).checked_add(it.as_millis().try_into().ok()?))
    } else {
        let time = text.replace(" UTC", "Z").parse::<Timestamp>().ok();
        time.map(Timestamp::as_millisecond)
    };
    let time = milliseconds.and_then(|it| it.try_into().ok()).map(WallMs);
    time.ok_or("write '2026-05-04 13:30:00 UTC', 2026-05-04T15:30+02:00, '20m ago' or newest")
}

pub(super) struct Series {
    location: Location,
    pub(super) catalog: Catalog,
    /// The files of interrupted backups.
    partial: Vec<Location>,
}

impl Series {
    pub(super) fn read(location: Location) -> anyhow::Result<Self> {
        let files = location.nested(|it| Name::parse(it).is_some());
        let files = files.with_context(|| format!("cannot list {location}"))?;
        let point = |file: &Nested| {
            Some(Point {
                name: Name::parse(&file.directory).filter(|_| file.name == FILE_NAME)?,
                bytes: file.bytes,
            })
        };
        let partial_name = Path::new(FILE_NAME).with_added_extension(PARTIAL);
        let partial = files
            .iter()
            .filter(|it| Path::new(&it.name) == partial_name);
        Ok(Self {
            catalog: Catalog::new(files.iter().filter_map(point).collect()),
            partial: (partial.map(|it| location.join(&it.directory).join(&it.name))).collect(),
            location,
        })
    }

    pub(super) fn read_existing(location: Location) -> anyhow::Result<Self> {
        let series = Self::read(location)?;
        if series.catalog.points().is_empty() {
            bail!(
                "{} has no backups that `backup --keep` has written",
                series.location
            );
        }
        Ok(series)
    }

    /// Waits until no other backup writes to a local series. The lock lasts as long as the file. S3 has no locks.
    pub(super) fn lock(location: &Location) -> anyhow::Result<Option<File>> {
        let lock = |directory: &Path| {
            create_durably(directory)?;
            let file = File::create(directory.join(".lock"))?;
            if file.try_lock().is_err() {
                note("waiting for another backup to finish");
                file.lock()?;
            }
            std::io::Result::Ok(file)
        };
        let file = location.local().map(lock).transpose();
        file.with_context(|| format!("cannot lock {location}"))
    }

    pub(super) fn location_of(&self, name: Name) -> Location {
        self.location.join(name.to_string())
    }

    /// Chooses the last complete backup with no write after `time`. It never falls back to an earlier one.
    pub(super) fn choose(&self, time: WallMs) -> anyhow::Result<Name> {
        let chosen = self.catalog.last_at(time, false);
        if let degraded @ Some(name) = self.catalog.last_at(time, true)
            && degraded > chosen
        {
            note(&format!(
                "skipping the degraded backup of {}; to restore it, name {}",
                name.time,
                self.location_of(name)
            ));
        }
        let Some(name) = chosen else {
            bail!(
                "{} has no complete backup from that time or before; `dynamo admin backups` lists them",
                self.location
            );
        };
        Ok(name)
    }

    /// Deletes what interrupted backups have left. The caller holds the lock.
    pub(super) fn delete_partial(&mut self) -> anyhow::Result<()> {
        self.partial.drain(..).try_for_each(|it| it.delete())
    }

    pub(super) fn delete(&self, name: Name) -> anyhow::Result<()> {
        self.location_of(name).join(FILE_NAME).delete()
    }

    /// Applies the retention after a backup was added, and returns how many backups it has deleted.
    pub(super) fn prune(&self, retention: Retention, name: Name) -> anyhow::Result<u64> {
        let mut points = self.catalog.points().to_vec();
        points.push(Point { name, bytes: 0 });
        let expired = Catalog::new(points).expired(retention, name);
        expired.iter().try_for_each(|it| self.delete(*it))?;
        Ok(expired.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_a_zone() {
        let time = WallMs(1_777_901_400_000);
        for text in [
            &time.to_string(),
            "2026-05-04 13:30 UTC",
            "2026-05-04T15:30+02:00",
            "2026-05-04T13:30:00.000999Z",
            "20260504T133000Z",
        ] {
            assert_eq!(parse_time(text), Ok(time), "{text}");
        }
        for text in [
            "2026-05-04 13:30",
            "2026-05-04",
            "20m",
            "1969-01-01T00:00Z",
            "",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
        let before = Clock::System.wall().0;
        let now = parse_time("1h 20m ago").unwrap().0 + 80 * 60_000;
        assert!((before..=Clock::System.wall().0).contains(&now));
    }
}
