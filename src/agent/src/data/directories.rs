//! The directories of a volume, and where their files are.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

/// A data directory that lies in no other one of its volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Directory {
    /// Its name in a snapshot.
    pub name: String,
    /// Its path as the service knows it: `${data}/ENTRY`, or the absolute entry.
    pub path: PathBuf,
    /// Where the files are, without links. Whatever is below it is under the service's control.
    pub real: PathBuf,
}

/// The present directories of a volume, or their copies, or the staged ones. Nested directories
/// are part of those that contain them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Directories(pub Vec<Directory>);

impl Directories {
    /// The outermost of `entries`, of which the relative ones are in `root`. Their real paths are
    /// not resolved yet.
    pub fn named<'e>(root: &Path, entries: impl IntoIterator<Item = &'e String>) -> Self {
        let path_of = |entry| root.join(entry).components().collect::<PathBuf>();
        let sorted: BTreeMap<_, _> = entries.into_iter().map(|it| (path_of(it), it)).collect();
        let mut outermost: Vec<Directory> = Vec::new();
        for (path, entry) in sorted {
            if !outermost.iter().any(|outer| path.starts_with(&outer.path)) {
                let name = swell_snapshots::tree::name_of(entry);
                outermost.push(Directory { name, real: path.clone(), path });
            }
        }
        Self(outermost)
    }

    pub fn iter(&self) -> impl Iterator<Item = &Directory> {
        self.0.iter()
    }

    /// The paths under which services know the directories.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.iter().map(|one| one.path.clone()).collect()
    }

    /// The real path of each directory, by its name in a snapshot.
    pub fn by_name(&self) -> BTreeMap<String, PathBuf> {
        self.iter().map(|one| (one.name.clone(), one.real.clone())).collect()
    }

    /// The real path of each directory, by the path under which the service knows it.
    pub fn by_path(&self) -> BTreeMap<PathBuf, PathBuf> {
        self.iter().map(|one| (one.path.clone(), one.real.clone())).collect()
    }
}
