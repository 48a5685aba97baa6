//! Applies the target's policy to an instance: its user, its data directories, the paths that it
//! sees, and its privileges. The sandbox enforces the result. Blocking.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::unistd::User;

use super::{
    bound_data::{BoundData, Wanted},
    data_dirs::Owner,
    id_claims::IdClaims,
};
use crate::{
    config::{
        options::{AgentError, AgentOptions},
        policy::Policy,
        refusal::{Blame, Refusal},
    },
    state::{
        journal::Instance,
        layers::{self, Layers},
        layout::Layout,
    },
};
use swell_pipeline_file::{FILES_FOLDER, ImageSetting, Service};
use swell_records::fleet::observation::InstanceWarning;
use swell_sandbox::{
    isolation::process_namespaces,
    shim::{Account, Isolation, ProcessSpec, ServiceImage},
};
use swell_system::{files::failed, memory::memory_bytes};
use swell_values::{
    ids::{DeploymentId, ServiceName, TargetName},
    image::{Image, architecture},
    units::ByteSize,
};
use swell_wire::desired::{DesiredData, DesiredRelease};

/// The size limit of an instance's writable layer, unless its service sets one.
const LAYER_SIZE: ByteSize = ByteSize(1 << 30);
/// The file in the agent's directory through which the shims share its disk among their layers.
const LAYER_LEDGER_FILE: &str = "layer-ledger";

/// The policy of this target, together with the paths that the policy applies to.
#[derive(Debug, Clone)]
pub(crate) struct Confinement {
    pub policy: Policy,
    pub layout: Layout,
    /// The warning that applies to every instance of this target.
    pub warning: Option<InstanceWarning>,
    pub data: Arc<BoundData>,
    target: TargetName,
    /// Paths that are hidden from instances, even if they are inside a visible directory.
    hidden: Vec<PathBuf>,
    /// The user id claims. `None` if instances are not isolated and run as the agent's user.
    ids: Option<IdClaims>,
}

impl Confinement {
    /// Checks the policy in `options`, and loads what the locked `data_dir` says about data.
    pub fn new(
        options: &AgentOptions,
        data_dir: &Path,
        is_isolated: bool,
    ) -> Result<Self, AgentError> {
        let real = |path: &PathBuf| real_path(path).map_err(failed("resolve", path));
        let private =
            [&options.data_dir, &options.id_claims].into_iter().chain(&options.private_paths);
        let mut hidden = private.map(real).collect::<Result<Vec<_>, _>>()?;
        let service_data = real(&options.service_data)?;
        let mut policy = options.policy.clone();
        policy.check(&service_data, &hidden)?;
        policy.memory_max = policy
            .memory_max
            .map(|most| most.0)
            .into_iter()
            .chain(memory_bytes())
            .min()
            .map(ByteSize);
        hidden.extend(policy.data_roots().chain([&service_data]).cloned());
        let ids =
            is_isolated.then(|| IdClaims { folder: options.id_claims.clone(), range: policy.ids });

        let data = Arc::new(BoundData::load(data_dir)?);
        let layout = Layout::load(data_dir, service_data)?;

        let is_restricted = is_isolated && !process_namespaces().ok;
        let warning = is_restricted.then_some(InstanceWarning::NoProcessNamespace);
        Ok(Self { policy, layout, warning, data, target: options.info.name.clone(), hidden, ids })
    }

    /// Whether the instances of `service` get private networks on this target.
    pub fn gives_network(&self, service: &Service) -> bool {
        service.is_private() && self.ids.is_some()
    }

    /// The directories below which services keep their data.
    pub fn data_roots(&self) -> Vec<PathBuf> {
        self.policy.data_roots().chain([&self.layout.service_data]).cloned().collect()
    }

    /// The services of `release` that the policy refuses.
    pub fn refusals(&self, release: &DesiredRelease) -> BTreeMap<ServiceName, Refusal> {
        let id = release.deployment_id();
        let refused = release.services.iter().filter_map(|(name, service)| {
            Some((name.clone(), self.admit(&id, name, &service.settings).err()?))
        });
        refused.collect()
    }

    fn admit(
        &self,
        id: &DeploymentId,
        name: &ServiceName,
        service: &Service,
    ) -> Result<(), Refusal> {
        if let Some(image) = &service.pinned {
            self.admit_image(name, service, image)?;
        }
        if self.ids.is_none()
            && let Some(path) = service.mounts.values().next()
        {
            return Err(Refusal::new(
                format!("a target without isolation cannot mount the data of {name} at {path}"),
                "run the agent as root, or write `data = [\"NAME\"]` and use `${data}/NAME`",
            ));
        }
        // Only a service with data waits for the disk that holds data.
        let own_data = if service.data.is_empty() { PathBuf::new() } else { self.layout.data(id) };
        self.policy.admit(&id.pipeline, name, service, &own_data)
    }

