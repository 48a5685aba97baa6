//! Reads the entries of a hostile tar file, and finds the directory that each belongs to.

use std::{
    collections::BTreeSet,
    io::{self, Read},
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use swell_artifacts::{
    image::entries::{self, Entry, rooted},
    tree::check_path,
};
use tar::EntryType;

use super::{
    archive::{Attributes, HOLE_BYTES_MAX, kept_mode},
    names::{OWN, at},
};

/// Where an entry belongs.
pub(super) struct Place<'n> {
    /// The name of one of the volume's directories.
    pub name: &'n str,
    /// Consists of plain names. Empty for that directory itself.
    pub inside: PathBuf,
}

/// What an entry is.
pub(super) enum Node<'n> {
    Folder,
    File,
    SymbolicLink(PathBuf),
    /// Its target is in the same directory of the volume.
    HardLink(Place<'n>),
}

/// An entry that may be unpacked.
pub(super) struct Checked<'n> {
    pub place: Place<'n>,
    pub node: Node<'n>,
    pub attributes: Attributes,
}

/// Reads a tar file from elsewhere to its end, and checks that each entry is of a supported kind
/// and lies in one of the directories `names`. Returns those of `names` that it has.
pub fn check(tar: impl Read, names: &BTreeSet<String>) -> io::Result<BTreeSet<String>> {
    let mut found = BTreeSet::new();
    for_each(tar, &Vec::from_iter(names.iter().map(String::as_str)), |checked, _| {
        // In the PAX format, a sparse file has a false path, and a map before its content.
        let Place { name, inside } = checked.place;
        if inside.iter().any(|part| part.as_bytes().starts_with(b"GNUSparseFile.")) {
            return Err(refused(&inside, "is a sparse file; use `tar --format=gnu`"));
        }
        found.insert(name);
        Ok(())
    })?;
    Ok(found.into_iter().map(str::to_owned).collect())
}

/// Calls `each` with every entry in one of the directories `names`, and with its content.
pub(super) fn for_each<'n>(
    tar: impl Read,
    names: &[&'n str],
    mut each: impl FnMut(Checked<'n>, &mut Entry<'_>) -> io::Result<()>,
) -> io::Result<()> {
    let mut sparse_bytes: u64 = 0;
    let has_end = entries::for_each_plain(tar, |path, entry| {
        let path = relative(&path);
        if entry.header().entry_type().is_gnu_sparse() {
            sparse_bytes = sparse_bytes.saturating_add(entry.size());
        }
        if sparse_bytes > HOLE_BYTES_MAX {
            return Err(refused(path, "brings its sparse files to more than 1 TiB"));
        }
        let Some(checked) = check_entry(path, entry, names)? else { return Ok(()) };
        each(checked, entry).map_err(|error| at(path, error))
    })?;
    if !has_end {
        return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the tar file is cut short"));
    }
    Ok(())
}

fn relative(path: &Path) -> &Path {
    path.strip_prefix("/").unwrap_or(path)
}

pub(super) fn refused(path: &Path, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, format!("{path:?} in the tar file {why}"))
}

/// Returns None for a directory above those of the volume, such as `var` for `var/lib/data`.
fn check_entry<'n>(
    path: &Path,
    entry: &Entry<'_>,
    names: &[&'n str],
) -> io::Result<Option<Checked<'n>>> {
    let header = entry.header();
    let is_folder = header.entry_type().is_dir();
    let Some(place) = place_of(path, names) else {
        if is_folder && names.iter().any(|name| Path::new(name).starts_with(path)) {
            return Ok(None);
        }
        let names = names.join("`, `");
        return Err(refused(
            path,
            &format!("is outside the data; paths must begin with `{names}`"),
        ));
    };
    check_path(path.as_os_str().as_bytes())
        .map_err(|why| refused(path, &format!("has an invalid path: {why}")))?;
    if !is_folder && place.inside.as_os_str().is_empty() {
        return Err(refused(path, "must be a directory"));
    }

    let node = match header.entry_type() {
        EntryType::Directory => Node::Folder,
        EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Node::File,
        EntryType::Symlink => Node::SymbolicLink(entry.link_name.clone()),
        EntryType::Link => place_of(relative(&rooted(&entry.link_name)?), names)
            .filter(|target| target.name == place.name)
            .filter(|target| check_path(target.inside.as_os_str().as_bytes()).is_ok())
            .map(Node::HardLink)
            .ok_or_else(|| refused(path, "is a hard link to a file outside its directory"))?,
        _ => return Err(refused(path, "is a device, a FIFO or of an unknown kind; leave it out")),
    };
    let attributes = Attributes {
        mode: kept_mode(header.mode()?, is_folder),
        uid: header.uid().unwrap_or(OWN),
        gid: header.gid().unwrap_or(OWN),
        modified: header.mtime().unwrap_or(0),
    };
    Ok(Some(Checked { place, node, attributes }))
}

/// Finds the innermost of the directories `names` that contains `path`.
fn place_of<'n>(path: &Path, names: &[&'n str]) -> Option<Place<'n>> {
    let places = names
        .iter()
        .filter_map(|name| Some(Place { name, inside: path.strip_prefix(name).ok()?.to_owned() }));
    places.max_by_key(|place| place.name.len())
}
