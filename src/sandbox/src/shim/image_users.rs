//! The users of an image, and the ids that they have on the target.
//!
//! The user that the image starts as is the deployment's own user. The other users and all groups
//! get ids from a block that has no privileges. In data directories they are stored with the ids of
//! one fixed block, so that the files have the same owners on every target.

use std::{
    fs::File,
    io::{self, Read as _},
    ops::Range,
    path::PathBuf,
};

use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use super::spec::ServiceImage;
use crate::{
    overlay::ID_COUNT,
    user_namespace::{self, IdMap},
};

/// The host ids of images' users. They lie between the default ids of deployments and those of
/// builds. No process runs with the ids of the first block.
pub const IMAGE_IDS: Range<u32> = 0x7100_0000..0x7800_0000;
const STORED_BLOCK: u32 = IMAGE_IDS.start;
const PROCESS_BLOCKS: u32 = (IMAGE_IDS.end - IMAGE_IDS.start) / ID_COUNT - 1;
/// The number of the host's system ids, which no deployment can have.
const SYSTEM_IDS: u32 = 1000;

/// Maximum bytes that are read from each of the image's passwd and group files.
const LIST_BYTES_MAX: u64 = 1 << 20;

/// The user that an image starts as.
#[derive(Debug)]
pub struct ImageUser {
    pub name: String,
    pub home: String,
    pub uid: u32,
    pub gid: u32,
    pub groups: Vec<u32>,
}

impl ImageUser {
    pub(super) fn of(image: &ServiceImage) -> Result<Self, String> {
        let users = read_list(&image.layers, "etc/passwd");
        let groups = read_list(&image.layers, "etc/group");
        Self::find(&image.user, &users, &groups, "/tmp").ok_or_else(|| {
            format!(
                "the image runs as the user `{}`, who is missing from its /etc/passwd",
                image.user
            )
        })
    }

    /// Follows the rules of OCI's image configuration, with the texts of `/etc/passwd` and
    /// `/etc/group`. `home` is for a user without one. `None` if the user's name is not listed.
    pub fn find(written: &str, users: &str, groups: &str, home: &str) -> Option<Self> {
        let (user, group) = written.split_once(':').unwrap_or((written, ""));
        let user = if ["", "root"].contains(&user) { "0" } else { user };
        let uid = parse_id(user).or_else(|| parse_id(field(users, user, 2)?))?;
        let name = field(users, user, 0).unwrap_or(user);
        let home = field(users, user, 5).filter(|home| !home.is_empty()).unwrap_or(home);

        let gid = match group {
            "" => field(users, user, 3).and_then(parse_id),
            _ => parse_id(group).or_else(|| parse_id(field(groups, group, 2)?)),
        };
        let memberships = records(groups).filter_map(|fields| match fields[..] {
            [_, _, id, members] if members.split(',').any(|member| member == name) => parse_id(id),
            _ => None,
        });
        Some(Self {
            name: name.to_owned(),
            home: home.to_owned(),
            uid,
            gid: gid.unwrap_or(0),
            groups: if group.is_empty() { memberships.collect() } else { Vec::new() },
        })
    }
}

fn records(list: &str) -> impl Iterator<Item = Vec<&str>> {
    list.lines().map(|line| line.split(':').collect())
}

/// One field of the record with the name or id `key`.
fn field<'l>(list: &'l str, key: &str, place: usize) -> Option<&'l str> {
    records(list)
        .find(|fields| fields[0] == key || fields.get(2) == Some(&key))?
        .get(place)
        .copied()
}

/// Layers have no ids above 65535.
fn parse_id(text: &str) -> Option<u32> {
    text.parse().ok().map(|id: u32| id.min(ID_COUNT - 1))
}