    fn admit_image(
        &self,
        name: &ServiceName,
        service: &Service,
        image: &Image,
    ) -> Result<(), Refusal> {
        let own = architecture(std::env::consts::ARCH);
        let (why, hint) = if self.ids.is_none() {
            ("cannot run on a target without isolation".to_owned(), "run the agent as root")
        } else if image.architecture != own {
            (
                format!("is for {}, and this target is {own}", image.architecture),
                "import the image with another `--arch`",
            )
        } else if service.image_words().is_empty() && service.own_words().is_empty() {
            ("has no entry point".to_owned(), "give the service a `command`")
        } else {
            return Ok(());
        };
        Err(Refusal::new(format!("the image of service {name} {why}"), hint))
    }

    /// Claims a user id for `instance` and creates its data directories. `release` is the
    /// directory of the unpacked release.
    pub fn prepare(
        &self,
        deployment: &DeploymentId,
        release: PathBuf,
        layers: &Layers,
        instance: &Instance,
    ) -> Result<Isolation, Refusal> {
        let service = &instance.settings.settings;
        // Check the policy at every start: a grant may have been withdrawn since the release
        // arrived.
        self.admit(deployment, &instance.service, service)?;
        if !service.data.is_empty() {
            self.check_former_data(deployment, instance.settings.data.as_ref())?;
            // This comes before the claim, because a deployment that has a user id can no longer
            // take over the id of data that a person then moves here.
            self.with_wanted(deployment, instance, None, BoundData::check_present)?;
        }

        let user = self.user_of(deployment, service)?;
        let owner = user.as_ref().map(|(_, owner)| *owner);
        let writable = self.with_wanted(deployment, instance, owner, BoundData::open)?;
        if owner.is_some_and(|owner| owner.has_image_users) && !writable.is_empty() {
            close_to_others(&self.layout.data(deployment))?;
        }
        Ok(self.isolate(deployment, release, layers, instance, user, writable))
    }

    /// Like [`Self::prepare`], with other directories in the place of the data. `writable` has the
    /// real path for each outermost data directory.
    pub fn prepare_on(
        &self,
        deployment: &DeploymentId,
        release: PathBuf,
        layers: &Layers,
        instance: &Instance,
        writable: BTreeMap<PathBuf, PathBuf>,
    ) -> Result<Isolation, Refusal> {
        let service = &instance.settings.settings;
        self.admit(deployment, &instance.service, service)?;
        let user = self.user_of(deployment, service)?;
        Ok(self.isolate(deployment, release, layers, instance, user, writable))
    }

    /// Claims the user id of the clone in `folder`. None if instances are not isolated.
    pub fn claim_clone_id(&self, folder: &Path) -> io::Result<Option<u32>> {
        self.ids.as_ref().map(|ids| ids.claim(folder, false)).transpose()
    }

    /// The owner of the data of `service` in a clone with the user `id`.
    pub fn owner_in_clone(&self, deployment: &DeploymentId, service: &Service, id: u32) -> Owner {
        let has_image_users = service.user.is_none() && self.has_image_users(deployment, service);
        Owner { uid: id.into(), gid: id.into(), has_image_users }
    }

    /// Like [`Self::prepare_on`], in a clone with the user `id`. The instance gets none of this
    /// target's grants, because each of them leads to something that is real.
    pub fn prepare_sealed(
        &self,
        deployment: &DeploymentId,
        release: PathBuf,
        layers: &Layers,
        instance: &Instance,
        (id, writable): (u32, BTreeMap<PathBuf, PathBuf>),
    ) -> Result<ProcessSpec, Refusal> {
        let service = &instance.settings.settings;
        if let Some(image) = &service.pinned {
            self.admit_image(&instance.service, service, image)?;
        }
        let account = Account::Dynamic { name: format!("swell-{}", deployment.pipeline), id };
        let user = Some((account, self.owner_in_clone(deployment, service, id)));
        match self.isolate(deployment, release, layers, instance, user, writable) {
            Isolation::Process(process) => Ok(ProcessSpec {
                groups: Default::default(),
                capabilities: Default::default(),
                syscalls: Default::default(),
                read_only: Default::default(),
                ..process
            }),
            _ => Err(Refusal::new("a clone needs isolation", "run the agent as root")),
        }
    }

    /// Whether instances of `deployment` get anything on this target that those of a clone do not.
    pub fn has_grants(&self, deployment: &DeploymentId) -> bool {
        self.policy.grants_anything(&deployment.pipeline)
    }

