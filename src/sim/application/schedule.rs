//! Overlapping faults, with requests at the moments that matter: as a fault begins or ends, and as the seats move.
//!
//! Each request has a client of its own. So stuck requests do not hold back the others, and a run has a fixed cost.

use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};

use super::Run;
use crate::env::net::simulated::Host;
use crate::sim::operate::{Change, present};
use crate::sim::plan::Fault;
use crate::sim::strike::{end_fault, strike};

/// A commit that starts within this time before a fault can be in any of its phases.
const COMMIT_MS: u64 = 30;

/// The seats have usually moved this long after a fault.
const FAILOVER_MS: usize = 1_200;

/// Each element of `outages` holds faults that begin and end together. Returns when all faults and requests have ended.
pub(super) async fn drive<S: 'static>(
    run: &Rc<Run>,
    outages: Vec<Vec<Fault>>,
    state: &Rc<S>,
    step: impl AsyncFn(&S, &Run, Host) + Copy + 'static,
) {
    let (mut tasks, mut times_ms, mut begins_ms) = (Vec::new(), Vec::new(), COMMIT_MS);
    for faults in outages {
        let lasts_ms = match run.below(4) {
            0 => 10 + run.below(500),
            1 => 2_000 + run.below(4_000),
            _ => 500 + run.below(1_500),
        };
        let ends_ms = begins_ms + lasts_ms as u64;
        for (count, from_ms, span_ms) in [
            (10, begins_ms - COMMIT_MS, COMMIT_MS as usize + 5),
            (6, begins_ms, FAILOVER_MS),
            (4, begins_ms, lasts_ms),
            (5, ends_ms - COMMIT_MS, 3 * COMMIT_MS as usize),
            (5, ends_ms, FAILOVER_MS),
        ] {
            times_ms.extend((0..count).map(|_| from_ms + run.below(span_ms) as u64));
        }
        tasks.extend(
            faults
                .into_iter()
                .map(|fault| inflict(run, fault, begins_ms, lasts_ms as u64)),
        );
        begins_ms = match run.below(4) {
            0 => begins_ms + run.below(FAILOVER_MS) as u64,
            1 => ends_ms + run.below(50) as u64,
            _ => ends_ms + 500 + run.below(3_000) as u64,
        };
    }
    for after_ms in times_ms {
        let (run, state) = (Rc::clone(run), Rc::clone(state));
        tasks.push(spawn_local(async move {
            run.cluster.wait_ms(after_ms).await;
            let node = *run.pick(&present(&run.cluster.machines));
            step(&state, &run, node).await;
        }));
    }
    for task in tasks {
        task.await.expect("a client does not panic");
    }
}

fn inflict(run: &Rc<Run>, fault: Fault, after_ms: u64, lasts_ms: u64) -> JoinHandle<()> {
    let run = Rc::clone(run);
    spawn_local(async move {
        run.cluster.wait_ms(after_ms).await;
        if strike(&run.cluster.machines, &fault) {
            run.count(fault.name());
            run.log(&format!("{fault:?} for {lasts_ms} ms"));
        }
        run.cluster.wait_ms(lasts_ms).await;
        end_fault(&run.cluster.machines, &fault);
    })
}

/// Applies membership changes, each after its delay.
pub(super) async fn operate(run: &Run, changes: Vec<(Duration, Change)>) {
    let names = changes.iter().map(|(_, change)| change.name());
    names.for_each(|name| run.count(name));
    let lines = run
        .cluster
        .operate(run.below(usize::MAX) as u64, changes)
        .await;
    run.outcome.borrow_mut().log.extend(lines);
}
