//! The listeners at which services call each other. Each callable service has its own port, so no
//! header can lead a caller to another service.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use swell_records::domain::internal_address;
use swell_values::service::ServiceKey;
use tokio::{net::TcpListener, runtime::Handle, sync::Semaphore, task::JoinSet, time::sleep};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::{
    front::{Entrance, Front},
    listen::{accept, listen},
};
use crate::{proxy::Proxy, routes::table::TableHandle};

/// The delay before a port that was in use is tried again.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// Opens and closes the ports of the internal range as the table changes.
pub struct InternalListeners {
    /// The first address of the range.
    pub first: SocketAddr,
    pub table: TableHandle,
    pub proxies: Vec<(Handle, Arc<Proxy>)>,
    pub permits: Arc<Semaphore>,
    pub drain_timeout: Duration,
}

impl InternalListeners {
    /// Serves until `stop`, and then waits for the requests in flight.
    pub async fn run(self, stop: CancellationToken) {
        let this = Arc::new(self);
        let mut changes = this.table.watch();
        let mut open: BTreeMap<ServiceKey, (u16, DropGuard)> = BTreeMap::new();
        let mut listeners = JoinSet::new();

        loop {
            let sites = Arc::clone(&this.table.load().names.sites);
            let wanted = &sites.internal.services;
            open.retain(|service, (offset, _)| wanted.get(service).copied() == Some(*offset));
            for (service, offset) in wanted {
                if !open.contains_key(service) {
                    let close = stop.child_token();
                    listeners.spawn(Arc::clone(&this).serve(
                        service.clone(),
                        *offset,
                        close.clone(),
                    ));
                    open.insert(service.clone(), (*offset, close.drop_guard()));
                }
            }
            while listeners.try_join_next().is_some() {}

            let changed =
                changes.wait_for(|_| !Arc::ptr_eq(&sites, &this.table.load().names.sites));
            if stop.run_until_cancelled(changed).await.is_none() {
                break;
            }
        }
        listeners.join_all().await;
    }

    async fn serve(self: Arc<Self>, service: ServiceKey, offset: u16, close: CancellationToken) {
        let Some(address) = internal_address(self.first, offset) else { return };
        let Some(listener) = close.run_until_cancelled(bind(address, &service)).await else {
            return;
        };

        let entrance = Entrance { service: Some(Arc::new(service)), tls: None, is_internal: true };
        let fronts = Front::for_each_thread(&self.proxies, &entrance);
        accept(listener, fronts, Arc::clone(&self.permits), self.drain_timeout, close).await;
    }
}

/// Waits until `address` can be bound.
async fn bind(address: SocketAddr, service: &ServiceKey) -> TcpListener {
    let mut is_reported = false;
    loop {
        match listen(address) {
            Ok((listener, _)) => return listener,
            Err(_) if is_reported => {}
            Err(error) => tracing::error!(%service, %error, "failed to open an internal port"),
        }
        is_reported = true;
        sleep(RETRY_AFTER).await;
    }
}
