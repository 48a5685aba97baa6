//! The desired state of a target, as its agent receives it.

mod restore;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use swell_pipeline_file::{Oversize, Port, Service, Variable, expand_some};
use swell_records::{
    fleet::observation::AssignedBy,
    placement::{Binding, Placement},
    release::{Artifact, Release},
    rollout::{Deployment, Healing, split::Beside, switch::Switch},
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, EnvironmentName, PortName, ReleaseId, ServiceName, TargetName},
    image::Image,
    units::ByteSize,
};

/// The version of a desired state. An agent rejects a desired state that is older than its current
/// one.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct StateVersion {
    /// Grows with each restore or recovery of the cluster.
    pub cluster: u64,
    /// The log index up to which state was applied.
    pub index: u64,
}

impl fmt::Display for StateVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.cluster, self.index)
    }
}

/// Desired state of a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredTarget {
    pub state_version: StateVersion,
    pub target: TargetName,
    /// The release of each deployment. Deployments that are not listed should not run.
    pub deployments: BTreeMap<DeploymentId, DesiredRelease>,
    /// For each deployment, the step of an open rollout or restart that made the assignment, even
    /// if nothing should run. The agent repeats the step in its reports.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub assigned_by: BTreeMap<DeploymentId, AssignedBy>,
    /// Deployments of which the target keeps its release from before a restore, and runs it unless
    /// `deployments` has another. Servers send no releases here: see [`Self::inherit`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub kept: BTreeMap<DeploymentId, Option<DesiredRelease>>,
}

impl DesiredTarget {
    /// Hash of the desired state without its state version and the steps that assigned it. Computed
    /// from the releases' hashes, so that a server hashes a release once for all of its targets.
    pub fn hash(&self) -> Digest {
        let mut hasher = DesiredHasher::for_deployments(self.deployments.len());
        for (deployment, release) in &self.deployments {
            hasher.add(deployment, &release.shared_hash(), release.ports());
        }
        for deployment in self.kept.keys() {
            hasher.keep(deployment);
        }
        hasher.finish()
    }
}

/// An update of the desired state that omits the releases that the agent already has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredChange {
    /// The desired state without the releases of the `unchanged` deployments.
    pub desired: DesiredTarget,
    /// Deployments whose release is the same as in the session's previous message, or in the
    /// desired state that the agent had when the session began.
    pub unchanged: BTreeSet<DeploymentId>,
    /// The [`DesiredTarget::hash`] of the complete desired state.
    pub hash: Digest,
}

impl DesiredChange {
    /// Rebuilds the complete desired state from `before`. Returns `None` if the update is not based
    /// on `before`.
    pub fn complete(self, before: &DesiredTarget) -> Option<DesiredTarget> {
        let Self { mut desired, unchanged, hash } = self;
        for deployment in unchanged {
            let release = before.deployments.get(&deployment)?.clone();
            desired.deployments.insert(deployment, release);
        }
        (desired.hash() == hash).then_some(desired)
    }
}

/// Computes [`DesiredTarget::hash`] without the desired state itself.
#[derive(Debug, Clone)]
pub struct DesiredHasher(Vec<u8>);

impl DesiredHasher {
    /// A hasher with capacity for `count` deployments of typical size.
    pub fn for_deployments(count: usize) -> Self {
        Self(Vec::with_capacity(count.saturating_mul(96)))
    }

    /// Adds the next deployment, given its release's [`DesiredRelease::shared_hash`] and its ports
    /// on the target. Deployments must be added in sorted order. Returns the bytes that encode this
    /// deployment.
    pub fn add<'p>(
        &mut self,
        deployment: &DeploymentId,
        release: &Digest,
        ports: impl IntoIterator<
            Item = (&'p ServiceName, &'p PortName, impl ExactSizeIterator<Item = u16>),
        >,
    ) -> &[u8] {
        let start = self.0.len();
        self.text(deployment.pipeline.as_str());
        self.text(deployment.environment.as_str());
        self.0.extend(release.0);
        for (service, port, numbers) in ports {
            self.text(service.as_str());
            self.text(port.as_str());
            self.0.push(numbers.len() as u8);
            self.0.extend(numbers.flat_map(u16::to_be_bytes));
        }
        // A zero length marks the end of the deployment, because no name is empty.
        self.0.push(0);
        &self.0[start..]
    }

    /// Adds the next of [`DesiredTarget::kept`], after all assigned deployments.
    pub fn keep(&mut self, deployment: &DeploymentId) {
        self.0.push(0);
        self.text(deployment.pipeline.as_str());
        self.text(deployment.environment.as_str());
    }

    /// Returns the hash of the deployments that were added.
    pub fn finish(self) -> Digest {
        Digest::of(&self.0)
    }

    fn text(&mut self, text: &str) {
        // Names have at most 63 bytes.
        self.0.push(text.len() as u8);
        self.0.extend(text.as_bytes());
    }
}

