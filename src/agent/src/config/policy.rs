//! The `[policy]` section of the agent's configuration file, in which the target's operator limits
//! what services may do. Servers cannot change it. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
};

use serde::Deserialize;

use super::{
    addresses::{AddressRange, GrantedAddress},
    refusal::{Blame, Refusal},
};
use swell_pipeline_file::Service;
use swell_sandbox::shim::{is_capability, is_system_call};
use swell_values::{
    ids::{PipelineName, ServiceName, TeamName},
    units::ByteSize,
};

/// Root executes or trusts the files in these directories, so service data must not overlap them.
const SYSTEM_FOLDERS: [&str; 11] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/proc",
    "/run/systemd",
    "/sbin",
    "/sys",
    "/usr",
];

/// The directory, near the data of services, in which the agent copies and stages it.
pub(crate) const WORK_FOLDER: &str = ".swell-work";
/// The directory beside it for data that was replaced, and that no snapshot has.
pub(crate) const REPLACED_FOLDER: &str = ".swell-replaced";

/// Limits for all services on a target, and extra grants for individual pipelines.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Policy {
    /// The range from which each pipeline gets the id of its user and group.
    pub(crate) ids: IdRange,
    /// Maximum memory of one instance, which also applies if it sets no limit. Capped at the
    /// machine's memory.
    pub(crate) memory_max: Option<ByteSize>,
    /// Maximum memory of one clone. It never gets more than half of what is free.
    pub(crate) clone_memory_max: Option<ByteSize>,
    /// Maximum processes and threads of one instance, which also applies if it sets no limit.
    pub(crate) pids_max: u64,
    /// Maximum size of one instance's writable layer.
    pub(crate) disk_max: ByteSize,
    /// Whether people may run commands here with `swell run`.
    pub(crate) allow_run: bool,
    /// The addresses of private networks.
    pub(crate) private_range: AddressRange,
    grant: BTreeMap<PipelineName, Grant>,
}

impl Default for Policy {
    fn default() -> Self {
        // This range is above the ids of login users, /etc/subuid and systemd's containers. It is
        // below the ids that some programs treat as negative.
        let ids = IdRange { first: 0x7000_0000, last: 0x70ff_ffff };
        Self {
            ids,
            memory_max: None,
            clone_memory_max: None,
            pids_max: 8192,
            disk_max: ByteSize(4 << 30),
            allow_run: true,
            private_range: AddressRange::default(),
            grant: BTreeMap::new(),
        }
    }
}

/// An inclusive range of user and group ids.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct IdRange {
    pub first: u32,
    pub last: u32,
}

impl TryFrom<String> for IdRange {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let range = text.split_once('-').and_then(|(first, last)| {
            Some(Self { first: first.parse().ok()?, last: last.parse().ok()? })
        });
        let range = range.filter(|range| {
            1000 <= range.first && range.first <= range.last && range.last < 1 << 31
        });
        range.ok_or("write FIRST-LAST, such as \"61000-61999\", between 1000 and 2147483647")
    }
}

/// Extra privileges for the services of one pipeline. config/agent.toml explains each field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Grant {
    teams: Vec<TeamName>,
    users: Vec<String>,
    ports: Vec<u16>,
    connect: Vec<GrantedAddress>,
    data_roots: Vec<PathBuf>,
    pub read_only: Vec<PathBuf>,
    pub groups: Vec<String>,
    pub capabilities: Vec<String>,
    pub syscalls: Vec<String>,
}

impl Grant {
    /// Any team can take a free name for a pipeline, so the name alone must give no privileges.
    fn is_for(&self, team: &TeamName) -> bool {
        if self.teams.is_empty() { team.is_default() } else { self.teams.contains(team) }
    }
}

/// A policy setting that is invalid, or that would allow more than it appears to.
#[derive(Debug, thiserror::Error)]
pub enum PolicyError {
    /// A path is relative, is the root, or contains `..`.
    #[error("`{}` is not a plain absolute path; write one such as \"/srv/shop\"", .0.display())]
    Path(PathBuf),
    /// A data directory overlaps a trusted path, so services could own trusted files.
    #[error("data of services cannot be kept in {}, which overlaps {}; name another directory", .0.display(), .1.display())]
    Overlap(PathBuf, PathBuf),
    /// No capability has that name.
    #[error("`{0}` is not a capability; write one such as \"CAP_NET_BIND_SERVICE\"")]
    Capability(String),
    /// No system call has that name.
    #[error("`{0}` is not a system call; write one such as \"io_uring_setup\"")]
    SystemCall(String),
}

