//! The data and the services of a clone. Blocking.

use std::{
    collections::BTreeMap,
    fs,
    ops::RangeFrom,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};

use super::network::Networks;
use crate::{
    data::{
        client::path_of_clone,
        directories::Directories,
        error::{DataError, failed},
        seal::Seal,
        site::Site,
        stage::stage_copy,
        stand_in::{FIRST_PORT, Host, KeptLayers, NO_OPEN_PORT, StandIn, choose_ports},
    },
    delivery::{calls::call, secrets::for_shim},
    isolation::data_dirs::make_folder,
    network::ClosedNetwork,
    processes::launch::Launch,
    state::journal::Instance,
};
use swell_records::task::TaskExit;
use swell_sandbox::{
    cgroup::Cgroup,
    shim::{Isolation, ShimSpec},
};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    secret::AttemptSecrets,
    units::Millis,
};
use swell_wire::{clone::ClonedVolumeSpec, desired::DesiredRelease};

/// The most output of one process that is kept. All of it is in memory.
const OUTPUT_BYTES_MAX: u64 = 16 << 20;
const PROBE_EVERY: Duration = Duration::from_millis(100);
/// A service that has tried to reach the outside is given up when its port has been open for this
/// long, and its probe still fails.
const PROBED_IN_VAIN_FOR: Duration = Duration::from_secs(10);
/// A clone has a lower priority, so its services get this many times their `start_timeout`.
const START_PATIENCE: u32 = 2;

/// A clone's copies of the volumes, and all that it needs to start processes on them.
pub(super) struct Copied {
    pub host: Host,
    pub seal: Arc<Seal>,
    pub volumes: Vec<CopiedVolume>,
    /// The time after which each of its shims ends by itself, even if the agent is gone.
    lifetime: Millis,
    made: Mutex<Made>,
}

pub(super) struct CopiedVolume {
    pub site: Site,
    pub holds_schema: bool,
    pub is_empty: bool,
}

/// What a clone has made so far.
struct Made {
    networks: Networks,
    free_ports: RangeFrom<u16>,
    processes: u64,
    layers: Vec<KeptLayers>,
    /// The control groups of its processes.
    groups: Vec<String>,
}

/// A service that did not become healthy.
pub(super) struct NotStarted {
    pub service: ServiceName,
    /// None if it kept running.
    pub exit: Option<TaskExit>,
    pub output: Vec<u8>,
    /// The last answer to its probe.
    pub answer: String,
    pub has_tried_outside: bool,
}

/// The services of one release that run in a clone.
#[derive(Default)]
pub(super) struct Started {
    pub healthy: Vec<StandIn>,
    pub failed: Vec<NotStarted>,
    /// The time until the last of them was healthy.
    pub took: Duration,
}

/// A service that is starting.
struct Starting {
    stand_in: StandIn,
    vain_attempts: u64,
    listens_since: Option<Instant>,
}

impl Copied {
    pub fn new(host: Host, seal: Arc<Seal>, lifetime: Millis) -> Result<Self, DataError> {
        let made = Made {
            networks: Networks::create(host.context.host.info.address)?,
            free_ports: FIRST_PORT..,
            processes: 0,
            layers: Vec::new(),
            groups: Vec::new(),
        };
        Ok(Self { host, seal, volumes: Vec::new(), lifetime, made: Mutex::new(made) })
    }

    /// Restores the data of one volume.
    pub fn restore(&mut self, cloned: &ClonedVolumeSpec) -> Result<(), DataError> {
        let ClonedVolumeSpec { volume, holds_schema, source, spec } = cloned.clone();
        let Host { context, cancel, .. } = self.host.clone();
        let site = Site::new(context, volume, spec, cancel).sealed(Arc::clone(&self.seal));
        let staged = stage_copy(&site, source.as_ref())?;
        if let Some(in_clone) = &site.in_clone {
            in_clone.staged.get_or_init(|| staged);
        }
        self.volumes.push(CopiedVolume { site, holds_schema, is_empty: source.is_none() });
        Ok(())
    }

    /// Sends `body` to one of the clone's steps, and returns the answer.
    pub fn call<T: DeserializeOwned>(
        &self,
        step: &str,
        body: &impl Serialize,
    ) -> Result<T, DataError> {
        let path = path_of_clone(&self.seal.key, step);
        let answer = self.host.block_on(call(&self.host.context.servers, &path, body))?;
        answer
            .map_err(|refused| DataError::other(format!("the servers refused: {}", refused.detail)))
    }