/// A release that a target should run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredRelease {
    pub release: ReleaseId,
    pub environment: EnvironmentName,
    /// The archive to unpack.
    pub artifact: Digest,
    /// The size of the compressed archive.
    pub artifact_size: ByteSize,
    /// Size of the unpacked archive.
    pub unpacked_size: ByteSize,
    /// Digest of the manifest, which lists the archive's pieces and their hashes.
    pub manifest: Digest,
    pub services: BTreeMap<ServiceName, DesiredService>,
    /// The earlier release that keeps running beside this one, so that gateways can split traffic
    /// between the two.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beside: Option<Beside>,
    /// The last round of healing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healing: Option<Healing>,
    /// The switch that is about to replace this release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<Box<Switch>>,
}

impl DesiredRelease {
    /// The deployment that runs the release.
    pub fn deployment_id(&self) -> DeploymentId {
        DeploymentId::new(&self.release.pipeline, &self.environment)
    }

    /// `release` as it runs in `deployment`, without the ports of any target. A release that is
    /// too large to be sent is [withheld](Self::withheld).
    pub fn new(deployment: &Deployment, release: &Release, artifact: &Artifact) -> Self {
        let environment = &deployment.environment;
        let bare = Self::without_services(environment, release, artifact);
        if let Err(Oversize { bytes }) = release.file.check_size_in(environment) {
            let nothing = Digest::default();
            return Self {
                artifact: nothing,
                manifest: nothing,
                unpacked_size: ByteSize(bytes),
                ..bare
            };
        }

        let mut services = BTreeMap::new();
        for (name, settings) in &release.file.service {
            let settings = Service {
                env: release.file.env_of(name, environment),
                // Only gateways use these. Agents remember who may call, for a restored cluster.
                proxy: settings.proxy.access(),
                // Agents get these with their orders for a volume.
                backup: Default::default(),
                ..settings.clone()
            };
            services.insert(name.clone(), DesiredService::of(deployment, release, name, settings));
        }
        Self { services, ..bare }
    }

    /// The files of `release`, with nothing to run.
    pub fn without_services(
        environment: &EnvironmentName,
        release: &Release,
        artifact: &Artifact,
    ) -> Self {
        Self::of_artifact(environment, &release.id, artifact)
    }

    fn of_artifact(environment: &EnvironmentName, id: &ReleaseId, artifact: &Artifact) -> Self {
        Self {
            release: id.clone(),
            environment: environment.clone(),
            artifact: artifact.digest,
            artifact_size: artifact.size,
            unpacked_size: artifact.unpacked_size,
            manifest: artifact.manifest,
            services: BTreeMap::new(),
            beside: None,
            healing: None,
            switch: None,
        }
    }

    /// The size of the release, if this is only a stand-in for one that is too large to be sent.
    /// Version 0.2.0 made such releases.
    ///
    /// The deployment cannot be left out, because the agent would stop it. The stand-in names an
    /// artifact that does not exist instead, and has the size in `unpacked_size`. Agents of every
    /// version fail to get such a release, and keep running what they have.
    pub fn withheld(&self) -> Option<Oversize> {
        let is_stand_in = self.artifact == Digest::default() && self.services.is_empty();
        is_stand_in.then_some(Oversize { bytes: self.unpacked_size.0 })
    }

    /// Adds the fields that depend on `deployment`.
    pub fn as_in(mut self, deployment: &Deployment) -> Self {
        let switch = self.switch_in(deployment).cloned().map(Box::new);
        if let Some(switch) = &switch {
            self.services.retain(|_, service| !switch.step.stage.stops(&service.settings));
        }
        Self {
            beside: deployment.beside(&self.release),
            healing: deployment.healing.clone(),
            switch,
            ..self
        }
    }

    /// Whether the fields that [`Self::as_in`] adds are still those of `deployment`.
    pub fn is_as_in(&self, deployment: &Deployment) -> bool {
        self.beside == deployment.beside(&self.release)
            && self.healing == deployment.healing
            && self.switch.as_deref() == self.switch_in(deployment)
    }

