//! Applies the target's policy to an instance: its user, its data directories, the paths that it
//! sees, and its privileges. The sandbox enforces the result. Blocking.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
};

use nix::unistd::User;

use super::{
    data_dirs::{self, Owner},
    id_claims::IdClaims,
    journal::Instance,
    layers::{self, Layers},
    options::{AgentError, AgentOptions},
    policy::Policy,
    refusal::Refusal,
};
use swell_model::{
    ids::{PipelineName, ServiceName},
    image::{Image, architecture},
    pipeline_file::Service,
    rollout::assignment::DesiredRelease,
    units::ByteSize,
};
use swell_sandbox::shim::{Account, Isolation, ProcessSpec, ServiceImage};
use swell_system::{files::failed, memory::memory_bytes};

/// The policy of this target, together with the paths that the policy applies to.
#[derive(Debug, Clone)]
pub(super) struct Confinement {
    pub policy: Policy,
    service_data: PathBuf,
    /// Paths that are hidden from instances, even if they are inside a visible directory.
    hidden: Vec<PathBuf>,
    /// The user id claims. `None` if instances are not isolated and run as the agent's user.
    ids: Option<IdClaims>,
}

impl Confinement {
    /// Checks the policy in `options`.
    pub fn new(options: &AgentOptions, is_isolated: bool) -> Result<Self, AgentError> {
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
        Ok(Self { policy, service_data, hidden, ids })
    }

    /// The directory that `${data}` expands to.
    pub fn data_of(&self, pipeline: &PipelineName) -> PathBuf {
        self.service_data.join(pipeline.as_str())
    }

    /// The first service of `release` that the policy refuses. Does not block.
    pub fn refusal_of(
        &self,
        pipeline: &PipelineName,
        release: &DesiredRelease,
    ) -> Option<(ServiceName, Refusal)> {
        let mut services = release.services.iter();
        services.find_map(|(name, service)| {
            Some((name.clone(), self.admit(pipeline, name, &service.settings).err()?))
        })
    }

    fn admit(
        &self,
        pipeline: &PipelineName,
        name: &ServiceName,
        service: &Service,
    ) -> Result<(), Refusal> {
        if let Some(image) = &service.pinned {
            self.admit_image(name, service, image)?;
        }
        self.policy.admit(pipeline, name, service, &self.data_of(pipeline))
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
        } else if image.command.is_empty() && service.command.is_empty() {
            ("has no entry point".to_owned(), "give the service a `command`")
        } else {
            return Ok(());
        };
        Err(Refusal::new(format!("the image of service {name} {why}"), hint))
    }

    /// Claims a user id for `instance` and creates its data directories. `folder` is the agent's
    /// directory for the pipeline, and `release` is the directory of the unpacked release.
    pub fn prepare(
        &self,
        pipeline: &PipelineName,
        folder: &Path,
        (release, layers): (PathBuf, &Layers),
        instance: &Instance,
    ) -> Result<Isolation, Refusal> {
        let service = &instance.settings.settings;
        // Check the policy at every start: a grant may have been withdrawn since the release
        // arrived.
        self.admit(pipeline, &instance.service, service)?;
        let Some(ids) = &self.ids else {
            return self.make_data(pipeline, service, None).map(|_| Isolation::Bare);
        };
        let (account, owner) = match &service.user {
            Some(name) => (Account::Named(name.clone()), named_user(name)?),
            None => {
                let id = ids.claim(folder, !service.data.is_empty()).map_err(|error| {
                    let reason = format!(
                        "failed to claim a user id for {pipeline} in {}: {error}",
                        ids.folder.display()
                    );
                    Refusal::new(
                        reason,
                        "check that directory, and `policy.ids` in the agent's file",
                    )
                })?;
                (
                    Account::Dynamic { name: format!("swell-{pipeline}"), id },
                    Owner { uid: id.into(), gid: id.into() },
                )
            }
        };
        let grant = self.policy.grant_of(pipeline);
        Ok(Isolation::Process(ProcessSpec {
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
            }),
            hidden: self.hidden.clone(),
            writable: self.make_data(pipeline, service, Some(owner))?,
        }))
    }

    /// Creates the data directories of `service`. Returns the outermost ones, each with its real
    /// path.
    fn make_data(
        &self,
        pipeline: &PipelineName,
        service: &Service,
        owner: Option<Owner>,
    ) -> Result<BTreeMap<PathBuf, PathBuf>, Refusal> {
        let own = self.data_of(pipeline);
        let parents_first: BTreeSet<PathBuf> =
            service.data.iter().map(|folder| own.join(folder).components().collect()).collect();
        let mut made = BTreeMap::new();
        for folder in parents_first {
            let real = data_dirs::make_folder(&folder, owner)?;
            // Do not mount a nested directory, because the service could replace it with a symlink.
            if !made.keys().any(|outer| folder.starts_with(outer)) {
                made.insert(folder, real);
            }
        }
        Ok(made)
    }

    /// Releases the user id of the pipeline in `folder`, unless the id may own data.
    pub fn release_id(&self, folder: &Path) -> io::Result<()> {
        self.ids.as_ref().map_or(Ok(()), |ids| ids.release(folder))
    }
}

fn named_user(name: &str) -> Result<Owner, Refusal> {
    let hint = "create it (`useradd --system`), or name another in `user`";
    match User::from_name(name) {
        Ok(Some(user)) => Ok(Owner { uid: user.uid, gid: user.gid }),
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
