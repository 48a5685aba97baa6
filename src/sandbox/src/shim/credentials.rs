//! The user, groups and capabilities of an instance.

use std::{
    ffi::CString,
    fs::{self, File},
    io,
    os::{fd::AsFd, unix::fs::lchown},
    path::Path,
};

use caps::{CapSet, Capability, CapsHashSet, errors::CapsError};
use nix::{
    sched::{CloneFlags, setns},
    sys::{
        prctl,
        stat::{Mode, fchmod},
    },
    unistd::{self, Gid, Group, Uid, User},
};

use super::{
    image_users::{ImageIds, ImageUser},
    spec::{Account, ProcessSpec},
};

/// What an image's root may do, as under Docker. These apply only to the files and processes of its
/// own users. `AUDIT_WRITE`, `MKNOD` and `NET_RAW` therefore allow nothing, but programs that ask
/// to keep them would fail without them.
const OF_IMAGE_ROOT: [Capability; 14] = [
    Capability::CAP_AUDIT_WRITE,
    Capability::CAP_MKNOD,
    Capability::CAP_NET_RAW,
    Capability::CAP_SETFCAP,
    Capability::CAP_SYS_CHROOT,
    Capability::CAP_CHOWN,
    Capability::CAP_DAC_OVERRIDE,
    Capability::CAP_FOWNER,
    Capability::CAP_FSETID,
    Capability::CAP_KILL,
    Capability::CAP_SETGID,
    Capability::CAP_SETUID,
    Capability::CAP_SETPCAP,
    Capability::CAP_NET_BIND_SERVICE,
];

/// The identity that an instance has on the machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Identity<'a> {
    pub name: &'a str,
    pub uid: u32,
    pub gid: u32,
    /// Set if the instance has a user namespace.
    pub image: Option<&'a ImageIds>,
}

impl Identity<'_> {
    /// The lines that name the user in `/etc/passwd` and `/etc/group`. Many programs refuse to run
    /// as a user without a name.
    pub fn account_lines(self) -> [(&'static str, String); 2] {
        let Self { name, uid, gid, .. } = self;
        [
            ("passwd", format!("{name}:x:{uid}:{gid}::/tmp:/usr/sbin/nologin")),
            ("group", format!("{name}:x:{gid}:")),
        ]
    }

    pub fn give(self, path: &Path) -> io::Result<()> {
        lchown(path, Some(self.uid), Some(self.gid))
    }

    /// Creates the missing directories of the absolute `path`, as the instance's own.
    pub fn create_folders(self, path: &Path) -> io::Result<()> {
        let missing: Vec<_> = path.ancestors().take_while(|folder| !folder.is_dir()).collect();
        for folder in missing.into_iter().rev() {
            fs::create_dir(folder)?;
            self.give(folder)?;
        }
        Ok(())
    }
}

/// A numeric identity. It is looked up while the host's name services are still reachable.
pub(super) struct Credentials {
    name: String,
    uid: Uid,
    gid: Gid,
    groups: Vec<Gid>,
    capabilities: CapsHashSet,
    image: Option<ImageIds>,
}

impl Credentials {
    /// Looks up the names in `process`. The error says which one is unknown.
    pub fn of(process: &ProcessSpec) -> Result<Self, String> {
        let (name, uid, gid, mut groups) = match &process.account {
            Account::Dynamic { name, id } => {
                (name, Uid::from_raw(*id), Gid::from_raw(*id), Vec::new())
            }
            Account::Named(name) => {
                let user = found("user", name, User::from_name(name))?;
                let text = CString::new(name.as_str()).map_err(|error| error.to_string())?;
                (
                    name,
                    user.uid,
                    user.gid,
                    found("user", name, unistd::getgrouplist(&text, user.gid).map(Some))?,
                )
            }
        };

        for group in &process.groups {
            groups.push(found("group", group, Group::from_name(group))?.gid);
        }
        let capabilities =
            process.capabilities.iter().map(|name| name.parse()).collect::<Result<_, CapsError>>();
        let image = process.image.as_ref().filter(|image| image.has_own_users);
        let user = image.map(ImageUser::of).transpose()?;
        let granted = groups.iter().map(|group| group.as_raw()).collect();
        Ok(Self {
            image: user.map(|user| ImageIds::new(user, uid.as_raw(), granted)),
            name: name.clone(),
            uid,
            gid,
            groups,
            capabilities: capabilities.map_err(|error| error.to_string())?,
        })
    }

