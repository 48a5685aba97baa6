//! Detects that the cluster's state has gone back in time without a new generation, as after
//! restoring a disk snapshot. Agents and gateways would then follow a newer state version, which
//! the cluster could never replace.

use swell_raft::Node;
use swell_records::cluster::Cluster;
use swell_wire::{desired::StateVersion, protocol::Refusal};

/// What to do about [`Refusal::AheadOfCluster`], for the server's log.
pub(crate) const WAY_OUT: &str = "if this data directory is an older copy, stop the servers and run `swell cluster recover` on one";

/// Returns the refusal for a machine that follows a state version which the cluster has not
/// reached. Returns `None` if this server merely lags, or if it cannot reach a majority to find
/// out.
pub(crate) async fn refusal(node: &Node, following: StateVersion) -> Option<Refusal> {
    let view = node.linearizable_view().await.ok()?;
    let cluster =
        StateVersion { cluster: Cluster::load(&view).ok()?.generation, index: view.applied() };
    (cluster < following).then_some(Refusal::AheadOfCluster { following, cluster })
}
