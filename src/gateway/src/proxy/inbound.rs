//! The state that all requests on one client connection share.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use tokio::sync::OwnedSemaphorePermit;

use crate::{capacity::slot::Slot, protocol::headers::Peer, telemetry::measure::Meters};
use swell_values::service::ServiceKey;

/// A client's connection, counted while it or its tunnel is open.
#[derive(Debug)]
pub struct Inbound {
    pub peer: Peer,
    pub slot: Arc<Slot>,
    /// Whether its last request has a body that was not read to its end.
    pub is_uploading: Arc<AtomicBool>,
    /// The service that gets every request, or `None` to route by host.
    pub pinned: Option<Arc<ServiceKey>>,
    /// Whether it came from a target, through an internal port.
    pub is_internal: bool,
    meters: Arc<Meters>,
    _permit: OwnedSemaphorePermit,
}

impl Inbound {
    /// A connection from `peer` to a listener that serves `pinned`, or any service if that is
    /// `None`. The connection holds `permit` until it ends.
    pub fn new(
        peer: Peer,
        pinned: Option<Arc<ServiceKey>>,
        meters: Arc<Meters>,
        slot: Arc<Slot>,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        meters.connections.fetch_add(1, Relaxed);
        Self {
            peer,
            slot,
            is_uploading: Arc::default(),
            pinned,
            is_internal: false,
            meters,
            _permit: permit,
        }
    }
}

impl Drop for Inbound {
    fn drop(&mut self) {
        self.meters.connections.fetch_sub(1, Relaxed);
    }
}
