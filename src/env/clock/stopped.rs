//! The monotonic clocks of simulated machines that have stood still.
//!
//! All machines share the runtime's clock, so each subtracts the time that it has missed. A machine is identified by
//! the offset of its wall clock. Tokio's own timeouts still follow the runtime.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use tokio::time::Instant;

thread_local! {
    static PAUSES: RefCell<Vec<(Arc<AtomicU64>, Duration)>> = const { RefCell::new(Vec::new()) };
    /// The time that the running machine has missed.
    static CURRENT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(super) fn forget() {
    PAUSES.take();
    CURRENT.take();
}

/// Records that a machine's clock has stood still for this long.
pub(crate) fn add(machine: &Arc<AtomicU64>, length: Duration) {
    PAUSES.with_borrow_mut(|pauses| pauses.push((Arc::clone(machine), length)));
}

fn missed(machine: &Arc<AtomicU64>) -> Duration {
    PAUSES.with_borrow(|pauses| {
        let own = pauses.iter().filter(|(of, _)| Arc::ptr_eq(of, machine));
        own.map(|(_, length)| *length).sum()
    })
}

/// Runs a machine's tasks, whose sleeps then follow its clock.
pub(crate) fn on_machine<T>(machine: &Arc<AtomicU64>, run: impl FnOnce() -> T) -> T {
    CURRENT.set(missed(machine));
    let result = run();
    CURRENT.take();
    result
}

pub(super) fn now(machine: &Arc<AtomicU64>) -> std::time::Instant {
    (Instant::now() - missed(machine)).into_std()
}

pub(super) async fn sleep(duration: Duration) {
    let mut missed = CURRENT.get();
    let mut timer = std::pin::pin!(tokio::time::sleep(duration));
    loop {
        timer.as_mut().await;
        let more = CURRENT.get().saturating_sub(missed);
        if more.is_zero() {
            return;
        }
        missed += more;
        let deadline = timer.deadline() + more;
        timer.as_mut().reset(deadline);
    }
}