    pub fn identity(&self) -> Identity<'_> {
        let image = self.image.as_ref();
        let gid = image.map_or(self.gid.as_raw(), |ids| ids.host_gid(ids.user.gid));
        Identity { name: &self.name, uid: self.uid.as_raw(), gid, image }
    }

    /// Default environment variables. A user of the host has its `HOME` in `/tmp`, because an
    /// instance cannot see the host's home directories.
    pub fn variables(&self) -> [(&str, &str); 3] {
        let user = self.image.as_ref().map(|ids| &ids.user);
        let name = user.map_or(&self.name, |user| &user.name);
        [("HOME", user.map_or("/tmp", |user| &user.home)), ("USER", name), ("LOGNAME", name)]
    }

    /// Lets the instance open its output, because programs that log to /dev/stdout reopen it.
    pub fn share_output(&self) -> nix::Result<()> {
        for output in [io::stdout().as_fd(), io::stderr().as_fd()] {
            unistd::fchown(output, Some(self.uid), None)?;
            // Unlike a terminal, a pipe has no path by which the host's users could open it.
            if self.image.is_some() && !unistd::isatty(output)? {
                fchmod(output, Mode::from_bits_truncate(0o622))?;
            }
        }
        Ok(())
    }

    /// Enters the user `namespace`, if the instance has its own users.
    pub fn enter(&self, namespace: Option<&File>) -> nix::Result<()> {
        if self.image.is_none() {
            return Ok(());
        }
        // This process is the host's root until it switches its user.
        prctl::set_dumpable(false)?;
        setns(namespace.ok_or(nix::Error::ESRCH)?, CloneFlags::CLONE_NEWUSER)
    }

    /// Switches permanently to this identity. Even root keeps only the listed capabilities.
    pub fn assume(&self) -> Result<(), String> {
        let of_capabilities = |error: CapsError| format!("setting capabilities: {error}");
        let bounding = caps::read(None, CapSet::Bounding).map_err(of_capabilities)?;
        if let Some(missing) = self.capabilities.difference(&bounding).next() {
            return Err(format!(
                "{missing} is granted, but the agent lacks it; see `CapabilityBoundingSet` in its unit"
            ));
        }

        let mut kept = self.capabilities.clone();
        if self.image.as_ref().is_some_and(|ids| ids.user.uid == 0) {
            kept.extend(OF_IMAGE_ROOT);
        }
        // Another user of an image has Docker's bounding set too, but no way to gain from it.
        let stays = |one| kept.contains(one) || self.image.is_some() && OF_IMAGE_ROOT.contains(one);
        for capability in bounding.iter().filter(|one| !stays(*one)) {
            caps::drop(None, CapSet::Bounding, *capability).map_err(of_capabilities)?;
        }
        self.switch_user()
            .map_err(|errno| format!("becoming {} ({}): {errno}", self.name, self.uid))?;

        // Ambient capabilities survive the exec. They must be in the other sets first.
        caps::set(None, CapSet::Effective, &kept)
            .and_then(|()| caps::set(None, CapSet::Inheritable, &self.capabilities))
            .and_then(|()| caps::set(None, CapSet::Permitted, &kept))
            .and_then(|()| caps::set(None, CapSet::Ambient, &self.capabilities))
            .map_err(of_capabilities)
    }

    fn switch_user(&self) -> nix::Result<()> {
        prctl::set_keepcaps(true)?;
        if let Some(ids) = &self.image {
            unistd::setgroups(&ids.groups().map(Gid::from_raw).collect::<Vec<_>>())?;
            unistd::setgid(ids.user.gid.into())?;
            return unistd::setuid(ids.user.uid.into());
        }

        unistd::setgroups(&self.groups)?;
        unistd::setgid(self.gid)?;
        unistd::setuid(self.uid)
    }
}

fn found<T>(kind: &str, name: &str, answer: nix::Result<Option<T>>) -> Result<T, String> {
    let answer = answer.map_err(|errno| format!("looking up the {kind} `{name}`: {errno}"))?;
    answer.ok_or_else(|| format!("this machine has no such {kind}: `{name}`"))
}

/// Whether `name` is that of a capability, such as `CAP_NET_BIND_SERVICE`.
pub fn is_capability(name: &str) -> bool {
    name.parse::<caps::Capability>().is_ok()
}
