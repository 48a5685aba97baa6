//! The contents of `spec.json`, which tells a shim what to run. Plain data.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};

use super::step::StepSpec;
use crate::{cgroup::Limits, egress::EgressSpec, spool::OutputPolicy};
use swell_records::task::Input;
use swell_values::units::Millis;

/// The name of the spec file in a shim's directory.
pub const SPEC_FILE: &str = "spec.json";

/// The paths of a build's workspace and `$OUT`. They are the same on every runner, because paths
/// end up in artifacts.
pub const BUILD_FOLDERS: [&str; 2] = ["/workspace", "/out"];

/// One command to run, with its environment, isolation and limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShimSpec {
    /// Program and arguments. The program is looked up in the `PATH` of `env` unless it contains a
    /// slash.
    pub command: Vec<String>,
    /// The whole environment: nothing is inherited. `PATH` and `HOME` get defaults where they are
    /// missing.
    pub env: BTreeMap<String, String>,
    /// Working directory, absolute; inside the container for containers.
    pub cwd: PathBuf,
    /// How the command is isolated from the rest of the machine.
    pub kind: Isolation,
    /// Resource limits. `Bare` applies only `nofile`.
    #[serde(default)]
    pub limits: Limits,
    /// After this long everything is killed and the record says `timed_out`.
    #[serde(default)]
    pub time_limit: Option<Millis>,
    /// How the command is asked to stop.
    #[serde(default)]
    pub stop: StopPolicy,
    /// How much output is kept.
    pub output: OutputPolicy,
    /// The command's standard input, which is fed from [`super::INPUT_FILE`]. With `None` the input
    /// is empty. Containers never have input.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub input: Option<Input>,
    /// The absolute path of the control group in every hierarchy, such as
    /// `/groundswell/builds/b12-1-build`. `Bare` does not use it. The group must not be shared,
    /// because the shim finally kills all its processes and removes it.
    pub cgroup: String,
}

/// How a command is isolated.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(clippy::large_enum_variant)] // A shim has only one.
pub enum Isolation {
    /// An OCI container: own user, mount, pid, IPC, UTS, cgroup and network namespaces, seccomp.
    /// For builds.
    Container(ContainerSpec),
    /// A process with its own control group, user and view of the files, and with seccomp. For
    /// instances of services.
    Process(ProcessSpec),
    /// A plain process in its own session, without further isolation. For `swell dev` on machines
    /// that allow nothing else.
    Bare,
}

/// The container around a command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ContainerSpec {
    /// The image. With `None`, the container gets the host's `/usr` and related directories,
    /// read-only.
    #[serde(default)]
    pub image: Option<ImageSpec>,
    /// Host directories and files that are visible inside. They include the workspace, at
    /// `/workspace`.
    pub binds: Vec<Bind>,
    /// The host user and group id that the command runs as. The container uses 65,536 ids from here
    /// on, and [`Self::HOST_USER`] ids below it.
    #[serde(default = "default_id_base")]
    pub id_base: u32,
    /// Limits of the parent control group, which is shared with other containers. All of those
    /// containers must specify the same limits.
    #[serde(default)]
    pub shared_limits: Option<Limits>,
    /// Outbound network access. Without it, the container reaches nothing.
    #[serde(default)]
    pub egress: Option<Box<EgressSpec>>,
    /// Makes the container one for a step of a Dockerfile. It needs an image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<StepSpec>,
    /// Makes the container one of several that work together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<Membership>,
}

/// The place of a container among others that reach each other, and that share their limits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Membership {
    /// The path of the group's [`crate::hub::Hub`]. It is opened once, before the shim reports that
    /// it is ready.
    pub hub: PathBuf,
    /// The container's number, which gives its address.
    pub member: u8,
    /// Limits of the parent control group, which has only the members.
    /// [`ContainerSpec::shared_limits`] then apply to the control group above that.
    pub limits: Limits,
}

/// An OCI image as the root of a container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImageSpec {
    /// Unpacked layers with ids from 0, the topmost first.
    pub layers: Vec<PathBuf>,
    /// The directory for the container's writes to its root. It is recreated at each start.
    pub scratch: PathBuf,
}

impl ImageSpec {
    /// The directory that receives the container's changes to its root, with the host's ids.
    pub fn upper(&self) -> PathBuf {
        self.scratch.join("upper")
    }
}

fn default_id_base() -> u32 {
    ContainerSpec::ID_BASE
}

impl ContainerSpec {
    /// The default host id at which the container's ids begin.
    pub const ID_BASE: u32 = 100_000;
    /// How many ids a container has.
    pub const ID_COUNT: u32 = crate::overlay::ID_COUNT;
    /// The id that a command has inside a container without an image. Programs such as PostgreSQL
    /// refuse to run as root.
    pub const HOST_USER: u32 = 1000;

    /// The host's system with `workspace` at `/workspace`, writable and owned by the container's
    /// root.
    pub fn host(workspace: impl Into<PathBuf>) -> Self {
        let workspace = Bind {
            source: workspace.into(),
            destination: "/workspace".into(),
            read_only: false,
            owned_by_container: true,
        };
        Self {
            image: None,
            binds: vec![workspace],
            id_base: Self::ID_BASE,
            shared_limits: None,
            egress: None,
            step: None,
            group: None,
        }
    }
}

