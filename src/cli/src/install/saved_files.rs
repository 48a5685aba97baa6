//! Fits the files in a lost machine's `/etc/swell` to its successor, and writes them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    path::{Component, Path},
};

use toml::{Table, Value};

use super::{files, machine::settings_of, settings::SettingsFile};
use crate::{
    config,
    failure::Result,
    recovery::{FoundBackup, SavedFile},
    role_file,
};
use swell_values::principal::Role;

const HEADER: &str = "# `swell setup --restore` took these settings from the lost machine.\n";

/// The keys that say who and where the lost machine was, and how it found its cluster. The plan of
/// `swell setup` fills in this machine's.
const OF_LOST_MACHINE: [&str; 9] = [
    "name",
    "address",
    "advertise",
    "peer_advertise",
    "peer_listen",
    "server",
    "join",
    "token_file",
    "token",
];

/// The files that a new machine gets.
#[derive(Debug, Default)]
pub struct SavedFiles {
    /// The files of roles.
    settings: Vec<SettingsFile>,
    /// Certificates, tokens and the like, by their paths in the directory.
    others: BTreeMap<String, SavedFile>,
    /// The host name under which people and machines reached the lost server.
    pub advertised_host: Option<String>,
}

impl SavedFiles {
    /// Fits the files of `backup` to a machine with `address`. Unless that machine `has_same_name`,
    /// it replaces only the server.
    pub fn fit(backup: &FoundBackup, address: IpAddr, has_same_name: bool) -> Result<Self> {
        let mut others = backup.files.clone();
        let is_inside =
            |name: &str| Path::new(name).components().all(|it| matches!(it, Component::Normal(_)));
        others.retain(|name, _| is_inside(name));

        let mut tables = Vec::new();
        for role in Role::JOINING {
            let Some(file) = others.remove(&format!("{role}.toml")) else { continue };
            let text = String::from_utf8_lossy(&file.bytes);
            // A file that was being edited must not prevent the restore.
            tables.extend(
                config::table(&files::settings_path(role), &text).ok().map(|it| (role, it)),
            );
        }

        let lost = Vec::from_iter(tables.iter().flat_map(|(_, table)| own_addresses(table)));
        let mut saved = Self { others, ..Self::default() };
        for (role, mut table) in tables {
            if role == Role::Server {
                saved.advertised_host = advertised_host(&table);
            }
            table.retain(|key, _| !OF_LOST_MACHINE.contains(&key));
            table.iter_mut().for_each(|(_, value)| readdress(value, &lost, address));
            if !table.is_empty() && (role == Role::Server || has_same_name) {
                saved.settings.push(SettingsFile::parse(role, Some(format!("{HEADER}{table}")))?);
            }
        }
        Ok(saved)
    }

    /// The file that `role` will have. A file that has settings already stays as it is.
    pub fn settings_of(&self, role: Role) -> Result<SettingsFile> {
        let present = settings_of(role)?;
        let saved = self.settings.iter().find(|file| file.role == role && present.is_blank());
        Ok(saved.cloned().unwrap_or(present))
    }

    /// Writes the files that this machine lacks.
    pub fn write(&self) -> Result<()> {
        for (name, file) in &self.others {
            let path = Path::new(role_file::FOLDER).join(name);
            if !path.exists() {
                files::write(&path, &file.bytes, file.mode)?;
            }
        }
        for file in &self.settings {
            if settings_of(file.role)?.is_blank() {
                files::write(&file.path(), &file.text, files::settings_mode(file.role))?;
            }
        }
        Ok(())
    }
}

/// The addresses that a role's file gives for its own machine.
fn own_addresses(table: &Table) -> Vec<IpAddr> {
    let texts = ["address", "advertise", "peer_advertise"].map(|key| table.get(key)?.as_str());
    let address = |text: &str| text.parse().or(text.parse().map(|at: SocketAddr| at.ip())).ok();
    texts
        .into_iter()
        .flatten()
        .filter_map(address)
        .filter(|it: &IpAddr| !it.is_loopback())
        .collect()
}

fn advertised_host(server: &Table) -> Option<String> {
    let advertised = server.get("advertise")?.as_str()?;
    let (host, _) = advertised.rsplit_once(':')?;
    advertised.parse::<SocketAddr>().is_err().then(|| host.to_owned())
}

/// Makes what listened on an address of the lost machine listen on `address`.
fn readdress(value: &mut Value, lost: &[IpAddr], address: IpAddr) {
    match value {
        Value::String(text) => {
            if let Ok(at) = text.parse::<SocketAddr>()
                && lost.contains(&at.ip())
            {
                *text = SocketAddr::new(address, at.port()).to_string();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|item| readdress(item, lost, address)),
        Value::Table(pairs) => pairs.iter_mut().for_each(|(_, it)| readdress(it, lost, address)),
        _ => {}
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn fitted(has_same_name: bool) -> SavedFiles {
        let files = [
            (
                "server.toml",
                "name = 'one'\nadvertise = 'swell.example:7400'\nlisten = '10.0.0.1:7400'",
            ),
            (
                "agent.toml",
                "address = '10.0.0.1'\nlabel = { env = 'production' }\n[policy]\npids_max = 9",
            ),
            (
                "gateway.toml",
                "listen = ['10.0.0.1:80', '127.0.0.1:81']\nserver = ['10.0.0.1:7400']",
            ),
            ("runner.toml", "name = 'one'"),
            ("tls/shop.pem", "PEM"),
            ("../passwd", ""),
            ("/etc/passwd", ""),
        ];
        let saved = |text: &str| SavedFile { mode: 0o644, bytes: text.into() };
        let files = files.map(|(name, text)| (name.to_owned(), saved(text))).into();
        let backup = FoundBackup { files, ..FoundBackup::default() };
        SavedFiles::fit(&backup, [10, 0, 0, 2].into(), has_same_name).unwrap()
    }

    fn words(saved: &SavedFiles, role: Role, key: &str) -> Vec<String> {
        Vec::from_iter(saved.settings.iter().find(|it| it.role == role).unwrap().words(key))
    }

    #[test]
    fn settings_stay_while_the_addresses_become_those_of_the_new_machine() {
        let saved = fitted(true);
        assert_eq!(words(&saved, Role::Gateway, "listen"), ["10.0.0.2:80", "127.0.0.1:81"]);
        assert!(words(&saved, Role::Gateway, "server").is_empty());
        assert!(words(&saved, Role::Agent, "address").is_empty());
        assert_eq!(words(&saved, Role::Agent, "label"), ["env=production"]);
        assert_eq!(words(&saved, Role::Agent, "policy.pids_max"), ["9"]);
        assert_eq!(words(&saved, Role::Server, "listen"), ["10.0.0.2:7400"]);
        assert_eq!(saved.advertised_host.as_deref(), Some("swell.example"));
    }

    #[test]
    fn machine_of_another_name_gets_only_the_settings_of_the_server() {
        assert_eq!(Vec::from_iter(fitted(false).settings.iter().map(|it| it.role)), [Role::Server]);
    }

    #[test]
    fn no_file_lands_outside_the_directory() {
        assert_eq!(Vec::from_iter(fitted(true).others.into_keys()), ["tls/shop.pem"]);
    }
}
