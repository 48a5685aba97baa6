//! What all sessions of agents have at hand.

use std::sync::Arc;

use tokio::sync::{Semaphore, watch};

use super::{
    other_servers::OtherServers, reports::ReportsInbox, table::SessionTable, view::FleetView,
};
use crate::supervision::lease::Lease;
use swell_raft::Node;

/// The server, as a session sees it.
pub(super) struct Shared {
    pub node: Node,
    pub sessions: Arc<SessionTable>,
    pub view: Arc<FleetView>,
    pub reports: ReportsInbox,
    /// Sessions that may be opened at once.
    pub opening: Semaphore,
    /// Sessions that may read their target's reports from state at once.
    pub reading: Arc<Semaphore>,
    /// The id of this server.
    pub server: u64,
    pub lease: watch::Receiver<Lease>,
    pub others: Arc<OtherServers>,
}
