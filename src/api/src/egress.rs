//! The API's view of the egress ledger of an attempt.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use swell_model::build::egress::{EgressEntry, EgressLedger, EgressOutcome};

/// Traffic between an attempt and the outside.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct EgressView {
    /// Every host that it reached, and the first that it failed to reach.
    pub entries: Vec<EgressEntryView>,
    /// Number of further tries that failed.
    pub omitted: u64,
    /// Whether the traffic of a phase is unknown.
    pub incomplete: bool,
}

/// All tries to reach one host and port that ended alike.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct EgressEntryView {
    /// Name or address; `*` for the unlisted names of a build with secrets.
    pub host: String,
    /// TCP port; null for the look-up of a name.
    pub port: Option<u16>,
    /// End of the tries.
    pub outcome: EgressOutcome,
    /// Number of connections or look-ups.
    pub count: u64,
    /// Bytes from the build to the host.
    pub sent_bytes: u64,
    /// Bytes from the host to the build.
    pub received_bytes: u64,
}

impl EgressView {
    pub(super) fn of(ledger: &EgressLedger) -> Self {
        let view = |entry: &EgressEntry| EgressEntryView {
            host: entry.host.clone(),
            port: entry.port,
            outcome: entry.outcome,
            count: entry.count,
            sent_bytes: entry.sent_bytes,
            received_bytes: entry.received_bytes,
        };
        Self {
            entries: ledger.entries.iter().map(view).collect(),
            omitted: ledger.omitted,
            incomplete: ledger.is_incomplete,
        }
    }
}
