//! State that went back. Without a new generation, as after a snapshot of a disk, what agents and
//! gateways follow would never be replaced. Knows nothing of sessions.

use swell_model::{cluster::Cluster, rollout::assignment::StateVersion, wire::Refusal};
use swell_raft::Node;

/// What to do about [`Refusal::AheadOfCluster`], for the server's log.
pub(crate) const WAY_OUT: &str = "if this data directory is an older copy, stop the servers and run `swell cluster recover` on one";

/// The refusal of whoever follows a state that the cluster never agreed on. `None` for a server
/// that only lags; one that reaches no majority cannot tell.
pub(crate) async fn refusal(node: &Node, following: StateVersion) -> Option<Refusal> {
    let view = node.linearizable_view().await.ok()?;
    let cluster =
        StateVersion { cluster: Cluster::load(&view).ok()?.generation, index: view.applied() };
    (cluster < following).then_some(Refusal::AheadOfCluster { following, cluster })
}
