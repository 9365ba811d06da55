//! Public paths of earlier releases, re-exported from where the modules are now.
//!
//! These keep programs that use the library compiling. Code in this crate uses the current paths.

pub(crate) mod decimal;
mod methods;

/// Now [`crate::protocol`].
pub mod coordinator {
    pub use crate::protocol::anti_entropy as antientropy;
    pub use crate::protocol::collection_sync as cells;
    pub use crate::protocol::gc as floor;
    pub use crate::protocol::hints;
    pub use crate::protocol::missed_keys as missed;
    pub use crate::protocol::partition_sync as exchange;
    pub use crate::protocol::rebalance as transition;
    pub use crate::protocol::seat;
    pub use crate::protocol::throttle as admission;
}

/// Earlier names in [`crate::replication`], which re-exports them.
pub(crate) mod replication {
    pub use crate::replication::{
        DataPlane as Plane, DeferredAnswer as Late, DeliveryStatus as Fate,
        ForwardedRequest as Ask, Members as Whom, NodeRequest as Question, PendingReplies as Pass,
        RetryState as Anew, Router as Hook, SavedSession as Asked,
    };
}

/// Words of RPCs, which [`crate::replication::rpc`] re-exports, and earlier names of its methods.
pub(crate) mod rpc {
    use crate::node::replication::routing_table::NodeIndex;
    use crate::replication::{DataPlane, Members};

    macro_rules! words {
        ($($name:ident $word:literal)*) => {$(
            #[doc = $word]
            pub const $name: &[u8] = $word.as_bytes();
        )*};
    }

    words! {
        COUNT "count" PRINT "print" FIX "fix" MARK "mark" HASHES "hashes" FLOORS "floors" AGREED "agreed"
        REACHED "reached" PEERS "peers" OWNERS "owners" DISK "disk" WHOLE "whole" ENTER "enter" LEAVE "leave"
        INVITE "invite" EXCHANGE "exchange" CELLS "cells" URGENT "urgent" GIVES "gives"
    }

    #[doc(hidden)]
    impl DataPlane {
        pub fn whom(&self) -> Members {
            self.members()
        }

        pub fn whom_to_tell(&self) -> Vec<NodeIndex> {
            self.publish_targets()
        }
    }
}

/// Earlier names in [`crate::node::replication::routing_table`], which re-exports them.
pub(crate) mod routing_table {
    pub use crate::node::replication::routing_table::{NodeInfo as Known, RoutingTable as View};
}

/// An earlier name in [`crate::node::control::heartbeats`], which re-exports it.
pub(crate) mod heartbeats {
    pub use crate::node::control::heartbeats::Heartbeats as Pulses;
}

/// An earlier name in [`crate::node::control::settings`], which re-exports it.
pub(crate) mod settings {
    pub use crate::node::control::settings::FactUpdate as Said;
}

/// An earlier name in [`crate::node::replication::outbox`], which re-exports it.
pub(crate) mod outbox {
    pub use crate::types::KeyRef as Named;
}

/// An earlier name in [`crate::record::counter`], which re-exports it.
pub(crate) mod counter {
    pub use crate::record::counter::Annotation as Seen;
}

/// An earlier method of [`crate::node::SeatEvents`].
mod seat_events {
    #[doc(hidden)]
    impl crate::node::SeatEvents {
        pub async fn some(&self) {
            self.wait().await;
        }
    }
}

/// Earlier names of the methods of [`crate::record::Collection`] that convert ranks.
mod ranks {
    use std::ops::Range;

    use crate::record::{Collection, Kind};

    #[doc(hidden)]
    impl Collection {
        pub fn rank_here(&self, kind: Kind, rank: usize) -> usize {
            self.loaded_rank(kind, rank)
        }

        pub fn ranks_here(&self, kind: Kind, ranks: Range<usize>) -> Range<usize> {
            self.loaded_ranks(kind, ranks)
        }

        pub fn ranks_of_all(&self, kind: Kind, here: Range<usize>) -> Range<usize> {
            self.overall_ranks(kind, here)
        }
    }
}

/// Earlier names in [`crate::node::storage`], which re-exports them.
pub(crate) mod storage {
    pub use crate::node::storage::DiskEngine as Durable;
}

/// Earlier names in [`crate::node`], which re-exports them.
pub(crate) mod node {
    pub use crate::node::clients::script_cache as scripts;
    pub use crate::node::control::admin_queue as desk;
    pub use crate::node::control::fault_injection as faults;
    pub use crate::node::control::heartbeats as pulse;
    pub use crate::node::control::rebalance as transfers;
    pub use crate::node::control::settings as facts;
    pub use crate::node::keyspace::collection::views as typed;
    pub use crate::node::keyspace::eviction as evict;
    pub use crate::node::keyspace::eviction::victims as eviction;
    pub use crate::node::keyspace::expiry as expire;
    pub use crate::node::keyspace::flushdb as flush;
    pub use crate::node::repair::anti_entropy::status as repairs;
    pub use crate::node::repair::gc as floors;
    pub use crate::node::repair::hints as handoff;
    pub use crate::node::repair::throttle as pacing;
    pub use crate::node::replication::outbox as fanout;
    pub use crate::node::replication::routing_table as view;
    pub use crate::node::sim_hooks::observer as witness;
    pub use crate::node::status::cluster_stats as report;
    pub use crate::node::status::doctor;
    pub use crate::node::status::latency;
    pub use crate::node::status::memory;
    pub use crate::node::status::slowlog;
    pub use crate::node::status::stats;
    pub use crate::node::storage as durable;
    pub use crate::node::{
        DiskEngine as Durable, RebuildState as Wholeness, SeatEvents as SeatNews,
        WriteBatch as Stage,
    };
}

/// Earlier methods of [`crate::node::Locked`], which are now those of `SyncView`.
mod sync_view {
    use std::borrow::Cow;

    use crate::node::repair::collection_sync::SyncView;
    use crate::node::{Locked, Place};
    use crate::record::Collection;
    use crate::version::{Floor, History};

    #[doc(hidden)]
    impl Locked<'_> {
        pub fn heard(&self, place: Place, key: &[u8]) -> History {
            SyncView(self).heard(place, key)
        }

        pub fn news(&self, place: Place, key: &[u8]) -> History {
            SyncView(self).news(place, key)
        }

        pub fn is_told_by_cells(&self, place: Place, key: &[u8]) -> bool {
            SyncView(self).is_large(place, key)
        }

        pub fn may_judge(&self, place: Place, key: &[u8], floor: &Floor) -> bool {
            SyncView(self).may_judge(place, key, floor)
        }

        pub fn cells(&self, place: Place, key: &[u8]) -> Cow<'_, Collection> {
            SyncView(self).cells(place, key)
        }
    }
}

/// Now [`crate::replication`].
pub mod cluster {
    pub use crate::control::routing_table as view;
    pub use crate::protocol::seat::seating::{Act, Seating};
    pub use crate::replication::rpc as inner;
    pub use crate::replication::*;
}
