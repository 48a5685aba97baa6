//! What a job knows about its volume on this target. Jobs run on threads that may block, and so do
//! all functions here.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::unistd::{getegid, geteuid};
use tokio_util::sync::CancellationToken;

use super::{
    client::Client,
    directories::Directories,
    error::DataError,
    places::Places,
    seal::{InClone, Seal},
};
use crate::{
    context::Context,
    converge::recover::load_journal,
    delivery::secrets::for_shim,
    isolation::data_dirs::Owner,
    state::journal::{Instance, Role},
};
use swell_records::data::{JobReport, VolumeKey};
use swell_sandbox::{
    runtime::{ShimStatus, status_now},
    shim::{Isolation, ShimSecrets},
};
use swell_snapshots::{DataKey, tree::Owners};
use swell_values::secret::AttemptSecrets;
use swell_wire::data::{VolumeOrders, VolumeSpec, WalReport};

/// One volume, with the orders that were current when the job began.
pub(crate) struct Site {
    pub context: Arc<Context>,
    pub volume: VolumeKey,
    pub orders: VolumeOrders,
    pub key: DataKey,
    /// The servers' content store.
    pub objects: Client,
    /// Canceled when the job is no longer wanted, or the agent stops.
    pub cancel: CancellationToken,
    /// Set if the job works on a copy in a clone. It then never touches the volume itself.
    pub in_clone: Option<InClone>,
}

/// The instance that serves the volume.
pub(crate) struct Running {
    pub instance: Instance,
    /// The directory of its shim, for `ShimRuntime::command_beside`.
    pub shim: PathBuf,
}

impl Site {
    /// Must be called within the async runtime.
    pub fn new(
        context: Arc<Context>,
        volume: VolumeKey,
        spec: VolumeSpec,
        cancel: CancellationToken,
    ) -> Self {
        let objects = Client {
            context: Arc::clone(&context),
            volume: volume.clone(),
            clone: None,
            cancel: cancel.clone(),
            runtime: tokio::runtime::Handle::current(),
        };
        let key = DataKey::from_bytes(spec.key);
        Self { context, volume, orders: spec.orders, key, objects, cancel, in_clone: None }
    }

    /// Turns this into the site of the volume's copy in the clone of `seal`.
    pub fn sealed(mut self, seal: Arc<Seal>) -> Self {
        self.objects.clone = Some(seal.key.clone());
        let in_clone = InClone { seal, staged: Default::default(), running: Default::default() };
        Self { in_clone: Some(in_clone), ..self }
    }

