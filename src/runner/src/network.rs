//! Network access of a phase: its allow list within the operator's limits, the site's CA, and the
//! ledger of its traffic. The sandbox enforces the list.

use super::{
    log::segments,
    run::{Run, Stop, lost},
    site_ca,
};
use swell_pipeline_file::{Destination, Network, PipelineFile};
use swell_records::{
    build::{
        AttemptEnd, BuildFailure, Phase,
        egress::{EgressEntry, EgressLedger, EgressOutcome},
    },
    registry::{PackageHost, PackageHosts},
};
use swell_sandbox::{
    egress::{EgressSpec, read_ledger},
    shim::{CHILD_PID_FILE, Isolation, ShimSpec},
};

/// Maximum number of refused destinations that a failure's hint names.
const NAMED_MAX: usize = 3;

impl Run {
    /// Gives the container of `spec` the network that `file` lists, if any. With the site's CA,
    /// it goes on trusting `image_cas`.
    pub(super) async fn with_network(
        &mut self,
        mut spec: ShimSpec,
        phase: Phase,
        file: &PipelineFile,
        image_cas: String,
    ) -> Result<ShimSpec, Stop> {
        let uses_packages = matches!(file.build.network, Network::Packages(_));
        let package_hosts =
            if uses_packages { self.job.package_hosts.clone() } else { PackageHosts::new() };
        for (name, value) in package_hosts.values().flatten() {
            spec.env.entry(name.clone()).or_insert_with(|| value.clone());
        }

        let (destinations, container) = match (&file.build.network, &mut spec.kind) {
            (
                Network::Allow(destinations) | Network::Packages(destinations),
                Isolation::Container(container),
            ) => (destinations, container),
            _ => {
                // An unisolated process can reach anything and its traffic is not recorded, so the
                // ledger is incomplete.
                self.record.facts.egress.is_incomplete = self.context.unisolated.is_some();
                return Ok(spec);
            }
        };

        let settings = self.context.options.network.clone();
        let is_of_fork = self.job.build.is_of_fork();
        if let Some(refused) =
            destinations.iter().find(|destination| !settings.allows(destination, is_of_fork))
        {
            let reason = format!(
                "this runner does not let builds{} reach {refused}",
                if is_of_fork { " of forks" } else { "" }
            );
            let hint =
                "remove it from [build].network, or ask the runner's operator to add it to `allow` under [network]".to_owned();
            return Err(Stop::End(AttemptEnd::Failed(BuildFailure {
                phase,
                reason,
                hint,
                output: String::new(),
            })));
        }

        if let Some(ca_file) = settings.ca_file.clone() {
            let scratch = self.folder.path().to_owned();
            let is_step = container.step.is_some();
            let write = move || site_ca::write_files(&ca_file, &image_cas, is_step, &scratch);
            container.binds.extend(self.run_blocking(write).await?.map_err(|error| {
                lost(format!("failed to use the site's CA certificates: {error}"))
            })?);
            site_ca::add_variables(&mut spec.env, is_step);
        }

        let hides_names = !self.secrets.is_empty();
        let protected = self.context.cluster.addresses();
        let mut egress = EgressSpec {
            destinations: destinations.clone(),
            internal: Vec::new(),
            allows_public: false,
            settings,
            protected,
            hides_names,
        };
        add_package_hosts(&mut egress, &package_hosts, is_of_fork);
        container.egress = Some(Box::new(egress));

        // The ledger is incomplete until the phase has ended and its traffic is counted.
        self.record.facts.egress.is_incomplete = true;
        self.keep_record().await?;
        Ok(spec)
    }

