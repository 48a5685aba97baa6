//! The API's view of an attempt's egress ledger: the record of its outbound network traffic.

use serde::{Deserialize, Serialize};
use swell_records::build::egress::{EgressEntry, EgressLedger, EgressOutcome};
use utoipa::ToSchema;

use crate::open::Open;

/// Outbound network traffic of an attempt.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct EgressView {
    /// Every host that the attempt reached, and the first hosts that it failed to reach.
    pub entries: Vec<EgressEntryView>,
    /// Number of further failed connections that are not listed in `entries`.
    pub omitted: u64,
    /// Whether the record is incomplete because the traffic of a phase is unknown.
    pub incomplete: bool,
}

/// All connections to one host and port that had the same outcome.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct EgressEntryView {
    /// Host name or IP address. In a build with secrets, names that are not on the allowed list
    /// appear as `*`.
    pub host: String,
    /// TCP port. Null for a DNS lookup.
    pub port: Option<u16>,
    /// Outcome of these connections or lookups.
    #[schema(value_type = EgressOutcome)]
    pub outcome: Open<EgressOutcome>,
    /// Number of connections or lookups.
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
            outcome: Open::Known(entry.outcome),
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
