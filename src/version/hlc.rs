//! A node's hybrid logical clock (HLC). It is monotonic, even across restarts, and never behind a timestamp that it has
//! accepted. The rules are pure functions that take the wall clock as an argument, so a hot path can keep `last` in an
//! atomic.
//!
//! To survive restarts, the node leases timestamps up to a *ceiling*. It persists the ceiling before issuing any
//! timestamp from that lease, so the stored ceiling is above all that it has issued before a restart.

use thiserror::Error;

use crate::types::{Hlc, WallMs};

/// How far ahead of the current time a lease reaches. It is renewed when half is left, so the disk can stall for at
/// least half this time before the lease runs out.
pub const LEASE_MS: u64 = 60_000;

/// A peer's timestamp was rejected because it is too far ahead of the local wall clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("the peer's clock is {ahead_ms} ms ahead, the limit is {limit_ms} ms")]
pub struct SkewTooLarge {
    /// How far ahead it is.
    pub ahead_ms: u64,
    /// The limit in force.
    pub limit_ms: u64,
}

/// The next timestamp to issue. It is greater than `last`, and follows the wall clock up to `ceiling`.
#[inline]
pub fn next_hlc(last: Hlc, wall: WallMs, ceiling: Hlc) -> Hlc {
    let above = last.0.saturating_add(1);
    Hlc(above.max(from_wall(wall).0.min(ceiling.0)))
}

/// The new value of `last` after receiving `remote`: the greater of the two. Fails only if `remote` is more than
/// `max_skew_ms` ahead of the wall clock.
///
/// If all wall clocks were once ahead by more than that, hybrid time stalls until they catch up, and a restarted peer
/// resumes one lease above it. In that case, skew is measured against `last` instead.
pub fn observed(
    last: Hlc,
    remote: Hlc,
    wall: WallMs,
    max_skew_ms: u64,
) -> Result<Hlc, SkewTooLarge> {
    if remote <= last {
        return Ok(last);
    }
    let ours = last.wall().0;
    let is_stalled = ours.saturating_sub(wall.0) > max_skew_ms;
    let now = if is_stalled { ours } else { wall.0 };
    let ahead_ms = remote.wall().0.saturating_sub(now);
    if ahead_ms > max_skew_ms {
        return Err(SkewTooLarge {
            ahead_ms,
            limit_ms: max_skew_ms,
        });
    }
    Ok(remote)
}

/// The ceiling to lease next, once less than half a lease is left; `None` while there is more.
pub fn lease_needed(last: Hlc, wall: WallMs, ceiling: Hlc) -> Option<Hlc> {
    let now = last.max(from_wall(wall));
    (ceiling < ahead(now, LEASE_MS / 2)).then(|| lease_above(now))
}

/// The ceiling to lease when the clock reads `now`.
pub fn lease_above(now: Hlc) -> Hlc {
    ahead(now, LEASE_MS)
}

/// Like [`Hlc::from_wall`], but clamps an out-of-range wall clock to 48 bits of milliseconds.
fn from_wall(wall: WallMs) -> Hlc {
    Hlc::from_wall(WallMs(wall.0.min(u64::MAX >> 16)))
}

fn ahead(hlc: Hlc, milliseconds: u64) -> Hlc {
    Hlc(hlc.0.saturating_add(milliseconds << 16))
}
