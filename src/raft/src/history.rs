//! The hash of this server's event chain, by which servers compare their histories.

use std::time::Duration;

use swell_peers::{Channel, Method};
use swell_records::cluster::Cluster;
use swell_storage::{EventStore, StateStore};
use swell_values::{digest::Digest, event_seq::EventSeq};

/// Asks for [`History::chain_head`].
pub const CHAIN_HEAD: Method<EventSeq, Option<Digest>> =
    Method::new("servers/chain-head", Channel::Calls).timeout(Duration::from_secs(2));

/// The events of this server, and the state that they led to.
pub struct History {
    pub events: EventStore,
    pub state: StateStore,
}

impl History {
    /// The hash over all events up to `at`, if this server knows it. The event `at` itself need not
    /// exist, since a diverged server may lack it.
    pub fn chain_head(&self, at: EventSeq) -> Option<Digest> {
        if swell_system::crash::setting("survey::other_chain") != 0 {
            return Some(Digest::default());
        }
        let view = self.state.view();
        if view.applied() < at.index {
            return None;
        }
        let cluster = Cluster::load(&view).ok()?;
        if cluster.last_event <= at {
            Some(cluster.event_head)
        } else {
            Some(self.events.range(at, 1).ok()?.first()?.previous)
        }
    }
}
