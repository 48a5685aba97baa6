//! Opens files below a directory that a service controls. No link is followed, and no path leaves
//! the directory.

use std::{fs::File, io, path::Path};

use nix::{
    dir::{Dir, Type},
    fcntl::{AT_FDCWD, OFlag, OpenHow, ResolveFlag, openat2},
};

/// Opens the data directory whose real path is `path`, for the other functions to begin at.
pub(super) fn open_top(path: &Path) -> io::Result<File> {
    let how = OpenHow::new()
        .flags(OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS);
    Ok(openat2(AT_FDCWD, path, how)?.into())
}

fn open_below(folder: &File, path: &Path, flags: OFlag) -> io::Result<File> {
    let how = OpenHow::new()
        .flags(flags | OFlag::O_RDONLY | OFlag::O_CLOEXEC)
        .resolve(ResolveFlag::RESOLVE_NO_SYMLINKS | ResolveFlag::RESOLVE_BENEATH);
    Ok(openat2(folder, path, how)?.into())
}

/// Opens the directory at `path`.
pub(super) fn open_folder(folder: &File, path: &Path) -> io::Result<File> {
    open_below(folder, path, OFlag::O_DIRECTORY)
}

/// Opens the regular file at `path` for reading.
pub(super) fn open_file(folder: &File, path: &str) -> io::Result<File> {
    // Without `O_NONBLOCK`, opening a named pipe would wait for a writer.
    let file = open_below(folder, Path::new(path), OFlag::O_NONBLOCK | OFlag::O_NOCTTY)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    Ok(file)
}

/// Up to `most` names in `folder`, each with whether it may be a directory.
pub(super) fn entries_of(folder: File, most: usize) -> io::Result<Vec<(String, bool)>> {
    let mut entries = Vec::new();
    for entry in Dir::from_fd(folder.into())?.iter().take(most) {
        let entry = entry?;
        if let Ok(name) = entry.file_name().to_str()
            && !matches!(name, "." | "..")
        {
            let may_be_folder = matches!(entry.file_type(), Some(Type::Directory) | None);
            entries.push((name.to_owned(), may_be_folder));
        }
    }
    Ok(entries)
}
