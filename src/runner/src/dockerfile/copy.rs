//! Places files in an image, by Docker's rules for COPY. It only reads the image, and lists the
//! changes. Blocking.

use std::{
    collections::HashMap,
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{project::read_text, sources::Picked, work::Bounds};
use swell_artifacts::image::{Changes, FileTree, NO_TIME, Node, NodeKind, follow_links};
use swell_dockerfile::Copy as CopyAction;
use swell_sandbox::shim::{ContainerSpec, ImageUser};

/// The highest id of a user or group. The one above it belongs to the network relay.
const ID_MAX: u32 = ContainerSpec::ID_COUNT - 2;

/// A user and a group, as an image numbers them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Owner {
    pub uid: u32,
    pub gid: u32,
}

impl Owner {
    /// Fails if a container has no such ids.
    pub fn new(uid: u32, gid: u32) -> io::Result<Self> {
        if uid.max(gid) > ID_MAX {
            return Err(io::Error::other(format!("users and groups have ids up to {ID_MAX}")));
        }
        Ok(Self { uid, gid })
    }
}

/// Looks up `USER` or `USER:GROUP` in `image`. An empty text means root.
pub(super) fn find_user(image: &FileTree, written: &str) -> io::Result<ImageUser> {
    let users = read_text(image, "etc/passwd")?.unwrap_or_default();
    let groups = read_text(image, "etc/group")?.unwrap_or_default();
    let (user, group) = written.split_once(':').unwrap_or((written, ""));
    let is_listed = groups.lines().any(|line| line.split(':').next() == Some(group));
    if !(is_listed || ["", "root"].contains(&group) || group.parse::<u32>().is_ok()) {
        return Err(io::Error::other(format!("the image's /etc/group has no group `{group}`")));
    }

    let home = if ["", "root", "0"].contains(&user) { "/root" } else { "/" };
    let found = ImageUser::find(written, &users, &groups, home);
    let mut found = found
        .ok_or_else(|| io::Error::other(format!("the image's /etc/passwd has no user `{user}`")))?;
    Owner::new(found.uid, found.gid)?;
    found.groups.push(found.gid);
    found.groups.retain(|group| *group <= ID_MAX);
    found.groups.sort_unstable();
    found.groups.dedup();
    Ok(found)
}

/// What happens where a copied directory meets anything else in the image, or the reverse.
#[derive(Clone, Copy, PartialEq)]
enum Clash {
    Refuse,
    Replace,
    /// Follows a link to a directory, and replaces all else.
    Follow,
}

impl Clash {
    /// BuildKit refuses, unless it copies without looking at the image, which `--chmod` prevents.
    /// In an archive it follows a link if the archive lacks an entry for that directory, which is
    /// no longer known here.
    fn of(copy: &CopyAction, source: &Picked) -> Self {
        if copy.link && copy.chmod.is_none() {
            Self::Replace
        } else if source.is_archive {
            Self::Follow
        } else {
            Self::Refuse
        }
    }
}

/// An image together with the changes that a step has made to it so far.
pub(super) struct Target {
    image: FileTree,
    changes: Changes,
    /// The time of the files that have none of their own.
    time: Duration,
    bounds: Bounds,
}

impl Target {
    pub fn new(image: FileTree, time: Duration, bounds: &Bounds) -> Self {
        Self { image, changes: Changes::default(), time, bounds: bounds.clone() }
    }

    fn insert(&mut self, path: PathBuf, node: Node) -> io::Result<()> {
        self.bounds.count(&path, &node)?;
        self.changes.insert(path, node)
    }

    pub fn into_changes(self) -> Changes {
        self.changes
    }

    /// What is at `path`. Follows no symlink.
    pub fn node(&self, path: &Path) -> io::Result<Option<Node>> {
        match self.changes.get(path) {
            Some(node) => Ok(Some(node.clone())),
            None => self.image.node(path),
        }
    }

    fn is_directory(&self, path: &Path) -> io::Result<bool> {
        Ok(self.node(path)?.is_some_and(|node| node.is_directory()))
    }

    /// Where `path` leads, as a relative path without symlinks.
    pub fn resolve(&self, path: &Path) -> io::Result<PathBuf> {
        follow_links(path, |path| Ok(self.node(path)?.and_then(Node::into_link)))
    }

    /// The owner that `--chown` or the user of a WORKDIR names. A number alone is also the group.
    pub fn owner(&self, written: &str) -> io::Result<Owner> {
        if let Ok(id) = written.parse() {
            return Owner::new(id, id);
        }
        let user = find_user(&self.image, written)?;
        Owner::new(user.uid, user.gid)
    }