/// A host directory or file that is visible inside a container.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bind {
    /// Absolute path on the machine. Its parents need not be readable by the container's root.
    pub source: PathBuf,
    /// Absolute path inside the container. The host's directories in `/etc`, such as `/etc/ssl`,
    /// hide any bind below them.
    pub destination: PathBuf,
    /// Whether the bind is read-only.
    pub read_only: bool,
    /// Whether the container's root first becomes the owner of the whole source tree, without
    /// following symlinks. Use this only for directories that belong entirely to the container,
    /// such as a workspace or an output directory.
    #[serde(default)]
    pub owned_by_container: bool,
}

/// Everything that an instance of a service may do beyond reading the system and using the network.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProcessSpec {
    pub account: Account,
    /// Names of groups in addition to those of the account.
    pub groups: Vec<String>,
    /// Names of the only capabilities that the instance keeps, even if it runs as root.
    pub capabilities: Vec<String>,
    /// Names of system calls that are allowed in addition to those of builds.
    pub syscalls: Vec<String>,
    /// The ports that the instance may bind.
    pub ports: Vec<u16>,
    /// Host files and directories that the instance can read, in addition to the system.
    pub read_only: Vec<PathBuf>,
    /// Files and directories that appear empty to the instance. Longer paths from the other lists
    /// remain visible below them.
    pub hidden: Vec<PathBuf>,
    /// Writable directories, each with its path on the host. No symlink in the host path is
    /// followed.
    pub writable: BTreeMap<PathBuf, PathBuf>,
    /// The directory of the release. It also appears at [`BUILD_FOLDERS`], because tools embed the
    /// build path in what they install.
    #[serde(default)]
    pub release: Option<PathBuf>,
    /// The image that is the instance's root, instead of the host's system.
    #[serde(default)]
    pub image: Option<ServiceImage>,
    /// Further paths at which directories of `writable` appear, each with its path on the host. A
    /// relative path begins at the working directory.
    #[serde(default)]
    pub mounts: BTreeMap<PathBuf, PathBuf>,
    /// The size limit of the disposable layer over the release and the image.
    #[serde(default)]
    pub layer_bytes: u64,
    /// The file through which the layers on one disk share its free space.
    #[serde(default)]
    pub layer_ledger: Option<PathBuf>,
    /// The instance's own network, in which it may bind any port. Without it, the instance uses the
    /// host's.
    #[serde(default)]
    pub network: Option<PrivateNetwork>,
}

/// A network namespace that was prepared for an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PrivateNetwork {
    /// A file that refers to the namespace. It is opened once, before the shim reports that it is
    /// ready.
    pub namespace: PathBuf,
    /// Files such as `/etc/resolv.conf`, each with its path on the host. The instance sees their
    /// changes, and never writes to them.
    pub files: BTreeMap<PathBuf, PathBuf>,
    /// The instance's host name. Without it, the instance has the machine's.
    #[serde(default)]
    pub host_name: Option<String>,
}

/// An OCI image as the root of an instance.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceImage {
    /// Unpacked layers with ids from 0, the topmost first.
    pub layers: Vec<PathBuf>,
    /// The user that the image was made for, as its configuration says. That user's files appear as
    /// the instance's own.
    pub user: String,
    /// Whether the instance gets a user namespace, in which it is `user` and the image's other
    /// users exist.
    #[serde(default)]
    pub has_own_users: bool,
    /// Directories that are created if the image lacks them.
    #[serde(default)]
    pub volumes: Vec<PathBuf>,
    /// Paths of the instance that show another path of the image, read-only. A relative one begins
    /// at the working directory.
    #[serde(default)]
    pub files: BTreeMap<PathBuf, PathBuf>,
}

/// The user that an instance runs as.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Account {
    /// A user of the machine, with its groups.
    Named(String),
    /// A user and group id whose name exists only in the instance's own view of the file system.
    Dynamic { name: String, id: u32 },
}

/// How a command is asked to stop.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopPolicy {
    /// The stop signal, such as `TERM` or `SIGINT`. It is sent to the command, and to each process
    /// that is orphaned during the stop. In a container the command is process 1, so the kernel
    /// ignores the signal unless the command handles it.
    pub signal: String,
    /// After this long everything is killed.
    pub timeout: Millis,
}

impl Default for StopPolicy {
    fn default() -> Self {
        Self { signal: "TERM".to_owned(), timeout: Millis::from_secs(10) }
    }
}

impl StopPolicy {
    /// Parses the signal's name.
    pub fn signal(&self) -> Result<Signal, SpecError> {
        let name = self.signal.trim().to_ascii_uppercase();
        let name = if name.starts_with("SIG") { name } else { format!("SIG{name}") };
        name.parse().map_err(|_| {
            SpecError::Invalid(format!("`{}` is not a signal such as `TERM` or `INT`", self.signal))
        })
    }
}

