//! The user, groups and capabilities of an instance.

use std::{ffi::CString, io};

use caps::{CapSet, CapsHashSet, errors::CapsError};
use nix::{
    sys::prctl,
    unistd::{self, Gid, Group, Uid, User},
};

use super::{
    image_root::Identity,
    spec::{Account, ProcessSpec},
};

/// A numeric identity. It is looked up while the host's name services are still reachable.
pub(super) struct Credentials {
    name: String,
    uid: Uid,
    gid: Gid,
    groups: Vec<Gid>,
    capabilities: CapsHashSet,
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
        Ok(Self {
            name: name.clone(),
            uid,
            gid,
            groups,
            capabilities: capabilities.map_err(|error| error.to_string())?,
        })
    }

    pub fn identity(&self) -> Identity<'_> {
        Identity { name: &self.name, uid: self.uid.as_raw(), gid: self.gid.as_raw() }
    }

    /// Default environment variables. `HOME` is `/tmp`, because an instance cannot see the host's
    /// home directories.
    pub fn variables(&self) -> [(&str, &str); 3] {
        [("HOME", "/tmp"), ("USER", &self.name), ("LOGNAME", &self.name)]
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

        for capability in bounding.difference(&self.capabilities) {
            caps::drop(None, CapSet::Bounding, *capability).map_err(of_capabilities)?;
        }
        self.switch_user()
            .map_err(|errno| format!("becoming {} ({}): {errno}", self.name, self.uid))?;

        // Ambient capabilities survive the exec. They must be in the other sets first.
        let sets = [CapSet::Effective, CapSet::Inheritable, CapSet::Permitted, CapSet::Ambient];
        sets.into_iter()
            .try_for_each(|set| caps::set(None, set, &self.capabilities))
            .map_err(of_capabilities)
    }

    fn switch_user(&self) -> nix::Result<()> {
        // Change the owner of the pipes, because programs that log to /dev/stdout reopen them.
        unistd::fchown(io::stdout(), Some(self.uid), None)?;
        unistd::fchown(io::stderr(), Some(self.uid), None)?;
        prctl::set_keepcaps(true)?;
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
