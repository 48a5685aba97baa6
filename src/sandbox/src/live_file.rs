//! The system calls for copying a file that a confined process may be using. Blocking.

use std::{fs::File, io, os::fd::AsRawFd};

use nix::errno::Errno;

/// Chooses the signal for a broken lease (fcntl(2)). `libc` lacks it for most targets.
const F_SETSIG: libc::c_int = 10;

/// Makes the empty file `copy` share all blocks of `original`. Returns false if their file system
/// has no reflinks, or if they are on different ones.
pub fn reflink(original: &File, copy: &File) -> io::Result<bool> {
    // SAFETY: two open descriptors, as ioctl_ficlone(2) documents.
    let cloned = unsafe { libc::ioctl(copy.as_raw_fd(), libc::FICLONE, original.as_raw_fd()) };
    match Errno::result(cloned) {
        Ok(_) => Ok(true),
        Err(Errno::EOPNOTSUPP | Errno::EXDEV | Errno::EINVAL | Errno::ENOTTY) => Ok(false),
        Err(errno) => Err(errno.into()),
    }
}

/// Whether any process may have `file` open or mapped for writing. `file` must be read-only.
///
/// The kernel grants a read lease only if there is no such process. Unlike a search in `/proc`,
/// that misses none that forks or passes descriptors on. The lease is given back at once.
pub fn may_have_writers(file: &File) -> bool {
    // SAFETY: an open descriptor and plain numbers, as fcntl(2) documents.
    let set = |what, value: libc::c_int| unsafe { libc::fcntl(file.as_raw_fd(), what, value) == 0 };
    // A writer that arrives during the lease causes a signal. The usual SIGIO would be fatal.
    let is_leased = set(F_SETSIG, libc::SIGURG) && set(libc::F_SETLEASE, libc::F_RDLCK);
    !(is_leased && set(libc::F_SETLEASE, libc::F_UNLCK))
}
