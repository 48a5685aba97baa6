//! The files that an installation writes, and their contents in the package.

use std::{
    fs::{self, DirBuilder, File, Permissions},
    io::{self, Write as _},
    os::unix::fs::{
        DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown,
    },
    path::{Path, PathBuf},
};

use crate::{
    failure::{Result, file_error},
    role_file,
};
use swell_values::principal::Role;

macro_rules! shipped {
    ($path:literal) => {
        include_str!(concat!("../../../../config/", $path))
    };
}

/// The path of a role's configuration file.
pub fn settings_path(role: Role) -> PathBuf {
    Path::new(role_file::FOLDER).join(format!("{role}.toml"))
}

/// The mode of a role's new configuration file. The gateway is not root.
pub fn settings_mode(role: Role) -> u32 {
    if role == Role::Gateway { 0o644 } else { 0o600 }
}

/// A role's configuration file as it is shipped, with every setting commented out.
pub fn shipped_settings(role: Role) -> &'static str {
    match role {
        Role::Server => shipped!("server.toml"),
        Role::Runner => shipped!("runner.toml"),
        Role::Gateway => shipped!("gateway.toml"),
        _ => shipped!("agent.toml"),
    }
}

/// The names and contents of a role's units. The service comes last.
pub fn shipped_units(role: Role) -> &'static [(&'static str, &'static str)] {
    match role {
        Role::Server => &[("swell-server.service", shipped!("systemd/swell-server.service"))],
        Role::Runner => &[("swell-runner.service", shipped!("systemd/swell-runner.service"))],
        Role::Gateway => &[
            ("swell-gateway.socket", shipped!("systemd/swell-gateway.socket")),
            ("swell-gateway.service", shipped!("systemd/swell-gateway.service")),
        ],
        _ => &[("swell-agent.service", shipped!("systemd/swell-agent.service"))],
    }
}

/// Creates a directory with `mode`, unless it exists. Everybody may enter its new parents.
pub fn create_folder(path: &Path, mode: u32) -> Result<()> {
    let parents = path.parent().map_or(Ok(()), fs::create_dir_all);
    let created = parents.and_then(|()| DirBuilder::new().recursive(true).mode(mode).create(path));
    created.map_err(|error| file_error("create", path, &error))
}

/// Replaces a file atomically and durably. An existing file keeps its mode and owner, and a link
/// stays a link. A new file gets `mode`.
pub fn write(path: &Path, content: impl AsRef<[u8]>, mode: u32) -> Result<()> {
    let real = path.canonicalize().unwrap_or_else(|_| path.to_owned());
    replace(&real, content.as_ref(), mode).map_err(|error| file_error("write", path, &error))
}

fn replace(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    fs::create_dir_all(folder)?;
    let unfinished = path.with_added_extension("unfinished");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
    file.write_all(content)?;

    match fs::metadata(path) {
        Ok(former) => {
            fchown(&file, Some(former.uid()), Some(former.gid()))?;
            file.set_permissions(former.permissions())?;
        }
        Err(_) => file.set_permissions(Permissions::from_mode(mode))?,
    }
    file.sync_all()?;
    fs::rename(&unfinished, path)?;
    File::open(folder)?.sync_all()
}