impl Policy {
    /// Validates the grants. `service_data` holds a directory for each pipeline. `private` lists
    /// the agent's own files and directories.
    pub(crate) fn check(
        &self,
        service_data: &Path,
        private: &[PathBuf],
    ) -> Result<(), PolicyError> {
        let trusted =
            || SYSTEM_FOLDERS.iter().map(Path::new).chain(private.iter().map(PathBuf::as_path));
        check_apart(service_data, trusted())?;
        for grant in self.grant.values() {
            if let Some(path) =
                grant.data_roots.iter().chain(&grant.read_only).find(|path| !is_plain(path))
            {
                return Err(PolicyError::Path(path.clone()));
            }
            grant
                .data_roots
                .iter()
                .try_for_each(|root| check_apart(root, trusted().chain([service_data])))?;
            if let Some(name) = grant.capabilities.iter().find(|name| !is_capability(name)) {
                return Err(PolicyError::Capability(name.clone()));
            }
            if let Some(name) = grant.syscalls.iter().find(|name| !is_system_call(name)) {
                return Err(PolicyError::SystemCall(name.clone()));
            }
        }
        Ok(())
    }

    pub(crate) fn grants_anything(&self, pipeline: &PipelineName) -> bool {
        self.grant.contains_key(&pipeline.owner())
    }

    pub(crate) fn grant_of(&self, pipeline: &PipelineName) -> Grant {
        self.grant.get(&pipeline.owner()).cloned().unwrap_or_default()
    }

    /// What the private instances of `pipeline` may connect to despite the filter.
    pub(crate) fn granted_addresses(
        &self,
        pipeline: &PipelineName,
        team: &TeamName,
    ) -> Vec<GrantedAddress> {
        let grant = self.grant_of(pipeline);
        if grant.is_for(team) { grant.connect } else { Vec::new() }
    }

    /// The data directories that are granted to any pipeline.
    pub(crate) fn data_roots(&self) -> impl Iterator<Item = &PathBuf> {
        self.grant.values().flat_map(|grant| &grant.data_roots)
    }

    /// Refuses a service that asks for more than its pipeline is allowed. `own_data` is the
    /// pipeline's data directory.
    pub(crate) fn admit(
        &self,
        pipeline: &PipelineName,
        name: &ServiceName,
        service: &Service,
        own_data: &Path,
    ) -> Result<(), Refusal> {
        let pipeline = &pipeline.owner();
        let grant = self.grant_of(pipeline);
        let refuse = |what: String, instead: &str, setting: String| {
            Err(Refusal {
                blame: Blame::Release,
                reason: format!("this target's policy refuses service {name} of {pipeline} {what}"),
                hint: format!(
                    "{instead} in swell.toml, or ask the target's operator for {setting} in the agent's file"
                ),
            })
        };

        let granted = |line: String| format!("`{line}` under `[policy.grant.\"{pipeline}\"]`");
        if grant != Grant::default() && !grant.is_for(&service.team) {
            let team = &service.team;
            let setting = granted(format!("teams = [\"{team}\"]"));
            return Err(Refusal {
                blame: Blame::Release,
                reason: format!("this target's grant for {pipeline} is not for team {team}"),
                hint: format!("ask the target's operator for {setting} in the agent's file"),
            });
        }

        if let Some(user) = service.user.as_ref().filter(|user| !grant.users.contains(user)) {
            return refuse(
                format!("the user `{user}`"),
                "remove `user`",
                granted(format!("users = [{user:?}]")),
            );
        }

        for (_, port) in service.fixed_ports() {
            if !grant.ports.contains(&port) {
                return refuse(
                    format!("the fixed port {port}"),
                    "write `network = \"private\"`, or write \"auto\"",
                    granted(format!("ports = [{port}]")),
                );
            }
        }

        let published = BTreeSet::from_iter(service.publish.iter().map(|port| port.outer));
        if let Some(port) = published.iter().find(|port| !grant.ports.contains(port)) {
            return refuse(
                format!("the published port {port}"),
                "remove it from `publish`",
                granted(format!("ports = {:?}", Vec::from_iter(&published))),
            );
        }

        for folder in &service.data {
            let path = own_data.join(folder);
            let is_inside = path.starts_with(own_data)
                || grant.data_roots.iter().any(|root| path.starts_with(root));
            if !is_inside || !is_plain(&path) || is_agents_own(&path) {
                let instead = &format!("write `data = {{ state = {folder:?} }}`");
                return refuse(
                    format!("the data directory {folder}"),
                    instead,
                    granted("data_roots".to_owned()),
                );
            }
        }

        if let Some((asked, most)) =
            service.limits.memory.zip(self.memory_max).filter(|(asked, most)| asked.0 > most.0)
        {
            let setting = "more memory or a higher `policy.memory_max`".to_owned();
            return refuse(
                format!("{asked} of memory: the limit is {most}"),
                "lower `limits.memory`",
                setting,
            );
        }

        if let Some(asked) = service.limits.disk.filter(|asked| asked.0 > self.disk_max.0) {
            return refuse(
                format!("a layer of {asked}: the limit is {}", self.disk_max),
                "lower `limits.disk`",
                "a higher `policy.disk_max`".to_owned(),
            );
        }

        if let Some(asked) = service.limits.pids.filter(|asked| *asked > self.pids_max) {
            let setting = "a higher `policy.pids_max`".to_owned();
            return refuse(
                format!("{asked} processes: the limit is {}", self.pids_max),
                "lower `limits.pids`",
                setting,
            );
        }
        Ok(())
    }
}

