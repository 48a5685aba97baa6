//! The read-only view of a repository, and the questions that providers ask of it.

use std::collections::BTreeSet;

use crate::text::{file_name, join, matches, parent};

/// Maximum number of files in which a provider searches.
const SOURCES_MAX: usize = 1500;
/// Size above which a source file is taken to be generated, in bytes.
const SOURCE_BYTES_MAX: usize = 128 << 10;
/// Size at which [`Project::code`] stops reading, in bytes.
const CODE_BYTES_MAX: usize = 4 << 20;
/// Paths that say nothing about how the application runs.
const NOT_THE_APPLICATION: &str = concat!(
    r"(^|/)(\.[^/]+|node_modules|venv|vendor|libs|target|dist|static|docs?|examples?|e2e|spec|",
    r"tests?|__tests__|fixtures)/|(^|/)(test_[^/]*|tests\.py|conftest\.py)$|[._](test|spec|min)\.|",
    r"^(bin|scripts|tools)/[^/]*\.py$",
);

/// A repository, and the machine on which it is checked out.
pub trait View {
    /// The files that a commit would contain, relative to the repository's root.
    fn paths(&self) -> &BTreeSet<String>;

    /// The text of a file of the repository. The file may be one that git ignores.
    fn read(&self, path: &str) -> Option<String>;

    /// What a command that prints a tool's version prints on the cluster's machines. None if a
    /// build would not find the tool, or if that is unknown.
    fn version(&self, command: &[&str]) -> Option<String>;
}

/// One directory of a repository. All paths of its methods are relative to that directory.
#[derive(Clone)]
pub struct Project<'v> {
    pub view: &'v dyn View,
    /// Relative to the repository's root, and empty for the root.
    pub folder: String,
}

impl<'v> Project<'v> {
    /// The project in `folder`.
    pub fn new(view: &'v dyn View, folder: &str) -> Self {
        Self { view, folder: folder.to_owned() }
    }

    /// Makes `path` relative to the repository's root. None if it leads out of the repository.
    pub fn locate(&self, path: &str) -> Option<String> {
        if path.starts_with(['/', '~']) {
            return None;
        }
        let mut parts = Vec::new();
        for part in self.folder.split('/').chain(path.split('/')) {
            match part {
                "" | "." => {}
                ".." => drop(parts.pop()?),
                _ => parts.push(part),
            }
        }
        Some(parts.join("/"))
    }

    /// The project in the directory `path`.
    pub fn enter(&self, path: &str) -> Option<Self> {
        Some(Self::new(self.view, &self.locate(path)?))
    }

    /// This directory, or the nearest one above it, that has one of `names`.
    pub fn nearest_with(&self, names: &[&str]) -> Option<Self> {
        let mut project = self.clone();
        while project.first_of(names).is_none() {
            project = project.enter("..")?;
        }
        Some(project)
    }

    /// Whether a commit would contain the file `path`.
    pub fn has(&self, path: &str) -> bool {
        self.locate(path).is_some_and(|path| self.view.paths().contains(&path))
    }

    /// The first of `paths` that exists.
    pub fn first_of<'p>(&self, paths: &[&'p str]) -> Option<&'p str> {
        paths.iter().copied().find(|path| self.has(path))
    }

    /// The text of a file that a commit would contain, or else an empty text.
    pub fn read(&self, path: &str) -> String {
        if self.has(path) { self.read_ignored(path).unwrap_or_default() } else { String::new() }
    }

    /// The text of a file, even if git ignores it.
    pub fn read_ignored(&self, path: &str) -> Option<String> {
        self.view.read(&self.locate(path)?).map(|text| crate::secrets::without_markers(&text))
    }

    /// The texts of `paths`, one after the other.
    pub fn read_all(&self, paths: &[impl AsRef<str>]) -> String {
        paths.iter().map(|path| self.read(path.as_ref()) + "\n").collect()
    }

    /// A JSON file, or null.
    pub fn json(&self, path: &str) -> serde_json::Value {
        serde_json::from_str(&self.read(path)).unwrap_or_default()
    }

    /// A TOML file in the form of JSON, or null.
    pub fn toml(&self, path: &str) -> serde_json::Value {
        toml::from_str(&self.read(path)).unwrap_or_default()
    }

    /// All files in and below the directory.
    pub fn files(&self) -> Vec<&'v str> {
        let prefix = join(&self.folder, "");
        let later = self.view.paths().range(prefix.clone()..);
        later.map_while(|path| path.strip_prefix(&prefix)).collect()
    }

    /// The files below `folder`, without hidden ones such as `.gitkeep`.
    pub fn content_of(&self, folder: &str) -> Vec<&'v str> {
        let mut files = self.enter(folder).map(|inner| inner.files()).unwrap_or_default();
        files.retain(|path| !file_name(path).starts_with('.'));
        files
    }

    /// The application's own files whose paths match `pattern`, the shallowest first.
    pub fn find(&self, pattern: &str) -> Vec<&'v str> {
        let wanted = crate::text::regex(pattern);
        let mut found = self.files();
        found.retain(|path| wanted.is_match(path) && !matches(NOT_THE_APPLICATION, path));
        found.sort_by_key(|path| path.matches('/').count());
        found.truncate(SOURCES_MAX);
        found
    }

    /// The text of the files that [`Self::find`] returns, without lines that are comments.
    pub fn code(&self, pattern: &str) -> String {
        let mut code = String::new();
        for path in self.find(pattern) {
            let text = self.read(path);
            if code.len() > CODE_BYTES_MAX {
                break;
            } else if text.len() <= SOURCE_BYTES_MAX {
                code += &without_comments(&text);
            }
        }
        code
    }

    /// The direct subdirectories that have one of `names`.
    pub fn children_with(&self, names: &[&str]) -> BTreeSet<&'v str> {
        let is_marker =
            |path: &&str| path.matches('/').count() == 1 && names.contains(&file_name(path));
        self.files().into_iter().filter(is_marker).map(parent).collect()
    }
}

/// Removes the lines that are comments in most languages.
pub fn without_comments(text: &str) -> String {
    let is_code = |line: &&str| !["# ", "//", "* "].iter().any(|it| line.trim().starts_with(it));
    text.lines().filter(is_code).flat_map(|line| [line, "\n"]).collect()
}
