//! Finds or creates the data directories that a service keeps across releases. They are owned by
//! the service's user. Blocking.
//!
//! The agent runs as root, but unprivileged users may have write access to directories along the
//! path. So the path is walked one component at a time through open file descriptors. A symlink is
//! followed only if root owns it and every directory before it. The owner of an existing directory
//! is never changed.

use std::{
    collections::VecDeque,
    ffi::{OsStr, OsString},
    io,
    os::fd::{AsFd, AsRawFd, OwnedFd},
    path::{Component, Path, PathBuf},
    sync::atomic::{AtomicU64, Ordering},
};

use nix::{
    dir::Dir,
    errno::Errno,
    fcntl::{AtFlags, OFlag, open, openat, readlink, readlinkat, renameat},
    sys::stat::{Mode, SFlag, fchmod, fstat, fstatat, mkdirat},
    unistd::{Gid, Uid, UnlinkatFlags, User, fchown, geteuid, unlinkat},
};

use crate::config::refusal::Refusal;
use swell_sandbox::shim::IMAGE_IDS;

/// Maximum number of symlinks followed in one path, as in the kernel (path_resolution(7)).
const LINKS_MAX: u32 = 40;
/// Maximum retries for one path component that another agent creates or removes concurrently.
const TRIES_MAX: u32 = 8;

/// The way out for files of another user.
pub(super) const FOREIGN_HINT: &str = "if it is this service's data, pack it as a tar file and \
    move it away; `swell data import` brings it back with the right owners";

/// The user and group that own a directory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Owner {
    pub uid: Uid,
    pub gid: Gid,
    /// Whether the service has its image's users, to whom it may give its files.
    pub has_image_users: bool,
}

impl Owner {
    /// Whether files of the user `uid` are the service's own.
    pub fn includes(self, uid: u32) -> bool {
        self.uid.as_raw() == uid || self.has_image_users && IMAGE_IDS.contains(&uid)
    }
}

/// Creates the absolute path `folder` if it is missing, and makes `user` the owner of the new
/// directory. Without a `user`, the agent stays the owner. Returns the path with symlinks resolved.
///
/// # Errors
/// When the path contains a symlink that belongs to neither root nor the agent, when the directory
/// exists with another owner, or when a file system call fails.
pub(crate) fn make_folder(folder: &Path, user: Option<Owner>) -> Result<PathBuf, Refusal> {
    walk(folder, Missing::Make(user)).map_err(|error| refusal(folder, error))
}

/// The real path that [`make_folder`] would return. Creates nothing, and accepts any owner.
pub(crate) fn locate(folder: &Path) -> Result<PathBuf, Refusal> {
    walk(folder, Missing::Keep).map_err(|error| refusal(folder, error))
}

fn refusal(folder: &Path, error: DataDirError) -> Refusal {
    let folder = folder.display();
    match error {
        DataDirError::Taken { owner, user } => Refusal::new(
            format!("the data directory {folder} belongs to {}, not to {user}", name_of(owner)),
            FOREIGN_HINT,
        ),
        error => Refusal::new(
            format!("failed to prepare the data directory {folder}: {error}"),
            "check the directory named in the service's `data`",
        ),
    }
}

/// What happens to the part of a path that does not exist.
#[derive(Clone, Copy)]
enum Missing {
    Make(Option<Owner>),
    Keep,
}