    /// Brings the files and images of `release` to this target, and returns its directory.
    pub fn fetch(&self, release: &DesiredRelease) -> Result<PathBuf, DataError> {
        let mut made = self.made.lock();
        let name = format!("{}/{}", self.seal.folder.display(), made.layers.len());
        made.layers.push(KeptLayers::new(&self.host.context, name, [release]));
        drop(made);
        let folder = self.seal.folder.join("releases").join(release.artifact.hex());
        self.host.fetch(release, &folder)?;
        Ok(folder)
    }

    /// Makes the services of `release` reachable by their names.
    pub fn announce(&self, release: &DesiredRelease) -> Result<(), DataError> {
        Ok(self.made.lock().networks.announce(release)?)
    }

    /// The parameters with which `instance` runs in this clone. `files` is its unpacked release.
    pub fn confine(
        &self,
        deployment: &DeploymentId,
        instance: &mut Instance,
        files: &Path,
    ) -> Result<(Launch, ShimSpec, Arc<ClosedNetwork>, PathBuf), DataError> {
        let context = &self.host.context;
        let mut made = self.made.lock();
        made.processes += 1;
        let name = format!("{}-{}", instance.service, made.processes);
        let folder = self.seal.folder.join("processes").join(&name);
        fs::create_dir_all(&folder).map_err(failed("create", &folder))?;
        choose_ports(instance, &mut made.free_ports);

        let launch = Launch::of(deployment, instance, files, &context.host)?;
        let writable = self.data_of(deployment, instance)?;
        let mut spec =
            launch.spec(self.seal.isolate(context, deployment, files, instance, writable)?);
        self.seal.enclose(&mut spec, &name);
        spec.time_limit = Some(self.lifetime);
        made.groups.push(spec.cgroup.clone());

        let (network, joined) = made.networks.attach(instance, &folder)?;
        if let Isolation::Process(process) = &mut spec.kind {
            process.network = Some(joined);
        }
        Ok((launch, spec, network, folder.join("shim")))
    }

    /// The copies of the data directories of `instance`, by the paths that it knows. A directory
    /// that only a new release has starts empty.
    fn data_of(
        &self,
        deployment: &DeploymentId,
        instance: &Instance,
    ) -> Result<BTreeMap<PathBuf, PathBuf>, DataError> {
        let mut copies = BTreeMap::new();
        for volume in self.volumes.iter().filter(|it| it.site.volume.deployment == *deployment) {
            copies.extend(volume.site.directories()?.by_path());
        }
        let confinement = &self.host.context.host.confinement;
        let service = &instance.settings.settings;
        let owner = confinement.owner_in_clone(deployment, service, self.seal.user);
        let root = confinement.layout.data(deployment);

        let mut writable = BTreeMap::new();
        for directory in Directories::named(&root, &service.data).0 {
            let copy = copies.iter().find_map(|(path, real)| {
                Some(real.join(directory.path.strip_prefix(path).ok()?).components().collect())
            });
            let new = || self.seal.folder.join("new-data").join(&directory.name);
            let real = make_folder(&copy.unwrap_or_else(new), Some(owner))?;
            writable.insert(directory.path, real);
        }
        Ok(writable)
    }

    /// Prepares the service `name` of `release`, which is unpacked in `files`.
    pub fn prepare(
        &self,
        release: &DesiredRelease,
        name: &ServiceName,
        files: &Path,
    ) -> Result<StandIn, DataError> {
        let settings =
            release.services.get(name).ok_or_else(|| DataError::other("no such service"))?;
        let mut instance = Instance::unrecorded(release, name, settings, 0);
        let values: AttemptSecrets = self.call("secrets", &release.release)?;
        let secrets = for_shim(&instance, Some(&values))?;
        let (launch, spec, network, shim) =
            self.confine(&release.deployment_id(), &mut instance, files)?;

        let mut stand_in = StandIn::new(self.host.clone(), shim, instance, launch, spec);
        stand_in.secrets = secrets;
        stand_in.network = Some(network);
        stand_in.keep_output_in_memory(OUTPUT_BYTES_MAX)?;
        Ok(stand_in)
    }

