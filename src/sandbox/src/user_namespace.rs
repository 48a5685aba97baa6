//! Creates user namespaces, for processes to enter and for idmapped mounts. Blocking.

use std::{
    fs::{self, File},
    io::{self, Read as _, Write as _},
    os::unix::net::UnixStream,
};

use caps::{CapSet, Capability};
use nix::{
    errno::Errno,
    sched::{CloneFlags, unshare},
    sys::{
        prctl,
        signal::{Signal, kill},
        wait::waitpid,
    },
    unistd::{ForkResult, Pid, Uid, fork, seteuid},
};

/// A map of user or group ids, in the format of user_namespaces(7).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct IdMap(String);

impl IdMap {
    /// Adds `count` ids from `inner` on. In an idmapped mount, inner ids are those on the disk.
    pub fn with(mut self, inner: u32, outer: u32, count: u32) -> Self {
        if count > 0 {
            self.0 += &format!("{inner} {outer} {count}\n");
        }
        self
    }

    /// Swaps `one` and `other`, and leaves all other ids unchanged.
    pub fn swapping(one: u32, other: u32) -> Self {
        let low = one.min(other);
        let high = one.max(other);
        Self::default()
            .with(0, 0, low)
            .with(low, high, 1)
            .with(low + 1, low + 1, (high - low).saturating_sub(1))
            .with(high, low, u32::from(low < high))
            .with(high + 1, high + 1, u32::MAX - high - 1)
    }
}

/// Creates a namespace with these maps. What its processes use of the kernel's limits for each
/// user, such as inotify watches, counts toward the user `owner`.
pub(crate) fn create(users: &IdMap, groups: &IdMap, owner: u32) -> io::Result<File> {
    let (ours, mut theirs) = UnixStream::pair()?;
    // SAFETY: the child only makes system calls, and never returns.
    let helper = match unsafe { fork() }? {
        ForkResult::Parent { child } => child,
        ForkResult::Child => {
            drop(ours);
            let errno = unshare_as(owner).map_or_else(|errno| errno as u8, |()| 0);
            theirs.write_all(&[errno]).and_then(|()| theirs.read_exact(&mut [0])).ok();
            // SAFETY: no destructor of the parent's state may run here.
            unsafe { libc::_exit(0) }
        }
    };

    drop(theirs);
    let namespace = map_ids(helper, &ours, users, groups);
    kill(helper, Signal::SIGKILL)?;
    waitpid(helper, None)?;
    namespace
}

fn unshare_as(owner: u32) -> nix::Result<()> {
    if owner != 0 {
        seteuid(Uid::from_raw(owner))?;
        // The owner's other processes must not trace this one.
        prctl::set_dumpable(false)?;
        // Some systems let only privileged processes create user namespaces.
        caps::raise(None, CapSet::Effective, Capability::CAP_SYS_ADMIN)
            .map_err(|_| Errno::EPERM)?;
    }
    unshare(CloneFlags::CLONE_NEWUSER)
}

fn map_ids(
    helper: Pid,
    mut answer: &UnixStream,
    users: &IdMap,
    groups: &IdMap,
) -> io::Result<File> {
    let mut errno = [0];
    answer.read_exact(&mut errno)?;
    if errno != [0] {
        return Err(io::Error::from_raw_os_error(errno[0].into()));
    }

    fs::write(format!("/proc/{helper}/uid_map"), &users.0)?;
    fs::write(format!("/proc/{helper}/gid_map"), &groups.0)?;
    File::open(format!("/proc/{helper}/ns/user"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_ids_change_places() {
        assert_eq!(IdMap::swapping(0, 9).0, "0 9 1\n1 1 8\n9 0 1\n10 10 4294967285\n");
        assert_eq!(IdMap::swapping(5, 5).0, "0 0 5\n5 5 1\n6 6 4294967289\n");
    }
}