    /// Adds the resolved `path` and its parents to the changes. Those that the image has stay as
    /// they are, and the others are created for `owner`.
    pub fn add_directory(&mut self, path: &Path, owner: Owner) -> io::Result<()> {
        let mut current = PathBuf::new();
        for name in path {
            current.push(name);
            let node = match self.node(&current)? {
                None => Node { uid: owner.uid, gid: owner.gid, ..self.new_directory() },
                Some(node) if !node.is_directory() => {
                    let path = current.display();
                    return Err(io::Error::other(format!("`/{path}` is not a directory")));
                }
                Some(_) if self.changes.get(&current).is_some() => continue,
                Some(node) => Node { modified: self.time, ..node },
            };
            self.insert(current.clone(), node)?;
        }
        Ok(())
    }

    pub fn new_directory(&self) -> Node {
        Node::new(NodeKind::Directory { is_opaque: false }, 0o755, self.time)
    }

    /// Puts `node` at the resolved `path`, in place of what is there. Its missing parents are
    /// created for root.
    pub fn put(&mut self, path: &Path, node: Node) -> io::Result<()> {
        self.add_directory(path.parent().unwrap_or(path), Owner::default())?;
        self.insert(path.to_owned(), node)
    }

    /// Creates the directory of a WORKDIR, unless it exists.
    pub fn add_workdir(&mut self, path: &str, user: &str) -> io::Result<()> {
        let path = self.resolve(Path::new(path))?;
        if self.is_directory(&path)? {
            return Ok(());
        }
        self.add_directory(&path, self.owner(user)?)
    }

    /// Copies `sources` to the destination of `copy`, one after the other. So if that names a file,
    /// the last of several sources wins, as in BuildKit.
    pub fn copy(&mut self, copy: &CopyAction, sources: Vec<Picked>) -> io::Result<()> {
        let owner = copy.chown.as_deref().map(|written| self.owner(written)).transpose()?;
        let time = self.time;
        let adjust = |node: Node| adjusted(node, copy, owner, time);

        for source in sources {
            let destination = self.resolve(Path::new(&copy.destination))?;
            if source.top.is_directory() {
                self.add_directory(&destination, owner.unwrap_or_default())?;
                let clash = Clash::of(copy, &source);
                self.copy_contents(destination, source.below, clash, adjust)?;
                continue;
            }
            let is_directory = copy.into_directory || self.is_directory(&destination)?;
            let path = if is_directory { destination.join(&source.name) } else { destination };
            self.add_directory(path.parent().unwrap_or(&path), owner.unwrap_or_default())?;
            self.insert(path, adjust(source.top))?;
        }
        Ok(())
    }

    fn copy_contents(
        &mut self,
        destination: PathBuf,
        nodes: Vec<(PathBuf, Node)>,
        clash: Clash,
        adjust: impl Fn(Node) -> Node,
    ) -> io::Result<()> {
        // Where each directory of the source is in the image.
        let mut places = HashMap::from([(PathBuf::new(), destination)]);
        for (relative, node) in nodes {
            let place = relative.parent().and_then(|parent| places.get(parent));
            let Some((place, name)) = place.zip(relative.file_name()) else { continue };
            let path = place.join(name);
            if clash == Clash::Refuse
                && let Some(present) = self.node(&path)?
                && present.is_directory() != node.is_directory()
            {
                return Err(mismatch(&path, present));
            }

            if !node.is_directory() {
                self.insert(path, adjust(node))?;
            } else if clash == Clash::Follow
                && let Some(linked) = self.linked_directory(&path)?
            {
                self.bounds.count(&linked, &node)?;
                self.add_directory(&linked, Owner::default())?;
                places.insert(relative, linked);
            } else {
                self.insert(path.clone(), adjust(node))?;
                places.insert(relative, path);
            }
        }
        Ok(())
    }

    /// The directory to which the symlink `path` leads, as `/bin` does in most images.
    fn linked_directory(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        if self.node(path)?.and_then(Node::into_link).is_none() {
            return Ok(None);
        }
        let linked = self.resolve(path)?;
        Ok(self.is_directory(&linked)?.then_some(linked))
    }
}

fn mismatch(path: &Path, present: Node) -> io::Error {
    let path = path.display();
    io::Error::other(match present.kind {
        NodeKind::Directory { .. } => format!("a file cannot replace the directory `/{path}`"),
        NodeKind::Symlink(target) => format!(
            "a directory cannot replace the link `/{path}`; copy it to `{}`, where that link leads",
            target.display()
        ),
        _ => format!("a directory cannot replace the file `/{path}`"),
    })
}

/// Applies `--chown` and `--chmod`. A file keeps the time that its layer gave it, because compiled
/// Python is valid only for the time of its source. A time with a fraction comes from no layer.
fn adjusted(mut node: Node, copy: &CopyAction, owner: Option<Owner>, time: Duration) -> Node {
    if let Some(owner) = owner {
        node.uid = owner.uid;
        node.gid = owner.gid;
    }
    if let Some(chmod) = &copy.chmod
        && !matches!(node.kind, NodeKind::Symlink(_))
    {
        node.mode = chmod.apply(node.mode, node.is_directory());
    }
    if node.modified == NO_TIME || node.modified.subsec_nanos() != 0 {
        node.modified = time;
    }
    node
}
