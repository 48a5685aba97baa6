//! The egress ledger: the hosts that a build reached or failed to reach, how often, and with how
//! many bytes.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_pipeline_file::{DESTINATIONS_MAX, HOST_BYTES_MAX};
use utoipa::ToSchema;

/// Maximum number of entries for failed or refused connections. They have a separate limit, so that
/// a build cannot hide the hosts that it reached behind a flood of refusals.
const REFUSALS_MAX: usize = 16;

/// The outcome of a build's attempt to connect to a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum EgressOutcome {
    Reached,
    /// The build looked up a name that is not in its list of allowed hosts.
    NotListed,
    /// The TLS handshake or HTTP request named a different host than the one connected to, or hid
    /// the name.
    OtherHost,
    /// The host has only private addresses, and the runner's operator has not allowed it
    /// explicitly.
    PrivateAddress,
    /// The host is the runner's machine, a server or a metadata service.
    ProtectedAddress,
    /// The host has no address or did not answer.
    Unreachable,
    /// The site's proxy did not answer, or refused the connection.
    ProxyFailed,
}

impl EgressOutcome {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// All connection attempts to one host and port that had the same outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressEntry {
    pub host: String,
    /// The destination port. None for a name lookup.
    pub port: Option<u16>,
    pub outcome: EgressOutcome,
    /// Number of connections or lookups.
    pub count: u64,
    /// Bytes from the build to the host.
    pub sent_bytes: u64,
    pub received_bytes: u64,
}

impl EgressEntry {
    /// An entry for a single connection attempt that transferred no bytes.
    pub fn once(host: &str, port: Option<u16>, outcome: EgressOutcome) -> Self {
        Self { host: host.to_owned(), port, outcome, count: 1, sent_bytes: 0, received_bytes: 0 }
    }

    fn order(&self) -> (EgressOutcome, &str, Option<u16>) {
        (self.outcome, &self.host, self.port)
    }
}

/// The traffic of a phase or an attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EgressLedger {
    /// Sorted by outcome, host and port.
    pub entries: Vec<EgressEntry>,
    /// Number of connection attempts that are not listed because `entries` was full.
    pub omitted: u64,
    /// Whether the traffic of some phase is unknown, because its relay was killed or the phase ran
    /// without isolation.
    pub is_incomplete: bool,
}

impl EgressLedger {
    /// Adds `entry` to the ledger. The host may be arbitrary text, so it is sanitized for printing.
    pub fn add(&mut self, mut entry: EgressEntry) {
        let printable =
            |c: char| if c.is_ascii_alphanumeric() || "-_.*".contains(c) { c } else { '?' };
        entry.host = entry.host.chars().take(HOST_BYTES_MAX).map(printable).collect();
        let reached = self.entries.partition_point(|kept| kept.outcome == EgressOutcome::Reached);
        let is_full = match entry.outcome {
            EgressOutcome::Reached => reached >= DESTINATIONS_MAX,
            _ => self.entries.len() - reached >= REFUSALS_MAX,
        };

        match self.entries.binary_search_by(|kept| kept.order().cmp(&entry.order())) {
            Ok(index) => {
                let kept = &mut self.entries[index];
                kept.count = kept.count.saturating_add(entry.count);
                kept.sent_bytes = kept.sent_bytes.saturating_add(entry.sent_bytes);
                kept.received_bytes = kept.received_bytes.saturating_add(entry.received_bytes);
            }
            Err(_) if is_full => self.omitted = self.omitted.saturating_add(entry.count),
            Err(index) => self.entries.insert(index, entry),
        }
    }

    /// Adds everything in `other` to this ledger.
    pub fn merge(&mut self, other: Self) {
        self.omitted = self.omitted.saturating_add(other.omitted);
        self.is_incomplete |= other.is_incomplete;
        for entry in other.entries {
            self.add(entry);
        }
    }

    /// Cuts a ledger that a runner reported down to the limits of a stored one.
    pub fn bound(&mut self) {
        let reported = std::mem::take(self);
        self.merge(reported);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_refusals_is_counted_and_hides_nothing_that_was_reached() {
        let refused = |number| {
            EgressEntry::once(
                &format!("{number}\x1b{}", "é".repeat(999)),
                None,
                EgressOutcome::NotListed,
            )
        };
        let reached = EgressEntry {
            sent_bytes: u64::MAX,
            received_bytes: 2,
            ..EgressEntry::once("a.test", Some(1), EgressOutcome::Reached)
        };
        let entries = (0..1000).map(refused).chain([reached.clone(), reached.clone()]).collect();
        let mut ledger = EgressLedger { entries, ..EgressLedger::default() };
        ledger.bound();
        assert_eq!(
            (ledger.entries.len(), ledger.omitted),
            (REFUSALS_MAX + 1, 1000 - REFUSALS_MAX as u64)
        );
        assert_eq!(ledger.entries[0], EgressEntry { count: 2, received_bytes: 4, ..reached });
        assert_eq!(ledger.entries[1].host, format!("0{}", "?".repeat(HOST_BYTES_MAX - 1)));
    }

    #[test]
    fn merge_keeps_refusals_beside_what_was_reached_and_that_traffic_is_unknown() {
        let refused = |number| {
            EgressEntry::once(&format!("h{number:02}.test"), None, EgressOutcome::NotListed)
        };
        let reached = EgressEntry::once("a.test", Some(1), EgressOutcome::Reached);
        let entries = [reached].into_iter().chain((0..REFUSALS_MAX).map(refused)).collect();
        let phase = EgressLedger { entries, omitted: 0, is_incomplete: true };
        let mut total = EgressLedger::default();
        total.merge(phase.clone());
        total.merge(EgressLedger::default());
        assert_eq!(total, phase);
    }
}
