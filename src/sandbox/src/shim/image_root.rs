//! Prepares the directory that lies over an instance's image, and receives its writes.
//!
//! The image may be hostile, and this code runs as root. So everything is prepared in the upper
//! directory, which hides the image's entries at the same paths. No symlink from the image is
//! followed while the host's files are reachable.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, lchown, symlink},
    path::Path,
};

use nix::unistd::gethostname;

use super::{
    credentials::Identity,
    image_users::{ImageIds, read_list},
    spec::ServiceImage,
};
use crate::overlay::hand_over;

/// Adds the files of `/etc` to `upper`, and sets the owners of all that it contains.
pub(super) fn prepare(image: &ServiceImage, upper: &Path, own: Identity<'_>) -> io::Result<()> {
    let etc = upper.join("etc");
    fs::create_dir(&etc)?;
    // Programs look for this file to learn that they run in a container.
    fs::write(upper.join(".dockerenv"), "")?;
    symlink("/proc/mounts", etc.join("mtab"))?;
    fs::write(etc.join("hostname"), format!("{}\n", gethostname()?.display()))?;
    // A private network mounts its own files over these.
    for file in ["hosts", "resolv.conf"] {
        fs::write(etc.join(file), fs::read(Path::new("/etc").join(file)).unwrap_or_default())?;
    }
    if let Some(ids) = own.image {
        return keep_owners(image, upper, ids);
    }

    for (file, line) in own.account_lines() {
        let others = read_list(&image.layers, &format!("etc/{file}"));
        fs::write(etc.join(file), format!("{line}\n{others}"))?;
    }
    hand_over(upper, own.uid)
}

/// Gives `upper` to the image's root, except for the directories that the image has too.
fn keep_owners(image: &ServiceImage, upper: &Path, ids: &ImageIds) -> io::Result<()> {
    for entry in walkdir::WalkDir::new(upper) {
        lchown(entry?.path(), Some(ids.host_uid(0)), Some(ids.host_gid(0)))?;
    }

    for entry in fs::read_dir(upper)? {
        let name = entry?.file_name();
        let topmost =
            image.layers.iter().find_map(|layer| layer.join(&name).symlink_metadata().ok());
        if let Some(original) = topmost.filter(fs::Metadata::is_dir) {
            let path = upper.join(name);
            lchown(&path, Some(ids.host_uid(original.uid())), Some(ids.host_gid(original.gid())))?;
            fs::set_permissions(&path, original.permissions())?;
        }
    }
    Ok(())
}
