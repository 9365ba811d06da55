//! Lets one job at a time write to a series on S3, which has no locks.
//!
//! A job stores a *claim*, and then lists the claims. If it finds another job's, it withdraws its own and tries again
//! later. That needs only consistent listings, and no conditional write. A claim is named by its time. The job keeps
//! renewing it, so the claim of a dead job expires.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use parking_lot::Mutex;

use crate::cli::admin::cleanup::Cleanup;
use crate::cli::admin::location::Location;
use crate::cli::admin::progress::note;
use crate::env::{Clock, rng, task};

/// The directory of the claims in a series.
const DIRECTORY: &str = ".claims";

const RENEW_INTERVAL: Duration = Duration::from_secs(20);

/// This outlasts the retries of a renewal, and a small difference between clocks.
const LIFETIME_MS: u64 = 120_000;

/// The longest pause between two attempts. It doubles up to the maximum.
const FIRST_PAUSE_MS: u64 = 500;
const MAX_PAUSE_MS: u64 = 10_000;

/// Dropping it lets the next job in.
pub(in crate::cli::admin) struct Claim {
    _stops_renewals: SyncSender<()>,
    _release: Cleanup,
}

#[derive(Clone)]
struct Job {
    claims: Location,
    id: String,
}

/// A claim that cannot be deleted expires.
fn withdraw(claim: &Location) {
    if let Err(error) = claim.delete() {
        note(&format!("{error:#}"));
    }
}

impl Job {
    fn write_claim(&self) -> anyhow::Result<Location> {
        let now = Clock::System.wall();
        let claim = self.claims.join(format!("{}-{}", now.0, self.id));
        claim.create(b"A backup is running.\n").map(|()| claim)
    }

    /// Whether another job has a claim. Deletes the expired ones.
    fn has_rival(&self) -> anyhow::Result<bool> {
        let mut has_rival = false;
        for name in self.claims.children()? {
            let parts = name.to_str().and_then(|it| it.split_once('-'));
            let Some((Ok(time_ms), id)) = parts.map(|it| (it.0.parse::<u64>(), it.1)) else {
                continue;
            };
            if Clock::System.wall().0.abs_diff(time_ms) > LIFETIME_MS {
                withdraw(&self.claims.join(&name));
            } else {
                has_rival |= id != self.id;
            }
        }
        Ok(has_rival)
    }

    fn claim(&self) -> anyhow::Result<Claim> {
        let held = Arc::new(Mutex::new(Some(self.write_claim()?)));
        let (job, renewed) = (self.clone(), Arc::clone(&held));
        let release = Cleanup::new(move || held.lock().take().iter().for_each(withdraw));
        let (stop, stopped) = sync_channel(0);
        let renew = move || {
            while stopped.recv_timeout(RENEW_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Some(claim) = &mut *renewed.lock() {
                    match job.write_claim() {
                        Ok(new) => withdraw(&std::mem::replace(claim, new)),
                        Err(error) => note(&format!("{error:#}")),
                    }
                }
            }
        };
        task::thread("claim", renew)?;
        Ok(Claim {
            _stops_renewals: stop,
            _release: release,
        })
    }
}

impl Claim {
    /// Waits until no other job has a claim on the series.
    pub(in crate::cli::admin) fn acquire(series: &Location) -> anyhow::Result<Self> {
        let job = Job {
            claims: series.join(DIRECTORY),
            id: format!("{:016x}", rng::random_u64()),
        };
        let mut longest_ms = FIRST_PAUSE_MS;
        loop {
            if !job.has_rival()? {
                let claim = job.claim()?;
                if !job.has_rival()? {
                    return Ok(claim);
                }
            }
            if longest_ms == FIRST_PAUSE_MS {
                note("waiting for another backup to finish");
            }
            std::thread::sleep(Duration::from_millis(rng::random_u64() % longest_ms));
            longest_ms = (2 * longest_ms).min(MAX_PAUSE_MS);
        }
    }
}