    fn has_image_users(&self, deployment: &DeploymentId, service: &Service) -> bool {
        // Capabilities in a user namespace would not apply to the host's network.
        let grant = self.policy.grant_of(&deployment.pipeline);
        service.inherits.contains(&ImageSetting::User)
            && (service.is_private() || grant.capabilities.is_empty())
    }

    /// The owner of the data of `instance`, if the policy admits it. Claims the user id. None if
    /// instances run as the agent's user.
    pub fn data_owner(
        &self,
        deployment: &DeploymentId,
        instance: &Instance,
    ) -> Result<Option<Owner>, Refusal> {
        let service = &instance.settings.settings;
        self.admit(deployment, &instance.service, service)?;
        Ok(self.user_of(deployment, service)?.map(|(_, owner)| owner))
    }

    /// The real paths of the data directories of `instance` that exist. Refuses as a start would,
    /// but creates no directory.
    pub fn find_data(
        &self,
        deployment: &DeploymentId,
        instance: &Instance,
    ) -> Result<BTreeMap<PathBuf, PathBuf>, Refusal> {
        self.admit(deployment, &instance.service, &instance.settings.settings)?;
        self.with_wanted(deployment, instance, None, BoundData::check_present)?;
        let owner = self.data_owner(deployment, instance)?;
        self.with_wanted(deployment, instance, owner, BoundData::find)
    }

    /// The user as whom `service` runs. None if instances are not isolated.
    fn user_of(
        &self,
        deployment: &DeploymentId,
        service: &Service,
    ) -> Result<Option<(Account, Owner)>, Refusal> {
        let Some(ids) = &self.ids else { return Ok(None) };
        if let Some(name) = &service.user {
            return Ok(Some((Account::Named(name.clone()), named_user(name)?)));
        }

        let id = self.claim_id(ids, deployment, service).map_err(|error| {
            let folder = ids.folder.display();
            let reason = format!("failed to claim a user id for {deployment} in {folder}: {error}");
            Refusal::new(reason, "check that directory, and `policy.ids` in the agent's file")
        })?;
        let pipeline = &deployment.pipeline;
        let has_image_users = self.has_image_users(deployment, service);
        Ok(Some((
            Account::Dynamic { name: format!("swell-{pipeline}"), id },
            Owner { uid: id.into(), gid: id.into(), has_image_users },
        )))
    }

    fn isolate(
        &self,
        deployment: &DeploymentId,
        release: PathBuf,
        layers: &Layers,
        instance: &Instance,
        user: Option<(Account, Owner)>,
        writable: BTreeMap<PathBuf, PathBuf>,
    ) -> Isolation {
        let Some((account, Owner { has_image_users, .. })) = user else { return Isolation::Bare };
        let service = &instance.settings.settings;
        let grant = self.policy.grant_of(&deployment.pipeline);
        let mounts = self.mounts(deployment, service, &writable);
        Isolation::Process(ProcessSpec {
            account,
            groups: grant.groups,
            capabilities: grant.capabilities,
            syscalls: grant.syscalls,
            ports: instance.ports.values().copied().collect(),
            read_only: grant.read_only,
            release: Some(release),
            image: service.pinned.as_ref().map(|image| ServiceImage {
                layers: layers.stack(&layers::names(image)),
                user: image.user.clone(),
                has_own_users: has_image_users,
                volumes: image.volumes.iter().map(|path| Path::new("/").join(path)).collect(),
                files: mounted_files(service),
            }),
            hidden: self.hidden.clone(),
            writable,
            mounts,
            layer_bytes: service.limits.disk.unwrap_or(LAYER_SIZE).0.min(self.policy.disk_max.0),
            layer_ledger: Some(self.layout.data_dir.join(LAYER_LEDGER_FILE)),
            network: None,
        })
    }

    /// The real path of the data at each of the service's mounts. `outermost` has the real paths of
    /// the directories that contain them.
    fn mounts(
        &self,
        id: &DeploymentId,
        service: &Service,
        outermost: &BTreeMap<PathBuf, PathBuf>,
    ) -> BTreeMap<PathBuf, PathBuf> {
        let mut mounts = BTreeMap::new();
        for (entry, place) in &service.mounts {
            let path = self.layout.data(id).join(entry);
            for (outer, real) in outermost {
                if let Ok(rest) = path.strip_prefix(outer) {
                    mounts.insert(place.into(), real.join(rest).components().collect());
                }
            }
        }
        mounts
    }

