//! Confines a git command to what it was granted. Landlock does that for every user; root also puts
//! it into a [`Jail`]. Knows nothing of what the command does.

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

/// The newest rights that are taken away, as far as the kernel knows them.
const LANDLOCK: ABI = ABI::V9;

/// Folders of programs and libraries, below each prefix that software is installed in.
const BELOW_PREFIX: [&str; 4] = ["bin", "lib", "lib64", "libexec"];

/// Further paths that every command reads. Never all of `/etc`, which holds the settings and keys
/// of roles.
const SYSTEM: [&str; 4] = ["/nix/store", "/etc/ld.so.cache", "/etc/passwd", "/dev/urandom"];

/// Paths that a command reads to find a host and to know that it is the right one.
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

/// Variables that name further certificates.
const CERTIFICATES: [&str; 3] = ["SSL_CERT_FILE", "SSL_CERT_DIR", "GIT_SSL_CAINFO"];
const PROXIES: [&str; 6] =
    ["http_proxy", "https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY", "ALL_PROXY"];

/// The paths that a command may use besides the system's programs, with all below them. One that
/// does not exist grants nothing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Grants {
    pub read: Vec<PathBuf>,
    pub write: Vec<PathBuf>,
    /// Whether it may open TCP connections.
    pub network: bool,
    /// The most memory that each of its processes may allocate, in bytes. Mapped packs do not
    /// count.
    pub memory_bytes: u64,
}

/// The means of confinement that this machine gives this process.
#[derive(Debug, Clone)]
pub(crate) struct Confinement {
    system: Vec<PathBuf>,
    pub has_landlock: bool,
    pub jail: Option<Jail>,
}

impl Confinement {
    /// Confines the git at `program` by Landlock alone, where the kernel has it.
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
        // Before Linux 5.19 Landlock forbids moving files between folders, which git must.
        let has_landlock = Ruleset::default()
            .set_compatibility(CompatLevel::HardRequirement)
            .handle_access(AccessFs::Refer)
            .is_ok();
        Self { system, has_landlock, jail: None }
    }

    /// Makes `command` confine itself before git starts. Where a step of that fails, git does not
    /// start.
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
                // SAFETY: only numbers go in.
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

/// Empties all sets of capabilities for good, also those of a root that may make no jail.
fn drop_capabilities() -> nix::Result<()> {
    // Version 3 and this process; then two halves of three sets (capset(2)).
    let (mut header, none) = ([0x2008_0522_u32, 0], [0_u32; 6]);
    // SAFETY: both arrays have the size and layout that the kernel reads.
    Errno::result(unsafe { libc::syscall(libc::SYS_capset, header.as_mut_ptr(), none.as_ptr()) })?;
    prctl::set_no_new_privs()
}
