//! Reads the files of the repository that the tests are compiled from.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use walkdir::WalkDir;

/// Directories of generated or third-party files, relative to the repository.
const FOREIGN: &[&str] = &[".git", "target", "ui/build", "ui/node_modules"];

/// The text of each file, by its path relative to the repository. A binary file has an empty text.
pub type Files = BTreeMap<String, String>;

pub fn root() -> PathBuf {
    PathBuf::from(std::env::var("CARGO_MANIFEST_DIR").unwrap())
}

pub fn read(file: &str) -> String {
    fs::read_to_string(root().join(file))
        .unwrap_or_else(|error| panic!("failed to read {file}: {error}"))
}

pub fn files() -> Files {
    let root = root();
    let is_foreign = |path: &Path| {
        FOREIGN.iter().any(|name| path == root.join(name)) || path.join("CACHEDIR.TAG").exists()
    };
    let mut files = Files::new();
    for entry in
        WalkDir::new(&root).min_depth(1).into_iter().filter_entry(|entry| !is_foreign(entry.path()))
    {
        let entry = entry.unwrap();
        if entry.file_type().is_file() {
            let name = entry.path().strip_prefix(&root).unwrap().to_str().unwrap();
            files.insert(name.to_owned(), fs::read_to_string(entry.path()).unwrap_or_default());
        }
    }
    assert!(files.contains_key("README.md"), "the repository was not found");
    files
}

/// A repository that has only these files.
pub fn planted(files: &[(&str, &str)]) -> Files {
    files.iter().map(|(file, text)| ((*file).to_owned(), (*text).to_owned())).collect()
}

/// The 1-based number of the line that contains the byte at `offset`.
pub fn line_at(text: &str, offset: usize) -> usize {
    text[..offset].matches('\n').count() + 1
}
