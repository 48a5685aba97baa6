//! Picks the files that a step reads from the context or from an image, by Docker's rules, and
//! hashes them. Blocking.

use std::{
    io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use sha2::{Digest as _, Sha256};

use super::work::Bounds;
use swell_artifacts::{
    hash,
    image::{FileTree, NO_TIME, Node, NodeKind, follow_links},
};
use swell_dockerfile::{Copy as CopyAction, Ignore, has_wildcard, matches_name, matches_path};
use swell_values::digest::Digest;

/// The files that a step can read.
#[derive(Clone)]
pub(super) struct SourceTree {
    tree: FileTree,
    /// What the context lacks. An image has no such list.
    ignore: Option<Arc<Ignore>>,
    /// A file that a COPY takes only if it names it.
    withheld: Option<PathBuf>,
}

/// A file, or a directory with its contents.
#[derive(Clone)]
pub(super) struct Picked {
    /// The name that a file keeps if it is copied into a directory.
    pub name: PathBuf,
    pub top: Node,
    /// What is below a directory, by relative path. Each parent precedes its contents.
    pub below: Vec<(PathBuf, Node)>,
    /// Whether the directory holds the contents of an archive.
    pub is_archive: bool,
}

impl Picked {
    pub fn file(name: impl Into<PathBuf>, top: Node) -> Self {
        Self { name: name.into(), top, below: Vec::new(), is_archive: false }
    }
}

/// What a walk does with a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Skip,
    /// Takes a directory only if something below it is taken.
    Search,
    Take,
}

impl Verdict {
    fn of(ignore: &Ignore, path: &Path, node: &Node) -> Self {
        let path = path.to_string_lossy();
        if path.is_empty() || !ignore.excludes(&path) {
            Self::Take
        } else if node.is_directory() && ignore.may_include_below(&path) {
            Self::Search
        } else {
            Self::Skip
        }
    }
}

impl SourceTree {
    pub fn context(tree: FileTree, ignore: Ignore) -> Self {
        Self { tree, ignore: Some(Arc::new(ignore)), withheld: None }
    }

    pub fn image(tree: FileTree) -> Self {
        Self { tree, ignore: None, withheld: None }
    }

    /// Keeps the file at `path` out of every COPY that does not name it.
    pub fn withhold(self, path: Option<PathBuf>) -> Self {
        Self { withheld: path, ..self }
    }

    /// The sources of a COPY or ADD, without its heredocs.
    pub fn pick_sources(&self, copy: &CopyAction, bounds: &Bounds) -> io::Result<Vec<Picked>> {
        let exclude =
            Ignore::new(&copy.exclude).map_err(|error| io::Error::other(error.message))?;
        let mut picked = Vec::new();
        for source in &copy.sources {
            if copy.parents {
                picked.extend(self.pick_with_parents(source, &exclude, bounds)?);
                continue;
            }
            for path in self.expand(source, bounds)? {
                let (real, _) = self.follow(&path)?.unzip();
                let withheld = self.withheld.as_ref().zip(real);
                let withheld = withheld.and_then(|(file, real)| file.strip_prefix(real).ok());
                let is_withheld = withheld == Some(Path::new(""));
                if has_wildcard(source) && (is_withheld || self.is_wholly_ignored(&path, bounds)?) {
                    continue;
                }
                let verdict = |path: &Path, node: &Node| Verdict::of(&exclude, path, node);
                let mut one = self.pick_where(&path, verdict, bounds)?;
                one.below.retain(|(path, _)| Some(path.as_path()) != withheld);
                if one.top.is_directory() || verdict(&one.name, &one.top) == Verdict::Take {
                    picked.push(one);
                }
            }
        }
        Ok(picked)
    }

    /// All that is at `path`, which has no wildcards.
    pub fn pick(&self, path: &Path, bounds: &Bounds) -> io::Result<Picked> {
        self.pick_where(path, |_, _| Verdict::Take, bounds)
    }

    /// Follows the symlinks in `path`, and returns where it leads and what is there.
    pub fn find(&self, path: &Path) -> io::Result<(PathBuf, Node)> {
        self.follow(path)?.ok_or_else(|| self.missing(path))
    }

    fn follow(&self, path: &Path) -> io::Result<Option<(PathBuf, Node)>> {
        let real = follow_links(path, |path| Ok(self.node(path)?.and_then(Node::into_link)))?;
        Ok(self.node(&real)?.map(|node| (real, node)))
    }

    /// Whether `path` is an ignored directory from which no exception brings anything back.
    fn is_wholly_ignored(&self, path: &Path, bounds: &Bounds) -> io::Result<bool> {
        let Some((real, node)) = self.follow(path)? else { return Ok(false) };
        Ok(self.verdict(&real, &node) == Verdict::Search
            && self.list(&real, |_, _| Verdict::Take, bounds)?.is_empty())
    }

