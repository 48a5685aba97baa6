//! Decides how an artifact reaches thousands of targets: when each target fetches it, from which
//! source, and in which order of pieces. This module does no network or disk I/O.
//! docs/concepts/distribution.md explains the design.
//!
//! - `plan`: the plan that a server sends to an agent, and the rule for a target's role
//! - `neighbors`: the targets of a zone that exchange pieces
//! - `selector`, `piece_set`: the next piece to request
//! - `priority`: the priorities of competing fetches
//! - `ledger`: how far artifacts have spread, according to the agents' reports

mod ledger;
mod neighbors;
mod piece_set;
mod plan;
mod priority;
mod selector;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;

pub use self::{
    ledger::{FetchReport, FetchTotals, FetchedBytes, Ledger, Spread},
    neighbors::Neighborhood,
    piece_set::PieceSet,
    plan::{
        ArtifactRef, CACHE_UPLOAD_RATE, DistributionPlan, FetchRole, Participant, Peer,
        PlannedArtifact, Swarm, UPLOAD_RATE, fetch_role, is_fetched_by_all, spread_time,
        stall_spread_ms,
    },
    priority::{Urgency, early_requests_max, evicted},
    selector::{
        ANNOUNCE_EVERY_MS, CACHE_UPLOADS_MAX, Outcome, Request, Selector, Source, UPLOAD_WAIT_MS,
        UPLOADS_MAX,
    },
};
