//! Mounts an OCI image as the root of an instance. The instance's writes are kept in memory and are
//! discarded when it exits.
//!
//! The image may be hostile, and this code runs as root. So everything is prepared in the upper
//! directory, which hides the image's entries at the same paths. No symlink from the image is
//! followed while the host's files are reachable.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use super::spec::ServiceImage;
use crate::overlay::Overlay;

/// Maximum bytes that are read from each of the image's passwd and group files.
const LIST_BYTES_MAX: u64 = 1 << 20;

/// The identity that an instance has on the machine.
#[derive(Debug, Clone, Copy)]
pub(super) struct Identity<'a> {
    pub name: &'a str,
    pub uid: u32,
    pub gid: u32,
}

/// Mounts `image` below `scratch`, which must be empty and in memory, and returns the mount point.
/// `furnish` fills the upper directory first.
pub(super) fn mount(
    image: &ServiceImage,
    scratch: &Path,
    own: Identity<'_>,
    furnish: impl FnOnce(&Path) -> io::Result<()>,
) -> io::Result<PathBuf> {
    let [upper, root] = ["upper", "root"].map(|name| scratch.join(name));
    let etc = upper.join("etc");
    [&etc, &root].into_iter().try_for_each(fs::create_dir_all)?;
    furnish(&upper)?;

    let [users, groups] = ["etc/passwd", "etc/group"]
        .map(|path| read_topmost(&image.layers, path).unwrap_or_default());
    let (uid, gid) = owner(&image.user, &users, &groups).ok_or_else(|| {
        io::Error::other(format!(
            "the image runs as the user `{}`, who is missing from its /etc/passwd",
            image.user
        ))
    })?;

    let Identity { name, uid: own_uid, gid: own_gid } = own;
    fs::write(
        etc.join("passwd"),
        format!("{name}:x:{own_uid}:{own_gid}::/tmp:/usr/sbin/nologin\n{users}"),
    )?;
    fs::write(etc.join("group"), format!("{name}:x:{own_gid}:\n{groups}"))?;

    // An instance uses the host's network, so copy the host's network files.
    for file in ["hosts", "hostname", "resolv.conf"] {
        fs::write(etc.join(file), fs::read(Path::new("/etc").join(file)).unwrap_or_default())?;
    }

    let overlay = Overlay { lower: &image.layers, upper: &upper, scratch, id_base: own_uid };
    overlay
        .mount_mapped(&root, [&swapping(uid, own_uid), &swapping(gid, own_gid)])
        .map_err(io::Error::other)?;
    Ok(root)
}

fn read_topmost(layers: &[PathBuf], path: &str) -> Option<String> {
    layers.iter().find_map(|layer| {
        let how = OpenHow::new()
            .flags(OFlag::O_RDONLY | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
        let file = File::from(openat2(File::open(layer).ok()?, path, how).ok()?);
        let mut bytes = Vec::new();
        file.take(LIST_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    })
}

/// The user and group id of `user`, by the rules of OCI's image configuration. Layers have no ids
/// above 65535.
fn owner(user: &str, users: &str, groups: &str) -> Option<(u32, u32)> {
    let find = |list: &str, name: &str, place: usize| -> Option<u32> {
        let mut lines = list.lines().map(|line| line.split(':').collect::<Vec<_>>());
        lines
            .find(|fields| fields[0] == name || fields.get(2) == Some(&name))?
            .get(place)?
            .parse()
            .ok()
    };

    let (user, group) = user.split_once(':').unwrap_or((user, ""));
    let user = if ["", "root"].contains(&user) { "0" } else { user };
    let uid = user.parse().ok().or_else(|| find(users, user, 2))?;
    let gid = if group.is_empty() {
        find(users, user, 3)
    } else {
        group.parse().ok().or_else(|| find(groups, group, 2))
    };
    Some((uid.min(65_535), gid.unwrap_or(0).min(65_535)))
}

/// An id map that swaps `one` and `other` and leaves all other ids unchanged.
fn swapping(one: u32, other: u32) -> String {
    let low = one.min(other);
    let high = one.max(other);
    let between = (high - low).saturating_sub(1);
    let ranges = [
        (0, 0, low),
        (low, high, 1),
        (low + 1, low + 1, between),
        (high, low, u32::from(low < high)),
        (high + 1, high + 1, u32::MAX - high - 1),
    ];

    ranges
        .into_iter()
        .filter(|(.., count)| *count > 0)
        .map(|(from, to, count)| format!("{from} {to} {count}\n"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_is_found_by_name_or_number() {
        let of =
            |user| owner(user, "root:x:0:0::/:/bin/sh\napp:x:1000:1001::/:/bin/sh", "staff:x:50:");
        assert_eq!(
            ["", "app", "1000", "app:staff", "7:8", "7"].map(of),
            [(0, 0), (1000, 1001), (1000, 1001), (1000, 50), (7, 8), (7, 0)].map(Some)
        );
        assert_eq!(of("stranger"), None);
    }

    #[test]
    fn only_two_ids_change_places() {
        assert_eq!(swapping(0, 9), "0 9 1\n1 1 8\n9 0 1\n10 10 4294967285\n");
        assert_eq!(swapping(5, 5), "0 0 5\n5 5 1\n6 6 4294967289\n");
    }
}