    /// After a rename, a person moves the data to the new name. The user id follows the data.
    fn claim_id(&self, ids: &IdClaims, id: &DeploymentId, service: &Service) -> io::Result<u32> {
        let owner = self.layout.id_owner(id);
        if let Some(user) = self.layout.data_owner(id) {
            ids.take_over(user, &owner, |holder| self.layout.is_gone(holder))?;
        }
        ids.claim(&owner, !service.data.is_empty())
    }

    /// Version 0.1.0 did not record the environment of the data that an undeployed pipeline left.
    /// Unless the cluster knows it, a person has to say it before a service with data starts.
    fn check_former_data(
        &self,
        id: &DeploymentId,
        data: Option<&DesiredData>,
    ) -> Result<(), Refusal> {
        let pipeline = &id.pipeline;
        let former = self.layout.service_data.join(pipeline.as_str());
        let former_owner = self.layout.folder_named(pipeline.as_str());
        let had_data =
            former.exists() || self.ids.as_ref().is_some_and(|ids| ids.has_data(&former_owner));
        let has_own = data.is_some_and(|data| data.starts_empty) || self.layout.data(id).exists();
        if !had_data || has_own || self.layout.is_inherited(pipeline) {
            return Ok(());
        }
        let is_converted = data.is_some_and(|data| data.binding == 0 && !data.existing.is_empty());
        if is_converted && self.layout.inherit_data(id).is_ok() {
            return Ok(());
        }

        let link = format!("ln -s {pipeline} {}~ENVIRONMENT", former.display());
        Err(Refusal {
            blame: Blame::Target,
            reason: format!("version 0.1.0 left data of {pipeline} for an unknown environment"),
            hint: format!("name the data's environment: run `{link}` on {}", self.target),
        })
    }

    /// Whether this target holds data of the deployment. Blocking.
    pub fn holds_data(&self, id: &DeploymentId) -> bool {
        self.data.is_present(id)
    }

    /// Whether this agent has never opened a data directory.
    pub fn never_had_data(&self) -> bool {
        self.data.is_blank()
    }

    /// Calls `act` with the data that `instance` is about to open.
    fn with_wanted<T>(
        &self,
        id: &DeploymentId,
        instance: &Instance,
        owner: Option<Owner>,
        act: impl FnOnce(&BoundData, &Wanted<'_>) -> T,
    ) -> T {
        let DeploymentId { pipeline, environment } = id;
        let service = if instance.is_task() { "SERVICE" } else { instance.service.as_str() };
        let arguments = format!("{pipeline} --env {environment} --service {service}");
        let wanted = Wanted {
            deployment: id,
            root: &self.layout.data(id),
            entries: &instance.settings.settings.data,
            data: &instance.settings.data.clone().unwrap_or_default(),
            owner,
            arguments: &arguments,
            target: self.target.as_str(),
        };
        act(&self.data, &wanted)
    }

    /// Releases the user id of the deployment in `folder`, unless the id may own data.
    pub fn release_id(&self, folder: &Path) -> io::Result<()> {
        self.ids.as_ref().map_or(Ok(()), |ids| ids.release(folder))
    }
}

/// For each path at which the instance gets a file of the commit, where its image holds that file.
fn mounted_files(service: &Service) -> BTreeMap<PathBuf, PathBuf> {
    let files = service.mounted_files.iter();
    files.map(|(source, place)| (place.into(), Path::new(FILES_FOLDER).join(source))).collect()
}

/// Keeps the target's users out of a deployment's data, which images often leave open to all.
fn close_to_others(data: &Path) -> Result<(), Refusal> {
    if !data.metadata().is_ok_and(|found| found.uid() == 0 && found.mode() & 0o007 != 0) {
        return Ok(());
    }
    fs::set_permissions(data, Permissions::from_mode(0o750)).map_err(|error| {
        Refusal::new(
            format!("failed to protect {}: {error}", data.display()),
            "check this target's disk",
        )
    })
}

fn named_user(name: &str) -> Result<Owner, Refusal> {
    let hint = "create it (`useradd --system`), or name another in `user`";
    match User::from_name(name) {
        Ok(Some(user)) => Ok(Owner { uid: user.uid, gid: user.gid, has_image_users: false }),
        Ok(None) => Err(Refusal::new(format!("this target has no user `{name}`"), hint)),
        Err(errno) => {
            Err(Refusal::new(format!("failed to look up the user `{name}`: {errno}"), hint))
        }
    }
}

/// The absolute form of `path`, with symlinks resolved in the part that exists.
fn real_path(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let real = path
        .ancestors()
        .find_map(|part| Some(part.canonicalize().ok()?.join(path.strip_prefix(part).ok()?)));
    Ok(real.unwrap_or(path).components().collect())
}
