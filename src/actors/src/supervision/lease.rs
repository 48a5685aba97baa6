//! Tracks whether this server is in contact with the majority, which it verifies with linearizable
//! reads. Knowing a leader is no proof: a partitioned server may still believe that another server,
//! or it itself, is the leader.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use swell_raft::{Node, View};
use swell_records::{cluster::Cluster, tables::TablesError};

/// Duration of the lease. It spans several elections, but is short enough for a runner to find
/// another server within its grace period.
const LEASE: Duration = Duration::from_secs(10);

const RENEW_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The right of this server to serve sessions and streams, and to run the leader's actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lease {
    /// The server has just started, and its state may be of any age.
    Requested,
    /// The lease is valid. The cluster had this revision when it was last renewed.
    Held {
        revision: u64,
    },
    Expired,
}

impl Lease {
    /// The lease with which `node` starts.
    pub fn initial(node: &Node) -> Self {
        if node.peers().is_some() { Lease::Requested } else { Lease::Held { revision: 0 } }
    }
}

/// Renews the lease in a loop.
pub(crate) async fn renew(node: Node, lease: watch::Sender<Lease>) -> Result<(), TablesError> {
    let Some(peers) = node.peers() else { return Ok(()) };
    loop {
        let Ok(view) = timeout(LEASE, latest_view(&node)).await else {
            if lease.send_replace(Lease::Expired) != Lease::Expired {
                tracing::warn!("lost touch with the majority, ending sessions and streams");
            }
            continue;
        };
        if lease.send_replace(Lease::Held { revision: Cluster::load(&view)?.revision })
            == Lease::Expired
        {
            tracing::info!("in touch with the majority again");
        }
        drop(view);
        sleep(RENEW_EVERY).await;
        // A single server needs no renewal, and never sends machines away however slow it is.
        if peers.addresses().wait_for(|members| members.keys().ne([&peers.id()])).await.is_err() {
            return Ok(());
        }
    }
}

async fn latest_view(node: &Node) -> View {
    loop {
        if let Ok(view) = node.linearizable_view().await {
            return view;
        }
        sleep(RETRY_AFTER).await;
    }
}
