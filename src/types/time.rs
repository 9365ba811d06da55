//! Timestamps that are stored or sent. Deadlines within a process use [`std::time::Instant`] instead. Only `env` reads
//! clocks.

use std::fmt;

/// Wall-clock milliseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallMs(pub u64);

/// Formats the time in UTC, to the second.
impl fmt::Display for WallMs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.0 / 1_000;
        let (year, month, day) = date(seconds / 86_400);
        let (hour, minute, second) = (seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60);
        write!(
            f,
            "{year}-{month:02}-{day:02} {hour:02}:{minute:02}:{second:02} UTC"
        )
    }
}

/// Converts days since 1970-01-01 to (year, month, day). It counts from 1 March of year 0, so that a leap day is the
/// last day of its year. The calendar repeats every 400 years, or 146,097 days.
fn date(days: u64) -> (u64, u64, u64) {
    let days = days + 719_468;
    let (eras, day) = (days / 146_097, days % 146_097);
    let year = (day - day / 1_460 + day / 36_524 - day / 146_096) / 365;
    let day = day - (365 * year + year / 4 - year / 100);
    let month = (5 * day + 2) / 153;
    (
        400 * eras + year + u64::from(month > 9),
        (month + 2) % 12 + 1,
        day - (153 * month + 2) / 5 + 1,
    )
}

/// Milliseconds of a monotonic clock; only differences mean something.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MonoMs(pub u64);

/// A hybrid logical timestamp: 48 bits of milliseconds and a 16-bit counter. It is monotonic on each node, even across
/// restarts. Every dot contains one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hlc(pub u64);

impl Hlc {
    /// The smallest hybrid time of a wall-clock millisecond.
    pub fn from_wall(now: WallMs) -> Self {
        Self(now.0 << 16)
    }

    /// The millisecond part.
    pub fn wall(self) -> WallMs {
        WallMs(self.0 >> 16)
    }

    /// The next later time; the counter carries into the milliseconds.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wall_times_are_formatted_as_utc() {
        for (seconds, text) in [
            (0, "1970-01-01 00:00:00 UTC"),
            (951_782_400, "2000-02-29 00:00:00 UTC"),
            (1_766_271_294, "2025-12-20 22:54:54 UTC"),
            (4_107_542_399, "2100-02-28 23:59:59 UTC"),
            (4_107_542_400, "2100-03-01 00:00:00 UTC"),
        ] {
            assert_eq!(WallMs(seconds * 1_000 + 999).to_string(), text);
        }
    }
}
