//! The files in `/etc/swell` of the machine that writes a backup.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::Read as _,
    os::unix::fs::PermissionsExt as _,
    path::Path,
};

use serde::{Deserialize, Serialize};
use walkdir::WalkDir;

const ENTRIES_MAX: usize = 256;
const DEPTH_MAX: usize = 3;
const FILE_BYTES_MAX: u64 = 1 << 20;
const BYTES_MAX: u64 = 4 << 20;

/// What a new machine needs to take the place of a server's machine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MachineFiles {
    /// The name of the server.
    pub name: String,
    /// By their paths in the directory.
    pub files: BTreeMap<String, SavedFile>,
}

/// A configuration file, a certificate or the like.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedFile {
    pub mode: u32,
    pub bytes: Vec<u8>,
}

impl MachineFiles {
    /// Reads the small files in `folder`, also through links. A file that cannot be read is left
    /// out, because it must not prevent a backup.
    pub(super) fn read(name: &str, folder: Option<&Path>) -> Self {
        let mut saved = Self { name: name.to_owned(), files: BTreeMap::new() };
        let Some(folder) = folder else { return saved };

        let walk = WalkDir::new(folder).max_depth(DEPTH_MAX).sort_by_file_name();
        let mut entries = Vec::from_iter(walk.into_iter().flatten().take(ENTRIES_MAX));
        // The roles' own files come first, so that no others crowd them out.
        entries.sort_by_key(|entry| entry.path().extension().is_none_or(|it| it != "toml"));

        let mut left = BYTES_MAX;
        for entry in entries {
            let name = entry.path().strip_prefix(folder).ok().and_then(Path::to_str);
            if let Some((name, file)) = name.zip(read_small(entry.path(), left)) {
                left -= file.bytes.len() as u64;
                saved.files.insert(name.to_owned(), file);
            }
        }
        saved
    }
}

fn read_small(path: &Path, left: u64) -> Option<SavedFile> {
    let found = fs::metadata(path).ok()?;
    if !found.is_file() || found.len() > left.min(FILE_BYTES_MAX) {
        return None;
    }
    let mut bytes = Vec::new();
    File::open(path).ok()?.take(found.len()).read_to_end(&mut bytes).ok()?;
    Some(SavedFile { mode: found.permissions().mode() & 0o777, bytes })
}