/// Reads the topmost file at `path` without following symlinks. A missing file is empty.
pub(super) fn read_list(layers: &[PathBuf], path: &str) -> String {
    let found = layers.iter().find_map(|layer| {
        let how = OpenHow::new()
            .flags(OFlag::O_RDONLY | OFlag::O_CLOEXEC)
            .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
        let file = File::from(openat2(File::open(layer).ok()?, path, how).ok()?);
        let mut bytes = Vec::new();
        file.take(LIST_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    });
    found.unwrap_or_default()
}

/// How the ids in an instance's user namespace relate to the host's.
#[derive(Debug)]
pub(super) struct ImageIds {
    pub user: ImageUser,
    /// The id of the deployment's user.
    own: u32,
    block: u32,
    /// The deployment's group and the granted ones. Inside, they follow the image's groups.
    host_groups: Vec<u32>,
}

impl ImageIds {
    pub fn new(user: ImageUser, own: u32, mut host_groups: Vec<u32>) -> Self {
        host_groups.push(own);
        host_groups.sort_unstable();
        host_groups.dedup();
        Self { user, own, block: STORED_BLOCK + (1 + own % PROCESS_BLOCKS) * ID_COUNT, host_groups }
    }

    pub fn host_uid(&self, uid: u32) -> u32 {
        if uid == self.user.uid { self.own } else { self.block + uid }
    }

    pub fn host_gid(&self, gid: u32) -> u32 {
        self.block + gid
    }

    /// The supplementary groups of the command, as the namespace numbers them. As under Docker,
    /// they include its own group, so that a program cannot shed that one.
    pub fn groups(&self) -> impl Iterator<Item = u32> {
        let granted = (ID_COUNT..).zip(&self.host_groups).filter(|(_, host)| **host != self.own);
        let others = self.user.groups.iter().copied().filter(|group| *group != self.user.gid);
        others.chain([self.user.gid]).chain(granted.map(|(inner, _)| inner))
    }

    /// Creates the namespace of the instance's processes, which also maps the image's layers.
    pub fn namespace(&self) -> io::Result<File> {
        let users = self.users_above_root(0).with(0, self.host_uid(0), 1);
        let mut groups = IdMap::default().with(0, self.block, ID_COUNT);
        for (inner, host) in (ID_COUNT..).zip(&self.host_groups) {
            groups = groups.with(inner, *host, 1);
        }
        user_namespace::create(&users, &groups, self.own)
    }

    /// Creates the namespace that maps a data directory whose stored owner is `owner`.
    pub fn namespace_of_data(&self, owner: u32) -> io::Result<File> {
        let usual = IdMap::default()
            .with(STORED_BLOCK, self.block, ID_COUNT)
            .with(self.own, self.own, 1)
            .with(0, 0, SYSTEM_IDS);
        if self.user.uid == 0 || owner != STORED_BLOCK + self.user.uid {
            return user_namespace::create(&usual, &usual, 0);
        }

        // An earlier release started as root, and gave the data to the user that this one starts
        // as.
        let users = self
            .users_above_root(STORED_BLOCK)
            .with(self.own, self.block, 1)
            .with(0, 0, SYSTEM_IDS);
        user_namespace::create(&users, &usual, 0)
    }

    /// Maps all users but root, whose ids begin at `root`, to their host ids.
    fn users_above_root(&self, root: u32) -> IdMap {
        let main = self.user.uid;
        IdMap::default()
            .with(root + 1, self.block + 1, main.saturating_sub(1))
            .with(root + main, self.own, u32::from(main > 0))
            .with(root + main + 1, self.block + main + 1, ID_COUNT - main - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(user: &str) -> Option<ImageUser> {
        let users = "root:x:0:0::/:/bin/sh\napp:x:1000:1001::/home/app:/bin/sh";
        ImageUser::find(user, users, "staff:x:50:other,app", "/tmp")
    }

    #[test]
    fn user_is_found_by_name_or_number() {
        let of = |user| find(user).map(|user| (user.uid, user.gid));
        assert_eq!(
            ["", "app", "1000", "app:staff", "7:8", "7"].map(of),
            [(0, 0), (1000, 1001), (1000, 1001), (1000, 50), (7, 8), (7, 0)].map(Some)
        );
        assert_eq!(of("stranger"), None);
    }

    #[test]
    fn user_has_its_home_and_its_groups_unless_a_group_is_named() {
        assert_eq!(find("1000").unwrap().home, "/home/app");
        assert_eq!(find("1000").unwrap().groups, [50]);
        assert!(find("app:7").unwrap().groups.is_empty());
    }
}
