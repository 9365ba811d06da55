//! When what a worker has for other nodes leaves: with its group, as a rule. A frame costs both sides as much as ten
//! commands do, and until it comes the other side has nothing to do. So a long group is sent in pieces, and a short one
//! waits for more while many requests are under way (`docs/decisions/pace-of-frames.md`).

use std::pin::pin;
use std::time::Duration;

use super::Worker;
use crate::env::clock::sleep;

pub(in crate::server) static XS: [std::sync::atomic::AtomicU64; 4] = [const { std::sync::atomic::AtomicU64::new(0) }; 4];
pub(in crate::server) fn xs(i: usize) -> u64 { XS[i].load(std::sync::atomic::Ordering::Relaxed) }
pub(in crate::server) fn piece() -> usize { if xs(0) == 0 { usize::MAX } else { xs(0) as usize } }

/// With fewer that wait nothing is held back,
const CROWD: usize = 8;

/// and with more than so many no longer.
const CROWD_MAX: usize = 40;

/// Where nothing more comes, and no answer either.
const QUIET: Duration = Duration::from_millis(1);

impl Worker {
    /// So many commands have run. Once they are many, what they have for other nodes leaves: those work on it while the
    /// rest runs here.
    #[inline]
    pub(in crate::server) fn send_piece(&self, commands: usize) {
        self.unsent.set(self.unsent.get() + commands);
        if self.unsent.get() >= piece() {
            self.fan_out();
        }
    }

    /// Lets more requests join the group, for a moment after the last one has left.
    pub(super) async fn gather(&self) {
        if !self.gathers() {
            return;
        }
        let mut quiet = pin!(sleep(QUIET));
        while self.gathers() {
            tokio::select! {
                biased;
                () = self.wanted.notified() => {}
                () = &mut quiet => return,
            }
        }
    }

    fn gathers(&self) -> bool {
        let plane = self.plane.borrow();
        let crowd = plane.waiters();
        // What is to be logged may be what the answers wait for.
        let is_crowded = crowd >= CROWD && self.stage.borrow().is_empty();
        let time = Duration::from_micros(xs(3)) * crowd.min(CROWD_MAX) as u32;
        is_crowded && self.unsent.get() <= crowd && (xs(2) > 0 || plane.expects()) && self.node.clock.now() < self.sent.get() + time
    }
}
