//! The networks of a clone. Each private service has a namespace of its own, as it has on a target,
//! and all others share one that takes the place of the machine. A hub links them to each other.
//! None has a link to the real machine, so no rule has to keep anything in. Blocking.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    data::{error::DataError, stand_in::write_public},
    network::ClosedNetwork,
    state::journal::Instance,
};
use swell_sandbox::{hub::Hub, shim::PrivateNetwork};
use swell_values::ids::ServiceName;
use swell_wire::desired::DesiredRelease;

/// The number of the namespace that takes the place of the machine.
const MACHINE: u8 = 0;
/// The most members of a hub.
const MEMBERS_MAX: usize = 250;
/// A resolver to which no route leads (RFC 5737), so that each lookup fails at once, and counts.
const RESOLVER: &str = "nameserver 192.0.2.1\noptions attempts:1 timeout:1\n";

pub(super) struct Networks {
    hub: Hub,
    /// The address of the target, which services without a private network may bind.
    target: IpAddr,
    /// The private services. The number of each is its place, counted from 1.
    private: Vec<ServiceName>,
    members: BTreeMap<u8, Arc<ClosedNetwork>>,
    /// The member to which each name leads.
    names: BTreeMap<ServiceName, u8>,
}

impl Networks {
    /// A hub that has no members yet. `target` is the address of the real machine.
    pub fn create(target: IpAddr) -> io::Result<Self> {
        let hub = Hub::create()?;
        Ok(Self {
            hub,
            target,
            private: Vec::new(),
            members: BTreeMap::new(),
            names: BTreeMap::new(),
        })
    }

    /// Makes the names of the services of `release` known to the instances that start from now on.
    pub fn announce(&mut self, release: &DesiredRelease) -> io::Result<()> {
        for (name, service) in &release.services {
            let member = self.member_of(name, service.settings.is_private())?;
            self.names.insert(name.clone(), member);
        }
        Ok(())
    }

    fn member_of(&mut self, name: &ServiceName, is_private: bool) -> io::Result<u8> {
        if !is_private {
            return Ok(MACHINE);
        }
        let place = self.private.iter().position(|it| it == name).unwrap_or_else(|| {
            self.private.push(name.clone());
            self.private.len() - 1
        });
        let number = u8::try_from(place + 1).ok().filter(|it| usize::from(*it) < MEMBERS_MAX);
        number.ok_or_else(|| io::Error::other("the application has too many services"))
    }

    /// The network of `instance`, and what its shim needs to join it. Writes files into `folder`.
    pub fn attach(
        &mut self,
        instance: &Instance,
        folder: &Path,
    ) -> Result<(Arc<ClosedNetwork>, PrivateNetwork), DataError> {
        let service = &instance.settings.settings;
        let member = self.member_of(&instance.service, service.is_private())?;
        let network = self.network_of(member)?;
        let port = service.traffic_port().and_then(|port| instance.listening_port(port));
        if let Some(port) = port.filter(|port| service.is_private() && *port != 80)
            && !instance.release.pipeline.is_accessory()
        {
            network.lead_http_to(port)?;
        }

        let host_name = nix::unistd::gethostname().unwrap_or_default().display().to_string();
        let mut hosts = "127.0.0.1 localhost\n".to_owned();
        for (name, member) in &self.names {
            hosts += &format!("{} {name}\n", Hub::address_of(*member));
        }
        hosts += &format!("{} {host_name}\n", Hub::address_of(member));

        let mut files = BTreeMap::new();
        for (name, text) in [("hosts", hosts.as_str()), ("resolv.conf", RESOLVER)] {
            write_public(&folder.join(name), text)?;
            files.insert(PathBuf::from("/etc").join(name), folder.join(name));
        }
        let joined =
            PrivateNetwork { namespace: network.path(), files, host_name: Some(host_name) };
        Ok((network, joined))
    }

    fn network_of(&mut self, member: u8) -> io::Result<Arc<ClosedNetwork>> {
        if let Some(network) = self.members.get(&member) {
            return Ok(Arc::clone(network));
        }
        let mut network = ClosedNetwork::create(self.target)?;
        network.join(&self.hub, member)?;
        Ok(Arc::clone(self.members.entry(member).or_insert(Arc::new(network))))
    }
}
