//! Chooses the gateways through which a service is called.

use std::{collections::BTreeSet, net::SocketAddr};

use swell_records::{
    domain::{CallableService, GatewayFrontend, INTERNAL_PORTS, internal_address},
    fleet::{PortRange, RegisteredGateway},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, TablesError},
};
use swell_wire::names::{Destination, Names};

/// The most gateways that carry the calls of one service.
const GATEWAYS_MAX: usize = 8;

/// The listeners of all gateways.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Gateways {
    all: Vec<GatewayFrontend>,
    /// The names of those that have a session.
    connected: BTreeSet<String>,
}

impl Gateways {
    /// Reads every gateway.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut connected = BTreeSet::new();
        tables.for_each(Scan::all(), |gateway: RegisteredGateway| {
            if gateway.disconnected_at.is_none() {
                connected.insert(gateway.name);
            }
        })?;
        Ok(Self { all: tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?, connected })
    }

    /// The addresses at which `callable` is called. A gateway on loopback or without a session is
    /// used only if there is no better one.
    pub fn addresses(&self, callable: &CallableService) -> Vec<SocketAddr> {
        let mut ranked = Vec::new();
        for one in self.all.iter().filter(|one| one.serves.contains(&callable.service)) {
            let Some(first) = one.frontend.internal else { continue };
            let rank = (first.ip().is_loopback(), !self.connected.contains(&one.gateway));
            ranked.extend(internal_address(first, callable.offset).map(|address| (rank, address)));
        }
        let Some(best) = ranked.iter().map(|(rank, _)| *rank).min() else { return Vec::new() };
        ranked.retain(|(rank, _)| *rank == best);

        // Each service begins with another gateway, which spreads the calls over all of them.
        let start = usize::from(callable.offset) % ranked.len();
        ranked.rotate_left(start);
        ranked.into_iter().take(GATEWAYS_MAX).map(|(_, address)| address).collect()
    }

    pub(super) fn destination(&self, callable: &CallableService) -> Destination {
        let addresses = self.addresses(callable);
        let ports = callable.exposure.ports.iter().map(|port| (*port, addresses.clone()));
        Destination { ports: ports.collect() }
    }

    /// The public and internal listeners, which every target's filter must know.
    pub fn listeners(&self) -> Names {
        let mut names = Names::default();
        for GatewayFrontend { frontend, .. } in &self.all {
            for mut public in frontend.http.into_iter().chain(frontend.https) {
                if public.ip().is_unspecified()
                    && let Some(internal) = frontend.internal
                {
                    public.set_ip(internal.ip());
                }
                names.gateways.push(public);
            }

            if let Some(internal) = frontend.internal {
                let first = internal.port();
                let last = first.saturating_add(INTERNAL_PORTS - 1);
                names.gateway_ports.push((internal.ip(), PortRange { first, last }));
            }
        }
        names
    }
}
