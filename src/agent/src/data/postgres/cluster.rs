//! The files of one of PostgreSQL's data directories. The service controls them, so they are opened
//! from the directory's descriptor without following links, and only bounded parts are read.

use std::{
    collections::VecDeque,
    fs::{File, Metadata},
    io::{self, Read as _},
    path::{Component, Path, PathBuf},
};

use nix::fcntl::readlinkat;

use super::as_owner::AS_OWNER;
use crate::data::{
    beneath::{entries_of, open_file, open_folder, open_top},
    directories::{Directories, Directory},
};

/// How far below a data directory a cluster is found. The image of version 18 uses two levels.
const DEPTH_MAX: usize = 3;
/// The most directories that are searched in one data directory, and entries in each of them.
const SEARCHED_MAX: usize = 256;
/// The most that is read of a file that is not part of the WAL.
const FILE_BYTES_MAX: u64 = 64 << 10;

/// A data directory of PostgreSQL, which PostgreSQL calls a cluster.
pub(super) struct Cluster {
    folder: File,
    /// The major version.
    pub version: u32,
    /// Its path in a snapshot.
    pub name: PathBuf,
    /// Its path as the service knows it.
    pub path: PathBuf,
    /// Its path on the target, which must not be used to open it.
    pub real: PathBuf,
}

/// The command with which the server was last started.
#[derive(Default)]
pub(super) struct StartCommand {
    /// The directory of the program.
    pub bin: String,
    /// Its settings, each as `NAME=VALUE`.
    pub settings: Vec<String>,
}

impl Cluster {
    /// Searches `directories`. Whatever cannot be opened is not a cluster.
    pub fn all_in(directories: &Directories) -> Vec<Self> {
        directories.iter().flat_map(Self::search).collect()
    }

    fn search(directory: &Directory) -> Vec<Self> {
        let Ok(top) = open_top(&directory.real) else { return Vec::new() };

        let mut found = Vec::new();
        let mut ahead = VecDeque::from([PathBuf::new()]);
        for _ in 0..SEARCHED_MAX {
            let Some(below) = ahead.pop_front() else { break };
            let Ok(folder) = open_folder(&top, &Path::new(".").join(&below)) else { continue };
            if let Some(version) = version_in(&folder) {
                let under = |top: &Path| top.join(&below).components().collect();
                let name = under(Path::new(&directory.name));
                let path = under(&directory.path);
                found.push(Self { folder, version, name, path, real: under(&directory.real) });
            } else if below.components().count() < DEPTH_MAX {
                let entries = entries_of(folder, SEARCHED_MAX).unwrap_or_default();
                let folders = entries.into_iter().filter(|(_, may_be_folder)| *may_be_folder);
                ahead.extend(folders.map(|(name, _)| below.join(name)));
            }
        }
        found
    }

    /// Opens the regular file at `path` for reading.
    pub fn file(&self, path: &str) -> io::Result<File> {
        open_file(&self.folder, path)
    }

    /// Opens the directory at `path`, which may be `.`.
    pub fn folder(&self, path: &str) -> io::Result<File> {
        open_folder(&self.folder, Path::new(path))
    }

    /// Whether there is a regular file at `path`.
    pub fn has(&self, path: &str) -> bool {
        self.file(path).is_ok()
    }

    /// Reads the beginning of the file at `path`.
    pub fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        read_start(self.file(path)?)
    }

    /// Like [`Self::read`], for text.
    pub fn text(&self, path: &str) -> io::Result<String> {
        Ok(String::from_utf8_lossy(&self.read(path)?).into_owned())
    }

    /// The names in the directory at `path`, as far as a real cluster can have that many.
    pub fn list(&self, path: &str) -> io::Result<Vec<String>> {
        let entries = entries_of(self.folder(path)?, 100_000)?;
        Ok(entries.into_iter().map(|(name, _)| name).collect())
    }

    /// That of the cluster's directory, whose owner must own all its files.
    pub fn metadata(&self) -> io::Result<Metadata> {
        self.folder.metadata()
    }

    /// The links that put the WAL or a tablespace elsewhere, each with the path that it leads to
    /// for the service.
    pub fn links(&self) -> Vec<(String, PathBuf)> {
        let tablespaces = self.list("pg_tblspc").unwrap_or_default();
        let places = tablespaces.iter().map(|name| ("pg_tblspc", name.as_str()));
        let link_at = |(folder, name): (&str, &str)| {
            let target = readlinkat(self.folder(folder).ok()?, name).ok()?;
            let link = format!("{folder}/{name}").trim_start_matches("./").to_owned();
            Some((link, without_parents(&self.path.join(folder).join(target))))
        };
        places.chain([(".", "pg_wal")]).filter_map(link_at).collect()
    }

    /// The number that tells this cluster from all that were created separately.
    pub fn identifier(&self) -> Option<i64> {
        Some(i64::from_ne_bytes(*self.read("global/pg_control").ok()?.first_chunk()?))
    }

    /// The role that `initdb` created, which the service's variables may not name.
    pub fn first_superuser(&self) -> Option<String> {
        // Its row in `pg_authid` begins with the id 10, a name padded to 64 bytes, and `rolsuper`.
        self.read("global/1260").ok()?.windows(69).find_map(|row| {
            let padded = row.strip_prefix(&10_u32.to_ne_bytes())?.strip_suffix(&[1])?;
            let name = str::from_utf8(padded).ok()?.trim_end_matches('\0');
            (!name.is_empty() && !name.contains(char::is_control)).then(|| name.to_owned())
        })
    }

    /// Reads `postmaster.opts`, in which every argument is in double quotes.
    pub fn start_command(&self) -> StartCommand {
        let text = self.text("postmaster.opts").unwrap_or_default().replace('\0', "");
        let text = text.trim_end().trim_end_matches('"');
        let (program, arguments) = text.split_once(" \"").unwrap_or((text, ""));
        let bin = program.rsplit_once('/').map_or("", |(bin, _)| bin).to_owned();

        let mut settings = Vec::new();
        let mut arguments = arguments.split("\" \"");
        while let Some(argument) = arguments.next() {
            let setting = match argument {
                "-c" => arguments.next(),
                _ => argument.strip_prefix("--").or_else(|| argument.strip_prefix("-c")),
            };
            settings.extend(setting.map(|setting| setting.trim_start().to_owned()));
        }
        StartCommand { bin, settings }
    }

    /// The command that runs one of PostgreSQL's programs as the owner of the cluster, which it
    /// sees at `folder`. `words` begins with the program's name.
    pub fn command(&self, folder: &Path, words: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut command = Vec::from(["sh", "-c", AS_OWNER, "sh"].map(str::to_owned));
        command.push(folder.display().to_string());
        command.extend([self.version.to_string(), self.start_command().bin]);
        command.extend(words);
        command
    }
}

/// The major version of the cluster in `folder`, if it is one.
fn version_in(folder: &File) -> Option<u32> {
    open_file(folder, "global/pg_control").ok()?;
    let bytes = read_start(open_file(folder, "PG_VERSION").ok()?).ok()?;
    str::from_utf8(&bytes).ok()?.trim().split('.').next()?.parse().ok()
}

fn read_start(file: File) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Resolves each `..` in `path` by its text alone.
fn without_parents(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in path.components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
        }
    }
    resolved
}
