//! The outages of application runs. Each affects a minority of the nodes, or leaves only a minority running.

use super::Run;
use crate::env::net::simulated::{Host, with};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// A network partition that holds bytes back. Its links heal one by one and deliver them.
    DelayingCut,
    /// A network partition that breaks its connections and loses their bytes.
    LosingCut,
    Pause,
    Crash,
    /// All nodes stop, and a minority starts long before the others.
    ColdStart,
}

impl Outage {
    pub(super) fn draw(run: &Run) -> Self {
        match run.below(8) {
            0..3 => Self::DelayingCut,
            3 => Self::LosingCut,
            4 => Self::Pause,
            5 => Self::Crash,
            _ => Self::ColdStart,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::DelayingCut => "delaying cut under load",
            Self::LosingCut => "losing cut under load",
            Self::Pause => "pause under load",
            Self::Crash => "kill -9 under load",
            Self::ColdStart => "cold start of a minority",
        }
    }

    /// Injects the outage, and returns when it is over.
    pub(super) async fn inflict(self, run: &Run, lasts_ms: u64) {
        let (cluster, count, first) = (&run.cluster, run.cluster.count, run.any_node());
        let mut minority = vec![first];
        if count > 3 && !matches!(self, Self::Pause | Self::Crash) {
            minority.push((first + 1 + run.below(usize::from(count) - 1) as Host) % count);
        }
        run.log(&format!("{self:?} of {minority:?} for {lasts_ms} ms"));
        run.count(self.name());
        match self {
            Self::DelayingCut | Self::LosingCut => {
                cluster.part(&minority);
                cluster.wait_ms(lasts_ms).await;
                let mut links = cluster.across(&minority);
                while !links.is_empty() {
                    let (one, other) = links.swap_remove(run.below(links.len()));
                    if self == Self::LosingCut {
                        cluster.reset(one, other);
                    }
                    with(|network| {
                        network.heal(one, other);
                        network.heal(other, one);
                    });
                    cluster.wait_ms(run.below(40) as u64).await;
                }
            }
            Self::Pause => cluster.stand_still(first, lasts_ms).await,
            Self::Crash => {
                cluster.kill(first);
                cluster.wait_ms(lasts_ms).await;
                cluster.start(first);
            }
            Self::ColdStart => {
                (0..count).for_each(|node| cluster.kill(node));
                minority.iter().for_each(|node| cluster.start(*node));
                cluster.wait_ms(lasts_ms).await;
                (0..count).for_each(|node| cluster.start(node));
            }
        }
    }
}
