//! The CA certificates with which the client verifies servers. It uses those in `ca_file` if that
//! is set, otherwise those that `swell login` stored, otherwise the system's.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    config::{Settings, user_folder},
    credentials::write_secret,
    failure::{Failure, Result, file_error},
};
use swell_client::{Certificate, Url};

/// The file of CA certificates for the configured servers. `None` if the system's CAs apply.
pub fn file(settings: &Settings, var: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    let encrypted: Vec<Url> =
        settings.servers().into_iter().filter(|server| server.scheme() == "https").collect();
    let first = encrypted.first()?;
    settings
        .value("ca_file")
        .map(PathBuf::from)
        .or_else(|| stored_file(first, var).filter(|path| path.exists()))
}

/// Reads a file of CA certificates.
pub fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).map_err(|error| file_error("read", path, &error))
}

/// The certificates in `pem`; at least one.
pub fn parse(pem: &str) -> Result<Vec<Certificate>> {
    let parsed = Certificate::from_pem_bundle(pem.as_bytes())
        .ok()
        .filter(|certificates| !certificates.is_empty());
    let hint =
        "name a PEM file with --ca-file, such as the output of `swell cluster ca show --pem`";
    parsed.ok_or_else(|| Failure::usage("the CA file holds no certificate").hint(hint))
}

/// Stores the CA certificates in `pem` for each of `servers`.
pub fn store(servers: &[Url], pem: &str, var: &dyn Fn(&str) -> Option<String>) -> Result<()> {
    let mut files = servers.iter().filter_map(|server| stored_file(server, var));
    files.try_for_each(|path| {
        write_secret(&path, pem).map_err(|error| file_error("write", &path, &error))
    })
}

fn stored_file(server: &Url, var: &dyn Fn(&str) -> Option<String>) -> Option<PathBuf> {
    Some(user_folder(var)?.join(format!(
        "ca/{}_{}.pem",
        server.host_str()?,
        server.port_or_known_default()?
    )))
}
