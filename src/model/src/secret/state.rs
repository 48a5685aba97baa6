//! Records of secrets, of their sealed values, and of the versions with which releases run.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::scope::Scope;
use crate::{
    ids::{EnvironmentName, ReleaseId, SecretName},
    principal::Principal,
    release::release_key,
    tables::{Key, ReadTables, Record, Table, TablesError, key},
    units::Timestamp,
};

/// A name with its values. It stays without entries when it is removed, so that no number ever
/// means two versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    pub name: SecretName,
    /// At most one for each environment, and one for none.
    pub entries: Vec<Entry>,
    /// The highest number of a version in any entry so far.
    pub last_version: u32,
    /// The log index of its last change: its ETag.
    pub revision: u64,
}

impl Secret {
    /// The entry of exactly this environment, or the general one for `None`.
    pub fn entry(&self, environment: Option<&EnvironmentName>) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.environment.as_ref() == environment)
    }

    /// Finds a version that is not revoked.
    pub fn version(&self, number: u32) -> Option<&Version> {
        self.entries
            .iter()
            .find_map(|entry| entry.usable().find(|version| version.number == number))
    }
}

impl Record for Secret {
    const TABLE: Table = Table::Secrets;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }
}

/// The general value of a secret, or the one that the services of an environment get in its place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub environment: Option<EnvironmentName>,
    pub scope: Scope,
    /// Newest first. The first is the current one, and never revoked.
    pub versions: Vec<Version>,
}

impl Entry {
    pub(super) fn usable(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| version.revoked_at.is_none())
    }
}

/// One value, which never changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub number: u32,
    /// None where a [`SealedValue`] has it.
    pub vault: Option<VaultReference>,
    /// Whether an environment variable can have it.
    pub is_text: bool,
    pub by: Principal,
    pub created_at: Timestamp,
    pub revoked_at: Option<Timestamp>,
}

/// A field of one version in Vault's key-value store of version 2.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VaultReference {
    /// Path below `/v1/`, such as `secret/data/shop`.
    pub path: String,
    pub field: String,
    pub version: u64,
}

impl fmt::Display for VaultReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}?version={}#{}", self.path, self.version, self.field)
    }
}

/// A value as commands and state may have it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    Sealed(Vec<u8>),
    Vault(VaultReference),
}

/// The ciphertext of a version. Deleted when that is revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedValue {
    pub name: SecretName,
    pub version: u32,
    pub bytes: Vec<u8>,
}

impl SealedValue {
    pub(super) fn key_of(name: &SecretName, version: u32) -> Key {
        key(name.as_str()).then(version)
    }
}

impl Record for SealedValue {
    const TABLE: Table = Table::SealedValues;

    fn key(&self) -> Key {
        Self::key_of(&self.name, self.version)
    }
}

/// The origin of a release whose services name secrets, and its versions of them. Leaves state with
/// the release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseSecrets {
    pub release: ReleaseId,
    /// The ref that the release's code and settings are known to come from.
    pub git_ref: Option<String>,
    pub pins: BTreeMap<EnvironmentName, BTreeMap<SecretName, u32>>,
}

impl ReleaseSecrets {
    /// Reads the record of `release`, or returns an empty one.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn load<T: ReadTables>(tables: &T, release: &ReleaseId) -> Result<Self, TablesError> {
        let empty = || Self { release: release.clone(), git_ref: None, pins: BTreeMap::new() };
        Ok(tables.get(&release_key(release))?.unwrap_or_else(empty))
    }

    pub(super) fn pinned(&self, environment: &EnvironmentName, name: &SecretName) -> Option<u32> {
        self.pins.get(environment)?.get(name).copied()
    }
}

impl Record for ReleaseSecrets {
    const TABLE: Table = Table::ReleaseSecrets;

    fn key(&self) -> Key {
        release_key(&self.release)
    }
}
