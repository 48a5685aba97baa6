//! Tells the probes of running instances which host users send now.
//!
//! An application may learn its domain from an installer or a settings page, without a restart. It
//! then refuses the host that its probe began with, although it serves all users.

use std::collections::BTreeMap;

use tokio::sync::watch;

use crate::state::journal::Instance;
use swell_values::ids::ServiceName;
use swell_wire::desired::DesiredRelease;

/// The host of each service of one deployment.
#[derive(Default)]
pub(super) struct ProbeHosts(BTreeMap<ServiceName, watch::Sender<Option<String>>>);

impl ProbeHosts {
    /// Follows the host of the service of `instance`.
    pub fn subscribe(
        &mut self,
        instance: &Instance,
        desired: Option<&DesiredRelease>,
    ) -> watch::Receiver<Option<String>> {
        let receiver = self.0.entry(instance.service.clone()).or_default().subscribe();
        self.follow(desired);
        receiver
    }

    /// Takes the hosts from `desired`, and forgets the services that have no instance.
    pub fn follow(&mut self, desired: Option<&DesiredRelease>) {
        self.0.retain(|_, host| !host.is_closed());
        for (name, host) in &self.0 {
            let service = desired.and_then(|release| release.services.get(name));
            let written = service.and_then(|service| service.settings.health.host.clone());
            // A host with variables comes from the file, and never changes within a release.
            host.send_replace(written.filter(|host| !host.contains('$')));
        }
    }
}
