//! State that went back. Without a new generation, as after a snapshot of a disk, what agents and gateways follow would never be replaced. With
//! one, gateways know better than state until the fleet has reported. Knows nothing of sessions.

use std::time::Duration;

use swell_model::{backup::has_fleet_reported, cluster::Cluster, rollout::assignment::StateVersion, wire::Refusal};
use swell_raft::Node;

/// What to do about [`Refusal::AheadOfCluster`], for the server's log.
pub(super) const WAY_OUT: &str = "if this data folder is an older copy, stop the servers and run `swell cluster recover` on one";

/// The refusal of whoever follows a state that the cluster never agreed on. `None` for a server that only lags; one that reaches no
/// majority cannot tell.
pub(super) async fn refusal(node: &Node, following: StateVersion) -> Option<Refusal> {
    let view = node.linearizable_view().await.ok()?;
    let cluster = StateVersion { cluster: Cluster::load(&view).ok()?.generation, index: view.applied() };
    (cluster < following).then_some(Refusal::AheadOfCluster { following, cluster })
}

/// The longest that a gateway waits for the fleet's reports: longer than a target takes to be declared lost.
const REPORTS_AWAITED_MAX: Duration = Duration::from_secs(90);

/// The log index from which routes are good for a gateway that holds those of `held` and has `waited`. `None` while it should keep its own.
pub(super) fn first_routes(node: &Node, held: StateVersion, waited: Duration) -> Option<u64> {
    let view = node.view();
    let cluster = Cluster::load(&view).ok()?;
    if held == StateVersion::default() || held.cluster >= cluster.generation {
        return Some(0);
    }
    (waited > REPORTS_AWAITED_MAX || has_fleet_reported(&view).ok()?).then_some(cluster.revision)
}