    fn missing(&self, path: &Path) -> io::Error {
        let is_of_git = path.iter().any(|name| name == ".git");
        let path = path.display();
        io::Error::other(match self.ignore {
            Some(_) if is_of_git => format!(
                "the context has no `{path}`: it needs `history = true` under [build], and \
                 .dockerignore must not list it"
            ),
            Some(_) => {
                format!(
                    "the context has no `{path}`: it is not committed, or .dockerignore lists it"
                )
            }
            None => format!("the stage or image to read from has no `/{path}`"),
        })
    }

    fn node(&self, path: &Path) -> io::Result<Option<Node>> {
        let node = self.tree.node(path)?.filter(|node| self.verdict(path, node) != Verdict::Skip);
        Ok(node.map(|node| self.normalize(node)))
    }

    fn verdict(&self, path: &Path, node: &Node) -> Verdict {
        self.ignore.as_ref().map_or(Verdict::Take, |ignore| Verdict::of(ignore, path, node))
    }

    /// Removes from a file of the context what git does not record, and what therefore depends on
    /// the runner.
    fn normalize(&self, node: Node) -> Node {
        if self.ignore.is_none() {
            return node;
        }
        let mode = match node.kind {
            NodeKind::Symlink(_) => 0o777,
            _ if node.mode & 0o100 != 0 => 0o755,
            _ => 0o644,
        };
        Node::new(node.kind, mode, NO_TIME)
    }

    /// The paths that `pattern` matches. With a wildcard, they all exist.
    fn expand(&self, pattern: &str, bounds: &Bounds) -> io::Result<Vec<PathBuf>> {
        if !has_wildcard(pattern) {
            return Ok(vec![pattern.into()]);
        }
        let mut paths = vec![PathBuf::new()];
        for part in pattern.split('/') {
            let mut longer = Vec::new();
            for path in paths {
                let found = self.follow(&path)?.filter(|(_, node)| node.is_directory());
                let Some((directory, _)) = found else { continue };
                for name in self.tree.names(&directory)? {
                    bounds.check()?;
                    if matches_name(part, &name.to_string_lossy())
                        && let Some(node) = self.node(&directory.join(&name))?
                    {
                        let matched = path.join(name);
                        bounds.count(&matched, &node)?;
                        longer.push(matched);
                    }
                }
            }
            paths = longer;
        }
        Ok(paths)
    }

    fn pick_where(
        &self,
        path: &Path,
        verdict: impl Fn(&Path, &Node) -> Verdict,
        bounds: &Bounds,
    ) -> io::Result<Picked> {
        if self.is_wholly_ignored(path, bounds)? {
            return Err(self.missing(path));
        }
        let (real, top) = self.find(path)?;
        bounds.count(&real, &top)?;
        let below =
            if top.is_directory() { self.list(&real, verdict, bounds)? } else { Vec::new() };
        Ok(Picked { below, ..Picked::file(path.file_name().unwrap_or_default(), top) })
    }

    /// What `verdict` takes below the directory `top`, by relative path.
    fn list(
        &self,
        top: &Path,
        verdict: impl Fn(&Path, &Node) -> Verdict,
        bounds: &Bounds,
    ) -> io::Result<Vec<(PathBuf, Node)>> {
        let mut found = Vec::new();
        self.tree.walk(top, |path, node| {
            bounds.check()?;
            let relative = path.strip_prefix(top).unwrap_or(path);
            let verdict = verdict(relative, &node).min(self.verdict(path, &node));
            if verdict != Verdict::Skip {
                bounds.count(path, &node)?;
                found.push((verdict, relative.to_owned(), self.normalize(node)));
            }
            Ok(verdict != Verdict::Skip)
        })?;

        let mut taken: Vec<(PathBuf, Node)> = Vec::new();
        for (verdict, path, node) in found.into_iter().rev() {
            let has_contents = taken.last().is_some_and(|(next, _)| next.starts_with(&path));
            if verdict == Verdict::Take || has_contents {
                taken.push((path, node));
            }
        }
        taken.reverse();
        Ok(taken)
    }

