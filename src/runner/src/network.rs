//! The network of a phase: its allow list within the operator's bound, the site's CA, and its
//! ledger. Must not know how it is enforced.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

use super::{
    log::segments,
    run::{Run, Stop, lost},
};
use swell_model::{
    build::{
        AttemptEnd, BuildFailure, Phase,
        egress::{EgressEntry, EgressLedger, EgressOutcome},
    },
    pipeline_file::{Network, PipelineFile},
};
use swell_sandbox::{
    egress::{EgressSpec, read_ledger},
    shim::{Bind, CHILD_PID_FILE, Isolation, ShimSpec},
};
use swell_system::files::{Survives, replace};

/// The authorities of the site and then those of the system, inside a container.
const BUNDLE: &str = "/etc/swell/ca.pem";

/// The variables by which programs find [`BUNDLE`].
const BUNDLE_VARIABLES: [&str; 8] = [
    "SSL_CERT_FILE",
    "CURL_CA_BUNDLE",
    "GIT_SSL_CAINFO",
    "REQUESTS_CA_BUNDLE",
    "PIP_CERT",
    "NODE_EXTRA_CA_CERTS",
    "npm_config_cafile",
    "CARGO_HTTP_CAINFO",
];

/// The system's authorities on Debian, Red Hat and SUSE.
const SYSTEM_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// Refusals that the hint of a failure names.
const NAMED_MAX: usize = 3;

impl Run {
    /// Gives the container of `spec` the network that `file` lists, if any.
    pub(super) async fn with_network(
        &mut self,
        mut spec: ShimSpec,
        phase: Phase,
        file: &PipelineFile,
    ) -> Result<ShimSpec, Stop> {
        let (Network::Allow(destinations), Isolation::Container(container)) =
            (&file.build.network, &mut spec.kind)
        else {
            // A plain process reaches anything, and nobody counts.
            self.record.facts.egress.is_incomplete = self.inner.unisolated.is_some();
            return Ok(spec);
        };
        let settings = self.inner.options.network.clone();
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
            let source = self.folder.path().join("ca.pem");
            let bundle = source.clone();
            self.run_blocking(move || write_bundle(&ca_file, &bundle))
                .await?
                .map_err(|error| lost(format!("the site's CA: {error}")))?;
            container.binds.push(Bind {
                source,
                destination: BUNDLE.into(),
                read_only: true,
                owned_by_container: false,
            });
            for name in BUNDLE_VARIABLES {
                spec.env.entry(name.to_owned()).or_insert_with(|| BUNDLE.to_owned());
            }
        }
        let hides_names = !self.secrets.is_empty();
        let protected = self.inner.cluster.addresses();
        container.egress = Some(Box::new(EgressSpec {
            destinations: destinations.clone(),
            settings,
            protected,
            hides_names,
        }));
        // Until the phase has ended and is counted.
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

    /// Adds to a failure what the build could not reach: its programs see no more than a connection
    /// that ends.
    pub(super) fn with_refusals(&self, mut end: AttemptEnd) -> AttemptEnd {
        if let AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure) = &mut end {
            let refusals: String = self
                .record
                .facts
                .egress
                .entries
                .iter()
                .rev()
                .filter_map(refusal)
                .take(NAMED_MAX)
                .collect();
            failure.hint.insert_str(0, &refusals);
        }
        end
    }
}

fn refusal(entry: &EgressEntry) -> Option<String> {
    let why = match entry.outcome {
        EgressOutcome::Reached => return None,
        EgressOutcome::NotListed => "is not in [build].network",
        EgressOutcome::OtherHost => "was sent TLS or HTTP that does not name it plainly",
        EgressOutcome::PrivateAddress => {
            "has a private address, so `allow` under the runner's [network] must name it"
        }
        EgressOutcome::ProtectedAddress => {
            "is the runner's machine, a server or a metadata service, so `allow` under the runner's [network] must have its IP:PORT"
        }
        EgressOutcome::Unreachable => "has no address, or did not answer the runner",
        EgressOutcome::ProxyFailed => {
            "was not reached through the runner's proxy, which is down or refuses CONNECT to it"
        }
    };
    let host = if entry.host == "*" { "a name that it looked up" } else { entry.host.as_str() };
    Some(format!("{host}{} {why}; ", entry.port.map(|port| format!(":{port}")).unwrap_or_default()))
}

/// Reads the site's authorities.
///
/// # Errors
/// Also when the file has no certificate, or a key, which every build could read.
pub fn read_site_ca(path: &Path) -> io::Result<String> {
    let text = fs::read_to_string(path)?;
    if text.contains("BEGIN CERTIFICATE") && !text.contains("PRIVATE KEY") {
        return Ok(text);
    }
    Err(io::Error::other("it must have certificates in PEM, and no key"))
}

fn write_bundle(ca_file: &Path, bundle: &Path) -> io::Result<()> {
    let system =
        SYSTEM_BUNDLES.iter().find_map(|path| fs::read_to_string(path).ok()).unwrap_or_default();
    // Replacing it would take it from a phase that is being adopted.
    if !bundle.exists() {
        replace(
            bundle,
            format!("{}\n{system}", read_site_ca(ca_file)?.trim_end()).as_bytes(),
            Survives::Crashes,
        )?;
    }
    fs::set_permissions(bundle, fs::Permissions::from_mode(0o644))
}