    /// Sums up the ledgers of all phases so far. Doing it again after a crash counts nothing twice.
    pub(super) async fn count_egress(&mut self) -> Result<(), Stop> {
        if !self.record.facts.egress.is_incomplete {
            return Ok(());
        }
        let log = self.folder.log();
        let sum = move || {
            let mut sum = EgressLedger::default();
            for (_, _, dir) in
                segments(&log).into_iter().filter(|(_, _, dir)| dir.join(CHILD_PID_FILE).exists())
            {
                sum.merge(read_ledger(&dir));
            }
            sum
        };
        self.record.facts.egress = self.run_blocking(sum).await?;
        self.keep_record().await
    }

    /// Adds the destinations that the build could not reach to a failure's hint. The build's own
    /// programs see only a closed connection.
    pub(super) fn with_refusals(&self, mut end: AttemptEnd) -> AttemptEnd {
        if let AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure) = &mut end {
            let refusals: String = self
                .record
                .facts
                .egress
                .entries
                .iter()
                .rev()
                .filter_map(|entry| refusal(entry, &self.job.package_hosts))
                .take(NAMED_MAX)
                .collect();
            failure.hint.insert_str(0, &refusals);
        }
        end
    }
}

/// Adds the cluster's package hosts, as far as the runner's own `allow` permits. A runner without
/// that setting leaves it to the cluster's administrators, except for the builds of forks.
fn add_package_hosts(egress: &mut EgressSpec, hosts: &PackageHosts, is_of_fork: bool) {
    let has_allow = egress.settings.allow.is_some();
    let is_left_to_cluster = !has_allow && !is_of_fork;
    // The relay checks each public name against `allow`.
    egress.allows_public = hosts.contains_key(&PackageHost::Public) && (has_allow || !is_of_fork);

    for host in hosts.keys() {
        let PackageHost::At(destination) = host else { continue };
        if is_left_to_cluster {
            egress.internal.push(destination.clone());
        }
        let is_allowed = is_left_to_cluster || egress.settings.allows(destination, is_of_fork);
        if is_allowed && !egress.destinations.contains(destination) {
            egress.destinations.push(destination.clone());
        }
    }
}

fn refusal(entry: &EgressEntry, package_hosts: &PackageHosts) -> Option<String> {
    let port = entry.port.map(|port| format!(":{port}")).unwrap_or_default();
    let is_it = |host: &PackageHost| matches!(host, PackageHost::At(Destination { host, .. }) if *host == entry.host);
    let added = if entry.host == "*" { "HOST" } else { entry.host.as_str() };
    let command = format!("`swell package-host add {added}{port}`");
    let unlisted = format!(
        "is not in [build].network: list it there, or write \"packages\" there and have an \
         administrator run {command}"
    );
    let private = format!(
        "has a private address, so `allow` under the runner's [network] must name it, or an \
         administrator runs {command} for builds with \"packages\""
    );

    let why = match entry.outcome {
        EgressOutcome::Reached => return None,
        // Only a connection to a public name is refused with a port.
        EgressOutcome::NotListed if entry.port.is_some() => {
            "is not in `allow` under the runner's [network]"
        }
        EgressOutcome::NotListed if package_hosts.keys().any(is_it) => {
            "is a package host, but [build].network lacks \"packages\", or `allow` under the runner's [network] lacks the host"
        }
        EgressOutcome::NotListed => unlisted.as_str(),
        EgressOutcome::OtherHost => {
            "was sent a request whose TLS server name or HTTP Host header is missing or different"
        }
        EgressOutcome::PrivateAddress => private.as_str(),
        EgressOutcome::ProtectedAddress => {
            "is the runner's machine, a server or a metadata service, so `allow` under the runner's [network] must have its IP:PORT"
        }
        EgressOutcome::Unreachable => {
            "has no address, or did not answer the runner: check the runner's DNS and firewall, or download from a mirror"
        }
        EgressOutcome::ProxyFailed => {
            "was not reached through the runner's proxy, which is down or refuses CONNECT to it"
        }
    };
    let host =
        if entry.host == "*" { "a host that the build looked up" } else { entry.host.as_str() };
    Some(format!("{host}{port} {why}; "))
}