#[derive(Debug, thiserror::Error)]
enum DataDirError {
    #[error("{what} `{}`: {}", name.display(), io::Error::from(*errno))]
    System { what: &'static str, name: OsString, errno: Errno },
    #[error("`{}` in the path is a symbolic link owned by {owner}, and only links owned by root are followed", name.display())]
    Link { name: OsString, owner: String },
    #[error("it belongs to {owner}")]
    Taken { owner: u32, user: String },
}

fn system<'a>(what: &'static str, name: &'a OsStr) -> impl FnOnce(Errno) -> DataDirError + 'a {
    move |errno| DataDirError::System { what, name: name.to_owned(), errno }
}

/// The components of a path, without `/` and `.`.
fn steps(path: &Path) -> Vec<OsString> {
    let is_step =
        |part: &Component<'_>| matches!(part, Component::Normal(_) | Component::ParentDir);
    path.components().filter(is_step).map(|part| part.as_os_str().to_owned()).collect()
}

fn root() -> Result<OwnedFd, DataDirError> {
    open("/", OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty())
        .map_err(system("opening", OsStr::new("/")))
}

fn walk(path: &Path, missing: Missing) -> Result<PathBuf, DataDirError> {
    let mut ahead = VecDeque::from(steps(path));
    let mut at = root()?;
    let mut links = 0;
    let mut tries = 0;
    let mut stranger = None;
    while let Some(name) = ahead.pop_front() {
        let folder = fstat(&at).map_err(system("looking at the directory of", &name))?;
        if !is_trusted(folder.st_uid) {
            stranger = Some(folder.st_uid);
        }

        let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
        match openat(&at, name.as_os_str(), flags, Mode::empty()) {
            Ok(next) => (at, tries) = (next, 0),
            Err(Errno::ENOENT) if tries < TRIES_MAX => {
                let Missing::Make(user) = missing else {
                    return Ok(real_path(&at)?
                        .join(name)
                        .join(PathBuf::from_iter(ahead))
                        .components()
                        .collect());
                };
                tries += 1;
                match user {
                    Some(user) if ahead.is_empty() => make_for(&at, &name, user)?,
                    _ => {
                        let mode = if ahead.is_empty() { 0o750 } else { 0o755 };
                        match mkdirat(&at, name.as_os_str(), Mode::from_bits_truncate(mode)) {
                            Ok(()) | Err(Errno::EEXIST) => {}
                            Err(errno) => return Err(system("making", &name)(errno)),
                        }
                    }
                }
                ahead.push_front(name);
            }
            Err(errno @ (Errno::ENOTDIR | Errno::ELOOP)) => {
                links += 1;
                let to = match link(&at, &name, stranger)? {
                    Some(to) if links <= LINKS_MAX => to,
                    _ => return Err(system("opening directory", &name)(errno)),
                };
                if Path::new(&to).is_absolute() {
                    at = root()?;
                }
                for step in steps(Path::new(&to)).into_iter().rev() {
                    ahead.push_front(step);
                }
            }
            Err(errno) => return Err(system("opening directory", &name)(errno)),
        }
    }

    let Missing::Make(Some(user)) = missing else { return real_path(&at) };
    let owner = fstat(&at).map_err(system("looking at", path.as_os_str()))?.st_uid;
    if user.includes(owner) {
        return real_path(&at);
    }
    Err(DataDirError::Taken { owner, user: name_of(user.uid.as_raw()) })
}

fn real_path(folder: &OwnedFd) -> Result<PathBuf, DataDirError> {
    let link = OsString::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
    readlink(link.as_os_str()).map(PathBuf::from).map_err(system("reading link", &link))
}

/// Whether the user `uid` is root or the agent's own.
pub(crate) fn is_trusted(uid: u32) -> bool {
    uid == 0 || uid == geteuid().as_raw()
}

/// The target of `name`, if it is a symlink that is safe to follow. `stranger` is another user who
/// owns a directory on the way to it, and so could have moved even root's link there.
fn link(
    at: &OwnedFd,
    name: &OsStr,
    stranger: Option<u32>,
) -> Result<Option<OsString>, DataDirError> {
    let found =
        fstatat(at, name, AtFlags::AT_SYMLINK_NOFOLLOW).map_err(system("looking at", name))?;
    if SFlag::from_bits_truncate(found.st_mode) & SFlag::S_IFMT != SFlag::S_IFLNK {
        return Ok(None);
    }
    match stranger.into_iter().chain([found.st_uid]).find(|uid| !is_trusted(*uid)) {
        Some(owner) => Err(DataDirError::Link { name: name.to_owned(), owner: name_of(owner) }),
        None => readlinkat(at, name).map(Some).map_err(system("reading link", name)),
    }
}

/// Creates the directory `name` in `at`, owned by `user`. The directory is prepared under a
/// temporary name, so that a crash never leaves it with the wrong owner or mode. It is not an error
/// if `name` has appeared in the meantime.
fn make_for(at: &OwnedFd, name: &OsStr, user: Owner) -> Result<(), DataDirError> {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    let beside = OsString::from(format!(
        ".swell-{}-{}.new",
        std::process::id(),
        COUNT.fetch_add(1, Ordering::Relaxed)
    ));
    let failed = || system("making", name);
    mkdirat(at, beside.as_os_str(), Mode::S_IRWXU).map_err(failed())?;

    let flags = OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let given = openat(at, beside.as_os_str(), flags, Mode::empty())
        .and_then(|made| give(made.as_fd(), user));
    let named = given.and_then(|()| renameat(at, beside.as_os_str(), at, name));
    if named.is_err()
        && let Err(errno) = unlinkat(at, beside.as_os_str(), UnlinkatFlags::RemoveDir)
    {
        tracing::warn!(%errno, folder = %beside.display(), "failed to remove an unused directory");
    }

    match named {
        Ok(()) | Err(Errno::EEXIST | Errno::ENOTEMPTY | Errno::ENOTDIR) => Ok(()),
        Err(errno) => Err(failed()(errno)),
    }
}

/// Changes the owner of a directory that was just created. Anyone with write access to the parent
/// could have swapped it for another, so it is refused unless it is empty and owned by the agent.
fn give(made: impl AsFd + Copy, user: Owner) -> nix::Result<()> {
    let mut folder = Dir::openat(
        made,
        ".",
        OFlag::O_RDONLY | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC,
        Mode::empty(),
    )?;
    let is_empty = folder
        .iter()
        .all(|entry| entry.is_ok_and(|entry| matches!(entry.file_name().to_bytes(), b"." | b"..")));
    if !is_empty || fstat(made)?.st_uid != geteuid().as_raw() {
        return Err(Errno::EPERM);
    }
    fchown(made, Some(user.uid), Some(user.gid))?;
    fchmod(made, Mode::from_bits_truncate(0o750))
}

fn name_of(uid: u32) -> String {
    match User::from_uid(Uid::from_raw(uid)) {
        Ok(Some(user)) => user.name,
        _ => format!("user {uid}"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        fs,
        os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink},
    };

    use super::*;

    /// The id of the user `nobody`, which every machine has.
    fn nobody() -> u32 {
        assert!(geteuid().is_root(), "this test needs root, to change the owners of directories");
        User::from_name("nobody").unwrap().unwrap().uid.as_raw()
    }

    fn user(id: u32) -> Owner {
        Owner { uid: id.into(), gid: id.into(), has_image_users: false }
    }

    fn owner(path: &Path) -> u32 {
        fs::symlink_metadata(path).unwrap().uid()
    }

    #[test]
    fn missing_data_dir_is_made_for_the_user_and_found_again() {
        let nobody = nobody();

        let root = tempfile::tempdir().unwrap();
        // An administrator's link is followed, such as one to a larger disk.
        fs::create_dir(root.path().join("large")).unwrap();
        symlink("large/../large", root.path().join("link")).unwrap();

        let folder = root.path().join("link/of/shop");
        assert_eq!(
            make_folder(&folder, Some(user(nobody))).unwrap(),
            root.path().canonicalize().unwrap().join("large/of/shop")
        );

        let made = fs::metadata(root.path().join("large/of/shop")).unwrap();
        assert_eq!((made.uid(), made.permissions().mode() & 0o777), (nobody, 0o750));
        assert_eq!(owner(&root.path().join("large/of")), 0);
        fs::write(folder.join("kept"), "x").unwrap();
        make_folder(&folder, Some(user(nobody))).unwrap();
        assert_eq!(fs::read_to_string(folder.join("kept")).unwrap(), "x");
        assert_eq!(fs::read_dir(root.path().join("large/of")).unwrap().count(), 1);

        // A service that runs as the agent's user accepts an existing directory of any owner.
        make_folder(&folder, None).unwrap();
        make_folder(&root.path().join("own"), None).unwrap();
        assert_eq!(owner(&root.path().join("own")), 0);
    }

    #[test]
    fn data_dir_of_another_owner_is_refused() {
        let nobody = nobody();

        let root = tempfile::tempdir().unwrap();
        let folder = root.path().join("etc");
        fs::create_dir(&folder).unwrap();
        let refusal = make_folder(&folder, Some(user(nobody))).unwrap_err();
        assert_eq!(
            refusal.reason,
            format!("the data directory {} belongs to root, not to nobody", folder.display())
        );

        assert!(refusal.hint.contains("`swell data import`"), "{}", refusal.hint);
        assert_eq!(owner(&folder), 0);
        fs::write(root.path().join("file"), "").unwrap();
        let refusal = make_folder(&root.path().join("file/x"), Some(user(nobody))).unwrap_err();
        assert!(refusal.reason.contains("opening directory `file`: Not a directory"), "{refusal}");
    }

    #[test]
    fn link_of_a_service_in_place_of_its_data_dir_is_refused() {
        let nobody = nobody();

        let root = tempfile::tempdir().unwrap();
        let victim = root.path().join("victim");
        let own = root.path().join("own");
        fs::create_dir(&victim).unwrap();
        make_folder(&own, Some(user(nobody))).unwrap();
        for folder in [own.join("data"), own.join("data/below")] {
            let link = own.join("data");
            symlink(&victim, &link).unwrap();
            std::os::unix::fs::lchown(&link, Some(nobody), Some(nobody)).unwrap();
            let refusal = make_folder(&folder, Some(user(nobody))).unwrap_err();
            assert!(
                refusal.reason.contains("`data` in the path is a symbolic link owned by nobody"),
                "{refusal}"
            );
            // A symlink owned by root is refused too if another user can write to its directory.
            fs::remove_file(&link).unwrap();
            symlink(&victim, &link).unwrap();
            assert!(make_folder(&folder, Some(user(nobody))).is_err());
            fs::remove_file(&link).unwrap();
        }

        // So is root's symlink in root's directory, anywhere inside the service's data.
        fs::create_dir(own.join("of-root")).unwrap();
        symlink(&victim, own.join("of-root/link")).unwrap();
        assert!(make_folder(&own.join("of-root/link/new"), Some(user(nobody))).is_err());

        assert_eq!((owner(&victim), fs::read_dir(&victim).unwrap().count()), (0, 0));
        // A directory that the service swapped in for the newly created one keeps its owner.
        fs::write(victim.join("shadow"), "").unwrap();
        assert_eq!(give(fs::File::open(&victim).unwrap().as_fd(), user(nobody)), Err(Errno::EPERM));
        assert_eq!(owner(&victim), 0);

        // If the service gave its directory to another user, the agent does not take it back.
        chown(&own, Some(1), None).unwrap();
        assert!(make_folder(&own, Some(user(nobody))).is_err());
    }
}