    /// Starts those services of `releases` that can be called, and waits until each is healthy or
    /// has failed. Workers stay out: they would only work off the copy's queues.
    pub fn start(&self, releases: &[DesiredRelease]) -> Result<Started, DataError> {
        let mut prepared = Vec::new();
        for release in releases {
            self.announce(release)?;
        }
        for release in releases {
            let files = self.fetch(release)?;
            let is_accessory = release.release.pipeline.is_accessory();
            for (name, service) in &release.services {
                if is_accessory || !service.settings.ports.is_empty() {
                    prepared.push(self.prepare(release, name, &files)?);
                }
            }
        }

        let began = Instant::now();
        let mut starting = Vec::new();
        for mut stand_in in prepared {
            let vain_attempts = vain_attempts_of(&stand_in);
            stand_in.start()?;
            self.note_running(&stand_in);
            starting.push(Starting { stand_in, vain_attempts, listens_since: None });
        }
        self.wait_for(starting, began)
    }

    /// Tells the volumes of `stand_in` through which instance their data can be inspected.
    fn note_running(&self, StandIn { instance, shim, .. }: &StandIn) {
        for CopiedVolume { site, .. } in &self.volumes {
            let is_its = site.volume.deployment.pipeline == instance.release.pipeline
                && site.orders.service == instance.service;
            if is_its && let Some(in_clone) = &site.in_clone {
                *in_clone.running.lock() = Some((instance.clone(), shim.clone()));
            }
        }
    }

    fn wait_for(&self, mut starting: Vec<Starting>, began: Instant) -> Result<Started, DataError> {
        let mut started = Started::default();
        loop {
            for mut one in std::mem::take(&mut starting) {
                match one.check(began)? {
                    None => starting.push(one),
                    Some(Ok(())) => {
                        started.took = began.elapsed();
                        started.healthy.push(one.stand_in);
                    }
                    Some(Err(failure)) => started.failed.push(failure),
                }
            }
            if starting.is_empty() {
                return Ok(started);
            }
            self.host.pause(PROBE_EVERY)?;
        }
    }

    /// Whether the kernel has killed a process of the clone for memory. A database survives that,
    /// but its clients fail.
    pub fn has_run_out_of_memory(&self) -> bool {
        let groups = &self.made.lock().groups;
        groups.iter().any(|path| Cgroup::new(path).is_ok_and(|it| it.usage().oom_kills > 0))
    }
}

impl Starting {
    /// None while the service may still become healthy.
    fn check(&mut self, began: Instant) -> Result<Option<Result<(), NotStarted>>, DataError> {
        let stand_in = &self.stand_in;
        let exit = stand_in.exit()?;
        let answer = match exit {
            Some(_) => String::new(),
            None => match stand_in.probe(began) {
                Ok(()) => return Ok(Some(Ok(()))),
                Err(answer) => answer,
            },
        };
        if answer != NO_OPEN_PORT {
            self.listens_since.get_or_insert_with(Instant::now);
        }

        let has_tried_outside = vain_attempts_of(stand_in) > self.vain_attempts;
        let timeout = stand_in.instance.settings.settings.health.start_timeout.as_duration();
        let is_in_vain = has_tried_outside
            && self.listens_since.is_some_and(|since| since.elapsed() > PROBED_IN_VAIN_FOR);
        if exit.is_none() && !is_in_vain && began.elapsed() <= timeout * START_PATIENCE {
            return Ok(None);
        }
        let service = stand_in.instance.service.clone();
        let output = stand_in.output();
        Ok(Some(Err(NotStarted { service, exit, output, answer, has_tried_outside })))
    }
}

/// See `ClosedNetwork::vain_attempts`.
pub(super) fn vain_attempts_of(stand_in: &StandIn) -> u64 {
    stand_in.network.as_ref().map_or(0, |network| network.vain_attempts())
}

impl Started {
    /// Stops the services as a target would, and returns how long the slowest took.
    pub fn stop(self) -> Duration {
        let began = Instant::now();
        std::thread::scope(|scope| {
            for stand_in in self.healthy {
                // One that has to be killed has stopped all the same.
                scope.spawn(|| stand_in.stop().ok());
            }
        });
        began.elapsed()
    }
}
