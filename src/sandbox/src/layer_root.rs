//! Makes a new layer of an image by changing the files of those below. Blocking. Must not know what
//! is written.
//!
//! The writer is a thread whose root is an overlay. So no path and no link leads it out of the
//! image, and the kernel itself records what it removes.

use std::{
    fs::{self, File},
    io,
    os::fd::AsRawFd as _,
    path::{Path, PathBuf},
    thread,
};

use nix::{
    mount::{MsFlags, mount},
    sys::stat::{Mode, umask},
    unistd::{chdir, chroot, syncfs},
};

use crate::volume::keep_mounts_to_this_process;

/// Runs `write` with `lower`, the topmost first, as `/`. All that it changes is then on disk in the
/// new folder `layer`. `scratch` is an existing folder on the same file system, for the caller to
/// remove.
pub fn write_layer<T: Send>(
    lower: &[PathBuf],
    layer: &Path,
    scratch: &Path,
    write: impl FnOnce() -> T + Send,
) -> io::Result<T> {
    let confined = || -> io::Result<T> {
        enter(lower, layer, scratch)?;
        let written = write();
        syncfs(File::open("/")?)?;
        Ok(written)
    };
    thread::scope(|scope| {
        let thread =
            thread::Builder::new().name("layer".to_owned()).spawn_scoped(scope, confined)?;
        thread.join().map_err(|_| io::Error::other("the thread that wrote it panicked"))?
    })
}

fn enter(lower: &[PathBuf], layer: &Path, scratch: &Path) -> io::Result<()> {
    // This gives the calling thread alone its own mounts, root, working folder and umask. They end
    // with it.
    keep_mounts_to_this_process()?;
    umask(Mode::from_bits_truncate(0o022));
    // An overlay needs a lower folder, also for the first layer.
    let [work, empty, root] = ["work", "empty", "root"].map(|name| scratch.join(name));
    [layer, work.as_path(), empty.as_path(), root.as_path()]
        .into_iter()
        .try_for_each(fs::create_dir)?;
    let folders = [layer, work.as_path()]
        .into_iter()
        .chain(lower.iter().chain([&empty]).map(PathBuf::as_path));
    let open = folders.map(File::open).collect::<io::Result<Vec<_>>>()?;
    let paths: Vec<String> =
        open.iter().map(|folder| format!("/proc/self/fd/{}", folder.as_raw_fd())).collect();
    let options = format!(
        "upperdir={},workdir={},lowerdir={},index=off,metacopy=off",
        paths[0],
        paths[1],
        paths[2..].join(":")
    );
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("overlay"), &root, Some("overlay"), flags, Some(options.as_str()))?;
    chroot(&root)?;
    Ok(chdir("/")?)
}
