//! The clients of a server other than its agents: gateways and event watchers. Each reconnects when
//! its connection ends.

use std::time::Duration;

use tokio::{sync::watch, task::JoinSet, time::sleep};

use crate::{Error, api::Api, gateway, watcher};

const RECONNECT_AFTER: Duration = Duration::from_secs(1);

/// Clients that run until this is dropped, and the totals of each kind.
#[derive(Default)]
pub struct Clients {
    tasks: JoinSet<()>,
    routes: watch::Sender<gateway::Received>,
    events: watch::Sender<watcher::Received>,
}

/// What all clients have received so far.
#[derive(Debug, Clone, Copy)]
pub struct ClientTotals {
    pub route_frames: u64,
    pub events: u64,
}

impl Clients {
    /// Adds a gateway that serves every service. `api` must hold the token of the gateway `name`.
    pub fn add_gateway(&mut self, name: String, api: Api) {
        let routes = self.routes.clone();
        self.tasks.spawn(async move {
            loop {
                pause(gateway::run(api.server, &api.token, &name, &routes).await).await;
            }
        });
    }

    /// Adds a user who watches all events.
    pub fn add_watcher(&mut self, api: Api) {
        let events = self.events.clone();
        self.tasks.spawn(async move {
            loop {
                pause(watcher::run(&api, 0, &events).await).await;
            }
        });
    }

    /// Sums up what the clients received.
    pub fn totals(&self) -> ClientTotals {
        ClientTotals {
            route_frames: self.routes.borrow().frames,
            events: self.events.borrow().events,
        }
    }
}

async fn pause(ended: Result<(), Error>) {
    if let Err(error) = ended {
        tracing::warn!(%error, "client disconnected, connecting again");
    }
    sleep(RECONNECT_AFTER).await;
}