    /// Runs `work` to its end. Drops it and fails if the job is abandoned first.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> Result<T, DataError> {
        self.objects.block_on(work)
    }

    /// Fails if the job is no longer wanted.
    pub fn check_wanted(&self) -> Result<(), DataError> {
        if self.cancel.is_cancelled() {
            return Err(DataError::other("the job is no longer wanted"));
        }
        Ok(())
    }

    /// The volume's service as the orders describe it, ready to be launched and confined.
    pub fn instance(&self) -> Result<Instance, DataError> {
        let VolumeOrders { release, service, .. } = &self.orders;
        let settings = release.services.get(service).ok_or_else(|| {
            DataError::other(format!("release {} has no service {service}", release.release))
        })?;
        Ok(Instance::unrecorded(release, service, settings, 0))
    }

    /// Like [`Self::instance`], for every service that uses the volume.
    pub fn instances(&self) -> impl Iterator<Item = Instance> {
        let release = &self.orders.release;
        release.services.iter().map(|(name, it)| Instance::unrecorded(release, name, it, 0))
    }

    /// The volume's directories at the paths that the service knows, whether they exist or not.
    pub fn named_directories(&self) -> Directories {
        let root = self.context.layout().data(&self.volume.deployment);
        Directories::named(&root, &self.orders.directories)
    }

    /// The paths of all directories as services know them, including nested ones.
    pub fn all_paths(&self) -> Vec<PathBuf> {
        let root = self.context.layout().data(&self.volume.deployment);
        self.orders.directories.iter().map(|it| root.join(it).components().collect()).collect()
    }

    /// Fails unless this target's policy grants every directory of the volume.
    pub fn check_granted(&self) -> Result<(), DataError> {
        let mut instance = self.instance()?;
        instance.settings.settings.data = self.orders.directories.iter().cloned().collect();
        self.context.host.confinement.data_owner(&self.volume.deployment, &instance)?;
        Ok(())
    }

    /// The present directories. Fails if a service would be refused to start on them. Leaves out
    /// those that were never created.
    pub fn directories(&self) -> Result<Directories, DataError> {
        if let Some(in_clone) = &self.in_clone {
            return Ok(in_clone.staged.get().cloned().unwrap_or_default());
        }
        let confinement = &self.context.host.confinement;
        let mut found = BTreeMap::new();
        for instance in self.instances() {
            found.extend(confinement.find_data(&self.volume.deployment, &instance)?);
        }
        let mut directories = self.named_directories();
        directories.0.retain_mut(|directory| {
            found.remove(&directory.path).map(|real| directory.real = real).is_some()
        });
        Ok(directories)
    }

    /// The owner of the data, whose id is claimed if it is new here. None without isolation.
    pub fn owner(&self) -> Result<Option<Owner>, DataError> {
        let confinement = &self.context.host.confinement;
        let id = &self.volume.deployment;
        let instance = self.instance()?;
        Ok(match &self.in_clone {
            Some(InClone { seal, .. }) => {
                Some(confinement.owner_in_clone(id, &instance.settings.settings, seal.user))
            }
            None => confinement.data_owner(id, &instance)?,
        })
    }

    /// The ids that the deployment's own files have on this target.
    pub fn owners(&self) -> Result<Owners, DataError> {
        let (uid, gid) = self.owner()?.map_or((geteuid(), getegid()), |it| (it.uid, it.gid));
        Ok(Owners { uid: uid.as_raw(), gid: gid.as_raw() })
    }

    /// The running instance of the volume's service, preferably the current one.
    pub fn running(&self) -> Option<Running> {
        if let Some(in_clone) = &self.in_clone {
            let (instance, shim) = in_clone.running.lock().clone()?;
            return Some(Running { instance, shim });
        }
        let folder = self.context.layout().folder(&self.volume.deployment);
        let mut instances = load_journal(&folder).ok()?.instances;
        instances.retain(|instance| instance.service == self.orders.service);
        instances.sort_by_key(|instance| instance.role != Role::Current);
        instances.into_iter().find_map(|instance| {
            let shim = folder.join("instances").join(instance.name());
            let is_running = matches!(status_now(&shim), Ok(ShimStatus::Running(_)));
            is_running.then_some(Running { instance, shim })
        })
    }

    /// Confines `instance` as usual, but with the `staged` directories in the place of the data.
    /// `release` is the directory of its unpacked release.
    pub fn isolation_on(
        &self,
        staged: &Directories,
        release: &Path,
        instance: &Instance,
    ) -> Result<Isolation, DataError> {
        let Context { host, layers, .. } = &*self.context;
        let id = &self.volume.deployment;
        if let Some(InClone { seal, .. }) = &self.in_clone {
            return seal.isolate(&self.context, id, release, instance, staged.by_path());
        }
        Ok(host.confinement.prepare_on(id, release.into(), layers, instance, staged.by_path())?)
    }

    /// The volume's directory among the agent's own files. A job may create `job` in it, and the
    /// stream of the WAL `wal`. Before and after a job, the worker ends a shim in `job/shim` and
    /// removes `job`.
    pub fn folder(&self) -> PathBuf {
        self.places().own
    }

    /// Where the volume's jobs keep their files.
    pub fn places(&self) -> Places {
        match &self.in_clone {
            Some(InClone { seal, .. }) => Seal::places(&self.context, &seal.folder, self.volume.id),
            None => Places::of(&self.context, &self.volume),
        }
    }

    /// The secrets of the volume's service, for a shim that runs `instance`.
    pub fn secrets(&self, instance: &Instance) -> Result<ShimSecrets, DataError> {
        let values: AttemptSecrets = match self.in_clone {
            Some(_) => self.objects.call("secrets", &instance.release)?,
            None => self.objects.call("secrets", &())?,
        };
        Ok(for_shim(instance, Some(&values))?)
    }

    /// Reports on the job of the orders.
    pub fn report(&self, report: &JobReport) -> Result<(), DataError> {
        let Some(job) = &self.orders.job else { return Ok(()) };
        self.objects.call("report", &(job.number, report))
    }

    /// Reports on the WAL. Fails if the servers refuse it, as when the pieces do not fit.
    pub fn report_wal(&self, report: &WalReport) -> Result<(), DataError> {
        self.objects.call("wal", report)
    }
}