fn is_agents_own(path: &Path) -> bool {
    path.iter().any(|part| part == WORK_FOLDER || part == REPLACED_FOLDER)
}

fn is_plain(path: &Path) -> bool {
    path.is_absolute()
        && path.parent().is_some()
        && !path.components().any(|part| part == Component::ParentDir)
}

fn check_apart<'a>(
    root: &Path,
    mut others: impl Iterator<Item = &'a Path>,
) -> Result<(), PolicyError> {
    let overlapping = others.find(|other| root.starts_with(other) || other.starts_with(root));
    overlapping.map_or(Ok(()), |other| Err(PolicyError::Overlap(root.to_owned(), other.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granting(grant: Grant) -> Policy {
        Policy { grant: [("shop".parse().unwrap(), grant)].into(), ..Policy::default() }
    }

    #[test]
    fn data_is_admitted_only_below_the_roots_of_its_pipeline() {
        let policy = granting(Grant { data_roots: vec!["/srv/shop".into()], ..Grant::default() });
        let admits = |pipeline: &str, folder: &str| {
            let service = Service { data: vec![folder.to_owned()], ..Service::default() };
            policy
                .admit(
                    &pipeline.parse().unwrap(),
                    &"api".parse().unwrap(),
                    &service,
                    &Path::new("/data").join(pipeline),
                )
                .is_ok()
        };

        for folder in ["state", "a/b", "/data/shop", "/srv/shop", "/srv//shop/db/"] {
            assert!(admits("shop", folder), "{folder}");
        }
        for folder in
            ["../blog", "/data", "/data/shopping", "/srv/shopping", "/srv/shop/../../etc", "/"]
        {
            assert!(!admits("shop", folder), "{folder}");
        }
        assert!(!admits("blog", "/srv/shop"));
    }

    #[test]
    fn grant_is_for_the_teams_that_it_names_or_else_for_the_default_team() {
        let admitted = |teams: &[&str], pipeline: &str| {
            let teams = teams.iter().map(|team| team.parse().unwrap()).collect();
            let policy = granting(Grant { teams, ports: vec![443], ..Grant::default() });
            let pipeline = pipeline.parse().unwrap();
            ["default", "pay"].map(|team| {
                let service = Service { team: team.parse().unwrap(), ..Service::default() };
                policy.admit(&pipeline, &"api".parse().unwrap(), &service, Path::new("/d")).is_ok()
            })
        };
        assert_eq!(admitted(&[], "shop"), [true, false]);
        assert_eq!(admitted(&["pay"], "shop"), [false, true]);
        assert_eq!(admitted(&[], "blog"), [true, true]);
    }

    #[test]
    fn grant_that_is_dangerous_or_misspelled_is_refused() {
        let check = |grant| granting(grant).check(Path::new("/data"), &["/var/lib/agent".into()]);
        let root = |path: &str| check(Grant { data_roots: vec![path.into()], ..Grant::default() });
        root("/var/lib/shop").unwrap();
        for path in [
            "/",
            "srv",
            "/srv/../etc",
            "/etc/shop",
            "/var/lib",
            "/var/lib/agent/pipelines",
            "/data/blog",
        ] {
            assert!(root(path).is_err(), "{path}");
        }

        assert!(
            check(Grant { capabilities: vec!["CAP_NET_BIND".into()], ..Grant::default() }).is_err()
        );
        assert!(check(Grant { syscalls: vec!["io_uring".into()], ..Grant::default() }).is_err());

        for range in ["0-5000", "5000-4000", "5000", "5000-4294967295"] {
            assert!(IdRange::try_from(range.to_owned()).is_err(), "{range}");
        }
    }
}
