//! Confines a git command to the paths and the network access that it was granted. Landlock
//! enforces this for every user. When this process runs as root, the command is also put into a
//! [`Jail`].

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
    path::{Path, PathBuf},
    process::Command,
};

use landlock::{
    ABI, Access as _, AccessFs, AccessNet, CompatLevel, Compatible as _, Ruleset, RulesetAttr as _,
    RulesetCreatedAttr as _, RulesetError, Scope, path_beneath_rules,
};
use nix::{
    errno::Errno,
    libc,
    sys::{
        prctl,
        resource::{Resource, getrlimit, setrlimit},
    },
};

use crate::{jail::Jail, process::Prepared, vfork::BeforeExec};

/// The newest Landlock ABI whose access rights are restricted, as far as the kernel supports them.
const LANDLOCK: ABI = ABI::V9;

/// Directories of programs and libraries, relative to each installation prefix.
const BELOW_PREFIX: [&str; 4] = ["bin", "lib", "lib64", "libexec"];

/// Other paths that every command may read. Never add all of `/etc`, which holds the roles'
/// settings and keys.
const SYSTEM: [&str; 4] = ["/nix/store", "/etc/ld.so.cache", "/etc/passwd", "/dev/urandom"];

/// Paths that a command needs to resolve a host and verify its identity.
const NETWORK: [&str; 20] = [
    "/etc/hosts",
    "/etc/resolv.conf",
    "/etc/nsswitch.conf",
    "/etc/gai.conf",
    "/run/systemd/resolve",
    "/run/systemd/userdb",
    "/etc/alternatives",
    "/etc/ssh/ssh_known_hosts",
    "/etc/ssl/certs",
    "/etc/ssl/cert.pem",
    "/etc/ssl/openssl.cnf",
    "/etc/pki/tls/certs",
    "/etc/pki/tls/openssl.cnf",
    "/etc/pki/ca-trust",
    "/etc/ca-certificates",
    "/etc/crypto-policies",
    "/etc/gnutls",
    "/var/lib/ca-certificates",
    "/usr/share",
    "/usr/local/share",
];

/// Environment variables that point to additional certificates.
const CERTIFICATES: [&str; 3] = ["SSL_CERT_FILE", "SSL_CERT_DIR", "GIT_SSL_CAINFO"];
const PROXIES: [&str; 6] =
    ["http_proxy", "https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY", "ALL_PROXY"];

/// The paths that a command may use in addition to the system's programs. Each grant includes
/// everything under its path. A path that does not exist grants nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Grants {
    pub read: Vec<PathBuf>,
    pub write: Vec<PathBuf>,
    /// Whether the command may open TCP connections.
    pub network: bool,
    /// Maximum memory that each of the command's processes may allocate, in bytes. Memory-mapped
    /// packs do not count.
    pub memory_bytes: u64,
}

/// The confinement mechanisms that are available to this process on this machine.
#[derive(Debug, Clone)]
pub(crate) struct Confinement {
    system: Vec<PathBuf>,
    pub has_landlock: bool,
    pub jail: Option<Jail>,
}

impl Confinement {
    /// Sets up confinement for the git at `program` without a jail, using Landlock if the kernel
    /// supports it.
    pub fn of(program: &Path) -> Self {
        let prefixes = ["/", "/usr", "/usr/local"]
            .map(Path::new)
            .into_iter()
            .chain(program.ancestors().nth(2));
        let folders = prefixes.flat_map(|prefix| BELOW_PREFIX.map(|folder| prefix.join(folder)));
        let mut system: Vec<PathBuf> =
            folders.chain(SYSTEM.map(PathBuf::from)).filter(|path| path.exists()).collect();
        system.sort();
        system.dedup();

        // Before Linux 5.19, Landlock forbids moving files between directories, which git needs to
        // do.
        let has_landlock = Ruleset::default()
            .set_compatibility(CompatLevel::HardRequirement)
            .handle_access(AccessFs::Refer)
            .is_ok();
        Self { system, has_landlock, jail: None }
    }

    /// Makes `command` confine itself before git starts. If any step of the confinement fails, git
    /// does not start.
    pub fn apply(&self, mut command: Command, mut grants: Grants) -> io::Result<Prepared> {
        grants.read.extend(self.system.iter().cloned());
        grants.write.push("/dev/null".into());
        if grants.network {
            grants.read.extend(NETWORK.map(PathBuf::from));
            command.envs(PROXIES.iter().filter_map(|name| Some((name, std::env::var_os(name)?))));
            for name in CERTIFICATES {
                let Some(path) =
                    std::env::var_os(name).and_then(|path| std::fs::canonicalize(path).ok())
                else {
                    continue;
                };
                if command.get_envs().all(|(given, _)| given != name) {
                    command.env(name, &path);
                }
                grants.read.push(path);
            }
        }

        let jail = self
            .jail
            .as_ref()
            .map(|jail| jail.layout(grants.read.iter().chain(&grants.write)))
            .transpose()?;
        grants.read.extend(self.jail.as_ref().map(Jail::passwd));

        let rules =
            if self.has_landlock { rules(&grants).map_err(io::Error::other)? } else { None };
        let memory_bytes = grants.memory_bytes.min(getrlimit(Resource::RLIMIT_DATA)?.0);
        let confine = move || {
            setrlimit(Resource::RLIMIT_DATA, memory_bytes, memory_bytes)?;
            if let Some(jail) = &jail {
                jail.enter()?;
            }
            drop_capabilities()?;
            if let Some(rules) = &rules {
                // SAFETY: all arguments are plain integers.
                Errno::result(unsafe {
                    libc::syscall(libc::SYS_landlock_restrict_self, rules.as_raw_fd(), 0)
                })?;
            }
            Ok(())
        };

        // SAFETY: the closure makes system calls on what was prepared above; it allocates nothing
        // and takes no lock.
        Ok(Prepared { confine: Some(unsafe { BeforeExec::new(confine) }), ..command.into() })
    }
}

fn rules(grants: &Grants) -> Result<Option<OwnedFd>, RulesetError> {
    let tcp = if grants.network {
        AccessNet::BindTcp.into()
    } else {
        AccessNet::BindTcp | AccessNet::ConnectTcp
    };
    let all = AccessFs::from_all(LANDLOCK);
    let rules = Ruleset::default()
        .handle_access(all)?
        .handle_access(tcp)?
        .scope(Scope::from_all(LANDLOCK))?
        .create()?;
    let rules = rules.add_rules(path_beneath_rules(
        &grants.read,
        AccessFs::from_read(LANDLOCK) | AccessFs::ResolveUnix,
    ))?;
    Ok(rules.add_rules(path_beneath_rules(&grants.write, all & !AccessFs::Execute))?.into())
}

/// Permanently clears all capability sets. This also covers a root process that cannot create a
/// jail.
fn drop_capabilities() -> nix::Result<()> {
    // The header selects version 3 and this process. The data is three sets, each in two halves
    // (capset(2)).
    let mut header = [0x2008_0522_u32, 0];
    let none = [0_u32; 6];
    // SAFETY: both arrays have the size and layout that the kernel reads.
    Errno::result(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), none.as_ptr()) })?;
    prctl::set_no_new_privs()
}
