//! What routing does differently while a peer runs an earlier release.

use super::Chooser;
use super::forward::user_for_scripts;
use crate::membership::Capability;
use crate::node::replication::routing_table::NodeIndex;
use crate::replication::DataPlane;

impl DataPlane {
    pub(super) fn peer_supports(&self, peer: NodeIndex, wanted: Capability) -> bool {
        let known = self.view.node(peer);
        known.is_some_and(|known| known.capabilities.contains(wanted))
    }
}

impl Chooser<'_> {
    /// Whether the entry node must run a script, because `to` cannot apply its user's rules. If the link is full, the
    /// script first waits like any forwarded request.
    #[inline]
    pub(super) fn is_too_old_for_user(&self, to: NodeIndex) -> bool {
        self.session.login.restricted.is_some()
            && !self.plane.peer_supports(to, Capability::Users)
            && !self.plane.is_full(to)
            && user_for_scripts(self.session, self.request).is_some()
    }
}
