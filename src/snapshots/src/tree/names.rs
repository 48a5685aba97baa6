//! How a tar file names the directories of a volume, and the owners of their files.

use std::{io, ops::Range, path::Path};

/// The ids with which data directories store the files of an image's users. They are the same on
/// every target: see `src/sandbox/src/shim/image_users.rs`.
const IMAGE_USERS: Range<u64> = 0x7100_0000..0x7101_0000;

/// Stands for the deployment's own user or group in a tar file.
pub(super) const OWN: u64 = 0;

/// The deployment's own user and group on this target.
///
/// A tar file gives no file to anyone but them and the users of an image. Every other id becomes
/// theirs, so neither a service nor an import can leave a file that belongs to root.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Owners {
    pub uid: u32,
    pub gid: u32,
}

impl Owners {
    /// Whether the files of the user `uid` are the service's.
    pub(super) fn includes(self, uid: u32) -> bool {
        uid == self.uid || IMAGE_USERS.contains(&uid.into())
    }

    /// The user and group on this target for those in a tar file.
    pub(super) fn on_disk(self, uid: u64, gid: u64) -> (u32, u32) {
        let or_own = |id: u64, own| if IMAGE_USERS.contains(&id) { id as u32 } else { own };
        (or_own(uid, self.uid), or_own(gid, self.gid))
    }
}

/// The id in a tar file for a user or group on this target.
pub(super) fn stored(id: u32) -> u64 {
    if IMAGE_USERS.contains(&id.into()) { id.into() } else { OWN }
}

/// The path in a tar file of the directory that is written as `entry` in `data`.
pub fn name_of(entry: &str) -> String {
    let parts: Vec<_> = entry.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    parts.join("/")
}

/// Adds `path` to an error of the operating system. Other errors already say what they are about,
/// and callers tell them apart by their types.
pub(super) fn at(path: &Path, error: io::Error) -> io::Error {
    if error.raw_os_error().is_none() {
        return error;
    }
    io::Error::new(error.kind(), format!("{path:?}: {error}"))
}
