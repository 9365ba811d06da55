//! Runs a pipeline's requests under the client lease (`node/clients/lease.rs`).

use super::Pipeline;
use crate::node::clients::lease::ClientLease;
use crate::protocol::client_lease::LAPSE_US;
use crate::replication::{Router, travel_ms};
use crate::session::{Confirmation, Session};

impl Pipeline {
    /// Tells the router when writes may begin. False: the client's lease has lapsed, so nothing may run.
    #[inline]
    pub(super) fn apply_lease(&self, session: &Session, router: &mut Router<'_>) -> bool {
        !ClientLease(&self.worker.node).is_on() || self.limit_writes(session, router)
    }

    #[inline(never)]
    fn limit_writes(&self, session: &Session, router: &mut Router<'_>) -> bool {
        let lease = ClientLease(&self.worker.node);
        // A stall after this reading makes the writes late. The lease shows an earlier one.
        let now_us = self.worker.node.mono_us();
        if lease.applies_to(&session.handle) {
            let is_confirmed =
                matches!(session.confirmation, Confirmation::Until(until_us) if now_us < until_us);
            let deadline_us = now_us + LAPSE_US + travel_ms(self.input.len()) * 1_000;
            router.set_lease(deadline_us, is_confirmed);
        }
        lease.covers(&session.handle)
    }

    /// Confirms the lease if a write waits for that.
    pub(super) async fn confirm_lease(&self, session: &mut Session) {
        if session.confirmation == Confirmation::Wanted {
            Box::pin(self.worker.confirm_lease()).await;
            session.confirmation = Confirmation::Until(self.worker.node.mono_us() + LAPSE_US);
        }
    }
}
