//! Whether this server is in touch with the majority, which it proves to itself by linearizable
//! reads. That it knows a leader proves nothing: a server that is cut off may go on believing in
//! one, or in itself. Knows nothing of what ends with the lease.

use std::time::Duration;

use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use swell_model::{cluster::Cluster, tables::TablesError};
use swell_raft::{Node, View};

/// Several elections long, and short enough for a runner to find another server within its grace.
const LEASE: Duration = Duration::from_secs(10);

const RENEW_EVERY: Duration = Duration::from_secs(1);
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// The right of this server to serve sessions and streams, and to run the leader's actors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lease {
    /// The server has just started, and its state may be of any age.
    Requested,
    /// The cluster had this revision when the lease was renewed.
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

/// Renews the lease again and again.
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
        // The only server sends nobody away, however slow it is.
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