/// Why a spec cannot be run.
#[derive(Debug, thiserror::Error)]
pub enum SpecError {
    /// The file could not be read.
    #[error("failed to read the spec {}", .0.display())]
    Read(PathBuf, #[source] io::Error),
    /// The file is not a spec as this program writes it.
    #[error("failed to parse the spec {}", .0.display())]
    Parse(PathBuf, #[source] serde_json::Error),
    /// The spec contains an invalid value.
    #[error("{0}")]
    Invalid(String),
}

impl ShimSpec {
    /// Reads and checks `dir/spec.json`.
    pub fn read(dir: &Path) -> Result<Self, SpecError> {
        let path = dir.join(SPEC_FILE);
        let bytes = fs::read(&path).map_err(|source| SpecError::Read(path.clone(), source))?;
        let spec: Self =
            serde_json::from_slice(&bytes).map_err(|source| SpecError::Parse(path, source))?;
        spec.check()?;
        Ok(spec)
    }

    /// Checks that the spec is valid.
    pub fn check(&self) -> Result<(), SpecError> {
        let invalid = |text: String| Err(SpecError::Invalid(text));
        if self.command.first().is_none_or(String::is_empty) {
            return invalid("the command is empty".to_owned());
        }

        let texts = self.command.iter().chain(self.env.keys()).chain(self.env.values());
        if texts.into_iter().any(|text| text.contains('\0')) {
            return invalid("the command or its environment contains a zero byte".to_owned());
        }
        if let Some(name) = self.env.keys().find(|name| name.is_empty() || name.contains('=')) {
            return invalid(format!("`{name}` is not the name of an environment variable"));
        }
        if !self.cwd.is_absolute() {
            return invalid(format!(
                "the working directory {} is not absolute",
                self.cwd.display()
            ));
        }

        if self.limits.cpu_cores.is_some_and(|cores| !(0.01..=100_000.0).contains(&cores)) {
            return invalid(
                "the processor limit must be between 0.01 and 100,000 cores".to_owned(),
            );
        }
        if let Isolation::Container(container) = &self.kind {
            for bind in &container.binds {
                let plain = |path: &Path| {
                    path.is_absolute() && !path.components().any(|part| part.as_os_str() == "..")
                };
                if !plain(&bind.source)
                    || !plain(&bind.destination)
                    || bind.destination == Path::new("/")
                {
                    let from = bind.source.display();
                    let to = bind.destination.display();
                    return invalid(format!(
                        "cannot bind {from} to {to}: both must be absolute, without `..`, and not `/`"
                    ));
                }
            }

            if container.step.is_some() && container.image.is_none() {
                return invalid("the container of a step needs an image".to_owned());
            }
            if container.id_base <= ContainerSpec::HOST_USER
                || container.id_base.checked_add(ContainerSpec::ID_COUNT).is_none()
            {
                return invalid(
                    "the container's user ids must not include 0 (the machine's root) or exceed the highest id".to_owned(),
                );
            }
        }
        self.stop.signal().map(|_| ())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn spec() -> ShimSpec {
        ShimSpec {
            command: vec!["true".into()],
            env: BTreeMap::new(),
            cwd: "/".into(),
            kind: Isolation::Container(ContainerSpec::host("/srv/w")),
            limits: Limits {
                memory_bytes: Some((4 << 30) + 1),
                cpu_cores: Some(0.5),
                pids: None,
                nofile: None,
            },
            time_limit: Some(Millis(90_001)),
            stop: StopPolicy::default(),
            output: OutputPolicy::BUILD,
            input: None,
            cgroup: "/groundswell/t".into(),
        }
    }

    #[test]
    fn spec_is_read_back_exactly_and_unknown_key_is_refused() {
        let text = serde_json::to_string(&spec()).unwrap();
        assert_eq!(serde_json::from_str::<ShimSpec>(&text).unwrap(), spec());
        assert!(serde_json::from_str::<ShimSpec>(&text.replace("\"cwd\"", "\"cmd\"")).is_err());
    }

    #[test]
    fn spec_that_cannot_be_run_is_refused() {
        let broken: [fn(&mut ShimSpec); 7] = [
            |spec| spec.command.clear(),
            |spec| spec.cwd = "relative".into(),
            |spec| spec.stop.signal = "HELLO".into(),
            |spec| drop(spec.env.insert("A=B".into(), String::new())),
            |spec| spec.limits.cpu_cores = Some(f64::NAN),
            |spec| {
                spec.kind =
                    Isolation::Container(ContainerSpec { id_base: 0, ..ContainerSpec::host("/w") })
            },
            |spec| spec.kind = Isolation::Container(ContainerSpec::host("/srv/../etc")),
        ];

        for (index, change) in broken.iter().enumerate() {
            let mut spec = spec();
            assert!(spec.check().is_ok());
            change(&mut spec);
            assert!(spec.check().is_err(), "{index}");
        }
    }

    #[test]
    fn signal_is_parsed_with_and_without_prefix() {
        let signal =
            |text: &str| StopPolicy { signal: text.into(), ..StopPolicy::default() }.signal();
        assert_eq!(signal("TERM").unwrap(), Signal::SIGTERM);
        assert_eq!(signal("sigint").unwrap(), Signal::SIGINT);
    }
}