    /// For `--parents`: the directories before the source's `/./`, each with only what the rest of
    /// the source matches.
    fn pick_with_parents(
        &self,
        source: &str,
        exclude: &Ignore,
        bounds: &Bounds,
    ) -> io::Result<Vec<Picked>> {
        let (above, pattern) = source.split_once("/./").unwrap_or(("", source));
        let plain: PathBuf = pattern.split('/').take_while(|part| !has_wildcard(part)).collect();
        let verdict = |path: &Path, node: &Node| {
            let is_match = |path: &Path| matches_path(pattern, &path.to_string_lossy());
            let wanted = if pattern.is_empty() || path.ancestors().any(is_match) {
                Verdict::Take
            } else if node.is_directory() && (plain.starts_with(path) || path.starts_with(&plain)) {
                Verdict::Search
            } else {
                Verdict::Skip
            };
            wanted.min(Verdict::of(exclude, path, node))
        };

        if !has_wildcard(source) {
            self.find(&Path::new(above).join(pattern))?;
        }
        let tops = self.expand(above, bounds)?;
        let mut picked = Vec::new();
        for top in tops {
            picked.push(self.pick_where(&top, verdict, bounds)?);
        }
        picked.retain(|one| !one.below.is_empty());
        Ok(picked)
    }
}

/// A hash of the paths, contents and attributes of `picked`, but not of their times.
pub(super) fn digest_of(picked: &[Picked], bounds: &Bounds) -> io::Result<Digest> {
    let mut hasher = PartHasher::default();
    for one in picked {
        hasher.add(&one.below.len().to_le_bytes());
        hasher.add_node(&one.name, &one.top, bounds)?;
        for (path, node) in &one.below {
            hasher.add_node(path, node, bounds)?;
        }
    }
    Ok(hasher.finish())
}

/// Hashes a sequence of parts, so that two different sequences never give the same bytes.
#[derive(Default)]
pub(super) struct PartHasher(Sha256);

impl PartHasher {
    pub fn add(&mut self, part: &[u8]) {
        self.0.update((part.len() as u64).to_le_bytes());
        self.0.update(part);
    }

    pub fn finish(self) -> Digest {
        Digest(self.0.finalize().into())
    }

    fn add_node(&mut self, path: &Path, node: &Node, bounds: &Bounds) -> io::Result<()> {
        let (kind, content) = match &node.kind {
            NodeKind::File(file) => ("file", hash::of(bounds.reader(file.open()?))?.0),
            NodeKind::Bytes(bytes) => ("file", Digest::of(bytes)),
            NodeKind::Symlink(target) => ("symlink", Digest::of(target.as_os_str().as_bytes())),
            NodeKind::Directory { .. } => ("directory", Digest::default()),
            NodeKind::Pipe => ("pipe", Digest::default()),
            NodeKind::Whiteout => ("whiteout", Digest::default()),
        };
        let Node { mode, uid, gid, xattrs, .. } = node;
        self.add(path.as_os_str().as_bytes());
        self.add(format!("{kind} {mode:o} {uid}:{gid} {}", xattrs.len()).as_bytes());
        self.add(&content.0);
        for (name, value) in xattrs {
            self.add(name.as_bytes());
            self.add(value);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::symlink, time::SystemTime};

    use super::*;

    fn context(dir: &Path) -> SourceTree {
        for name in ["src/a.py", "src/lib/b.py", "logs/old", "logs/keep", "tmp/x", "key"] {
            let path = dir.join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        symlink("key", dir.join("to-key")).unwrap();
        symlink("/etc/passwd", dir.join("to-host")).unwrap();
        let ignore = Ignore::parse("key\nlogs\ntmp\n!*/keep").unwrap();
        SourceTree::context(FileTree::open(dir).unwrap(), ignore)
    }

    #[test]
    fn ignored_files_and_the_host_are_out_of_reach_also_through_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let context = context(dir.path());
        let all = context.pick(Path::new(""), &Bounds::wide()).unwrap();
        let paths: Vec<_> = all.below.iter().map(|(path, _)| path.to_str().unwrap()).collect();
        let expected = "logs logs/keep src src/a.py src/lib src/lib/b.py to-host to-key";
        assert_eq!(paths.join(" "), expected);
        for path in ["key", "to-key", "to-host", "logs/old", "tmp"] {
            assert!(context.pick(Path::new(path), &Bounds::wide()).is_err(), "{path}");
        }
        assert_eq!(context.expand("*/*.py", &Bounds::wide()).unwrap(), [Path::new("src/a.py")]);
    }

    #[test]
    fn digest_follows_contents_and_not_times() {
        let dir = tempfile::tempdir().unwrap();
        let context = context(dir.path());
        let bounds = Bounds::wide();
        let digest = || digest_of(&[context.pick(Path::new("src"), &bounds).unwrap()], &bounds);
        let first = digest().unwrap();

        let path = dir.path().join("src/a.py");
        fs::File::open(&path).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert_eq!(digest().unwrap(), first);
        fs::write(path, "src/A.py").unwrap();
        assert_ne!(digest().unwrap(), first);
    }
}
