//! The API's views of how artifacts reach targets. The numbers come from the agents' reports, which
//! servers keep only in memory.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{
    reason,
    targets::{NAMED_MAX, TargetSet, name_of},
};
use swell_model::{
    distribution::{FetchedBytes, Spread},
    fleet::connected,
    rollout::{Rollout, TargetSample},
    tables::{ReadTables, TablesError},
    units::ByteSize,
};

/// Progress of distributing a rollout's artifact.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SpreadView {
    /// The other fields summarized in a sentence. Null if no agent has reported yet, or if the
    /// servers have restarted since the reports.
    pub summary: Option<String>,
    /// Number of targets in the rollout's plan.
    pub targets: u64,
    /// Number of planned targets that have the whole artifact.
    pub complete: u64,
    /// Bytes that targets received from the servers.
    pub server_bytes: u64,
    /// Bytes that targets received from regional caches.
    pub cache_bytes: u64,
    /// Bytes that targets received from each other.
    pub peer_bytes: u64,
    /// Reachability of the agents' peer ports during this rollout.
    pub ports: PeerPortsView,
}

/// Reachability of the peer ports of targets and caches, as reported by other agents.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PeerPortsView {
    /// Number of targets whose ports answered.
    pub open: u64,
    /// Connected targets whose ports were tried and never answered.
    pub blocked: TargetSet,
    /// One warning for each problem that an operator should fix.
    pub warnings: Vec<PeerWarningView>,
}

/// A problem that slows down distribution.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PeerWarningView {
    /// The problem, in a sentence.
    pub text: String,
    /// Advice on fixing the problem.
    pub hint: String,
}

impl SpreadView {
    /// The view of `rollout`, whose agents reported `spread`.
    pub fn of<T: ReadTables>(
        tables: &T,
        rollout: &Rollout,
        spread: Option<Spread>,
    ) -> Result<Self, TablesError> {
        let is_known = spread.is_some();
        let spread = spread.unwrap_or_default();
        let planned = rollout.plan.targets();
        // A target that runs the release must have the artifact. Count it even if its report was
        // lost in a server restart.
        let targets = planned.len();
        let complete = planned.intersection_len(&(&spread.complete | &rollout.sets.healthy));
        let FetchedBytes { servers, caches, peers } = spread.bytes;
        let sources = [(servers, "the servers"), (caches, "caches"), (peers, "peers")]
            .into_iter()
            .filter(|(bytes, _)| *bytes > 0);
        let sources: Vec<String> =
            sources.map(|(bytes, source)| format!("{} from {source}", ByteSize(bytes))).collect();
        let sources =
            if sources.is_empty() { "nothing was fetched".to_owned() } else { sources.join(", ") };

        Ok(Self {
            summary: is_known.then(|| format!("on {complete} of {targets} targets; {sources}")),
            targets,
            complete,
            server_bytes: servers,
            cache_bytes: caches,
            peer_bytes: peers,
            ports: PeerPortsView::of(tables, &spread)?,
        })
    }
}

impl PeerPortsView {
    /// The view of the ports that the agents report in `spread`.
    pub fn of<T: ReadTables>(tables: &T, spread: &Spread) -> Result<Self, TablesError> {
        let blocked = spread.blocked(&connected(tables)?);
        let mut warnings = Vec::new();
        if !blocked.is_empty() {
            let names = reason::targets(&TargetSample::of(tables, &blocked)?);
            warnings.push(PeerWarningView {
                text: format!("other agents cannot reach the peer port of {names}, so artifacts spread more slowly"),
                hint: "allow TCP between the agents of a region on their `peer_port`, which is 7402 by default".to_owned(),
            });
        }

        for (peer, by) in &spread.dropped {
            let peer = name_of(tables, *peer)?;
            let by = name_of(tables, *by)?;
            warnings.push(PeerWarningView {
                text: format!("{by} dropped {peer} as a source, because it sent wrong bytes; none of them were used"),
                hint: format!("check the memory of {peer}, and revoke its token if somebody may have broken into it"),
            });
        }

        Ok(Self {
            open: spread.reached.len(),
            blocked: TargetSet::of(tables, &blocked, NAMED_MAX)?,
            warnings,
        })
    }
}