    fn switch_in<'d>(&self, deployment: &'d Deployment) -> Option<&'d Switch> {
        deployment.switch.as_deref().filter(|switch| switch.release != self.release)
    }

    /// The files and images of the release that a switch is about to start. It cannot be run.
    pub fn upcoming(&self) -> Option<Self> {
        let Switch { release, artifact, images, .. } = self.switch.as_deref()?;
        let with_image = |(name, image): &(ServiceName, Image)| {
            let settings = Service { pinned: Some(image.clone().into()), ..Service::default() };
            (name.clone(), DesiredService::new(settings, BTreeMap::new()))
        };
        let services = images.iter().map(with_image).collect();
        Some(Self { services, ..Self::of_artifact(&self.environment, release, artifact) })
    }

    /// The release with only the services that `placement` puts on `target`, each with its count
    /// and the binding of its data.
    pub fn on_target(&self, placement: &Placement, target: u32) -> Self {
        let mut release = self.clone();
        for (name, service) in &mut release.services {
            service.count = placement.count_on(name, &service.settings, target);
            if !service.settings.data.is_empty() {
                service.data = placement.binding(name, target).map(DesiredData::from);
            }
        }
        release.services.retain(|_, service| service.count > 0);
        release
    }

    /// The pinned images of its services.
    pub fn images(&self) -> impl Iterator<Item = &Image> {
        self.services.values().filter_map(|service| service.settings.pinned.as_deref())
    }

    /// Hash of everything that is the same on every target: SHA-256 of the release without ports,
    /// as MessagePack.
    pub fn shared_hash(&self) -> Digest {
        let mut shared = self.clone();
        for service in shared.services.values_mut() {
            service.ports.clear();
        }
        // A struct of plain fields always serializes.
        Digest::of(&rmp_serde::to_vec_named(&shared).unwrap_or_default())
    }

    /// The ports of the target, in the order of services and port names.
    pub(crate) fn ports(
        &self,
    ) -> impl Iterator<Item = (&ServiceName, &PortName, impl ExactSizeIterator<Item = u16>)> {
        self.services.iter().flat_map(|(service, desired)| {
            desired
                .ports
                .iter()
                .map(move |(port, numbers)| (service, port, numbers.iter().copied()))
        })
    }

    /// The ports of the release on a target, in the order of services and port names. `leased`
    /// returns the pair that the target leases for an `auto` port.
    pub fn ports_with<'r>(
        &'r self,
        leased: impl Fn(&'r ServiceName, &'r PortName) -> Option<[u16; 2]>,
    ) -> impl Iterator<Item = (&'r ServiceName, &'r PortName, impl ExactSizeIterator<Item = u16>)>
    {
        let ports = self.services.iter().flat_map(|(name, service)| {
            let settings = &service.settings;
            settings.ports.iter().map(move |(port, kind)| (name, port, settings.host_port(*kind)))
        });
        ports.map(move |(service, port, kind)| {
            let (numbers, count) = match kind {
                Port::Fixed(number) => ([number; 2], 1),
                Port::Auto => leased(service, port).map_or(([0; 2], 0), |pair| (pair, 2)),
            };
            (service, port, numbers.into_iter().take(count))
        })
    }

    /// The release with the ports of a target: see [`DesiredRelease::ports_with`].
    pub fn with_ports<'r>(
        &'r self,
        leased: impl Fn(&'r ServiceName, &'r PortName) -> Option<[u16; 2]>,
    ) -> Self {
        let mut release = self.clone();
        for (service, port, numbers) in self.ports_with(leased) {
            if let Some(service) = release.services.get_mut(service) {
                service.ports.insert(port.clone(), numbers.collect());
            }
        }
        release
    }
}

/// A service that a target should run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DesiredService {
    /// Settings of the service. Variables of the environment override its own.
    pub settings: Service,
    /// The numbers of each port. A fixed port has one number. An `auto` port has two, and a new
    /// instance takes the one that is free.
    pub ports: BTreeMap<PortName, Vec<u16>>,
    /// The number of its instances on this target, at most [`INSTANCES_PER_TARGET_MAX`].
    #[serde(default = "one")]
    pub count: u32,
    /// The binding of its data to this target. None for a service without `data`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<DesiredData>,
}

impl DesiredService {
    /// The service or task `name` of `release`, with the variables that only the servers know.
    ///
    /// They are filled in here, and not on the target, so that agents of every version can run it.
    pub fn of(
        deployment: &Deployment,
        release: &Release,
        name: &ServiceName,
        mut settings: Service,
    ) -> Self {
        deployment.addresses.fill(&deployment.id(), &release.file, name, &mut settings);
        let commit = release.commit.to_string();
        for text in settings.texts_mut() {
            *text = expand_some(text, |it| (*it == Variable::Commit).then(|| commit.clone()));
        }
        settings.env.entry("SWELL_COMMIT".to_owned()).or_insert(commit);
        settings.build = None;
        Self::new(settings, BTreeMap::new())
    }

    /// One instance, without a binding of data.
    pub fn new(settings: Service, ports: BTreeMap<PortName, Vec<u16>>) -> Self {
        Self { settings, ports, count: one(), data: None }
    }
}

const fn one() -> u32 {
    1
}

/// What the cluster knows about a service's data on a target.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DesiredData {
    /// Number of the binding. The agent never creates a directory twice under one number. Data that
    /// version 0.1.0 left has the number 0.
    pub binding: u64,
    /// The entries of the service's `data`, as written, whose directories must already exist.
    pub existing: BTreeSet<String>,
    /// Whether the first use under this binding refuses a directory that is not empty.
    pub starts_empty: bool,
}

impl From<&Binding> for DesiredData {
    fn from(binding: &Binding) -> Self {
        let Binding { number, existing, starts_empty } = binding.clone();
        Self { binding: number, existing, starts_empty }
    }
}
