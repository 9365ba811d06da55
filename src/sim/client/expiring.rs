//! A workload of expiring values.
//!
//! Clocks are off by up to an hour, so a value with a short TTL may disappear at any time. One with a TTL of ten hours
//! must stay.

use super::Client;
use crate::env::clock::simulated_ms;
use crate::sim::history::What;
use crate::sim::link::ended;

/// Ten hours, in seconds.
pub(super) const FAR: &str = "36000";

impl Client {
    pub(super) async fn expiring(&mut self, key: &str) {
        match self.rng.below(10) {
            0..3 => self.get(key).await,
            3..5 => self.set(key).await,
            5 => self.set_until(key, "EX", FAR).await,
            6..8 => {
                let ms = 200 + self.rng.below(3_000);
                self.set_until(key, "PX", &ms.to_string()).await;
            }
            _ => self.prolong(key).await,
        }
    }

    /// Sets a distant expiry time or removes the TTL. Neither may change the value.
    pub(super) async fn prolong(&mut self, key: &str) {
        let words: &[&str] = match self.rng.below(2) {
            0 => &["EXPIRE", key, FAR],
            _ => &["PERSIST", key],
        };
        drop(self.command(words).await);
    }

    pub(in crate::sim) async fn set_until(&mut self, key: &str, unit: &str, time: &str) {
        let (from, value) = (simulated_ms(), self.name());
        let reply = self.command(&["SET", key, &value, unit, time]).await;
        let what = if time == FAR {
            What::Put { value, seen: None }
        } else {
            What::Passing { value, seen: None }
        };
        self.note(key, from, what, ended(&reply));
    }
}
