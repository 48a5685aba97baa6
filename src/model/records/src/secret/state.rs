//! Records of secrets, of their sealed values, and of the versions with which releases run.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, PipelineName, ReleaseId},
    principal::Principal,
    secret::SecretId,
    units::Timestamp,
};

use super::Scope;
use crate::{
    release::release_key,
    tables::{Key, ReadTables, Record, Scan, Table, TablesError, key},
};

/// A named secret with its values. When a secret is removed, its record stays without entries, so
/// that version numbers are never reused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Secret {
    #[serde(rename = "name")]
    pub id: SecretId,
    /// At most one entry per environment, plus at most one general entry.
    pub entries: Vec<Entry>,
    /// The highest version number used so far in any entry.
    pub last_version: u32,
    /// The Raft log index of the secret's last change, which serves as its ETag.
    pub revision: u64,
}

impl Secret {
    /// The key of a pipeline's own secret, or of the shared one for `None`.
    pub fn key_in(pipeline: Option<&PipelineName>, name: &str) -> Key {
        pipeline.map_or_else(Key::all, Self::prefix).then(name)
    }

    /// The key of the secret with this id.
    pub fn key_of(id: &SecretId) -> Key {
        Self::key_in(id.pipeline.as_ref(), id.name.as_str())
    }

    /// The key prefix of a pipeline's own secrets. The number sorts them before all shared ones.
    pub fn prefix(pipeline: &PipelineName) -> Key {
        key(0_u64).then(pipeline.as_str())
    }

    /// The range of the shared secrets.
    pub fn shared() -> Scan {
        Scan::all().after(key(1_u64))
    }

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
        Self::key_of(&self.id)
    }
}

/// Either the general value of a secret, or the value that overrides it for the services of one
/// environment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub environment: Option<EnvironmentName>,
    pub scope: Scope,
    /// The versions, newest first. The first is the current version, and is never revoked.
    pub versions: Vec<Version>,
}

impl Entry {
    /// The versions that are not revoked.
    pub fn usable(&self) -> impl Iterator<Item = &Version> {
        self.versions.iter().filter(|version| version.revoked_at.is_none())
    }
}

/// One immutable version of a secret's value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Version {
    pub number: u32,
    /// The value's location in Vault. None if a [`SealedValue`] holds the value.
    pub vault: Option<VaultReference>,
    /// Whether the value can be stored in an environment variable.
    pub is_text: bool,
    pub by: Principal,
    pub created_at: Timestamp,
    pub revoked_at: Option<Timestamp>,
    /// The passwords of accessories that a server has found in the value, as in a URL.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub contains: BTreeSet<VersionId>,
}

/// Names one version of one secret.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct VersionId {
    pub secret: SecretId,
    pub number: u32,
}

/// A reference to one field of one secret version in Vault's KV version 2 store.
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

/// A value in a form that may appear in commands and state: encrypted, or as a reference to Vault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    Sealed(Vec<u8>),
    Vault(VaultReference),
}

/// The ciphertext of a version. It is deleted when the version is revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedValue {
    #[serde(rename = "name")]
    pub id: SecretId,
    pub version: u32,
    pub bytes: Vec<u8>,
}

impl SealedValue {
    /// The key of one version of a secret.
    pub fn key_of(id: &SecretId, version: u32) -> Key {
        Secret::key_of(id).then(version)
    }
}

impl Record for SealedValue {
    const TABLE: Table = Table::SealedValues;

    fn key(&self) -> Key {
        Self::key_of(&self.id, self.version)
    }
}

/// The ref that a release comes from, and the secret versions that it has pinned in each
/// environment. The record leaves state together with the release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseSecrets {
    pub release: ReleaseId,
    /// The ref that the release's code and settings are known to come from.
    pub git_ref: Option<String>,
    pub pins: BTreeMap<EnvironmentName, BTreeMap<SecretId, u32>>,
}

impl ReleaseSecrets {
    /// Reads the record of `release`, or returns an empty one.
    pub fn load<T: ReadTables>(tables: &T, release: &ReleaseId) -> Result<Self, TablesError> {
        let empty = || Self { release: release.clone(), git_ref: None, pins: BTreeMap::new() };
        Ok(tables.get(&release_key(release))?.unwrap_or_else(empty))
    }

    /// The secret called `name`, and its version, that the release pins in an environment.
    pub fn pinned(&self, environment: &EnvironmentName, name: &str) -> Option<(&SecretId, u32)> {
        let (id, version) =
            self.pins.get(environment)?.iter().find(|(id, _)| id.name.as_str() == name)?;
        Some((id, *version))
    }
}

impl Record for ReleaseSecrets {
    const TABLE: Table = Table::ReleaseSecrets;

    fn key(&self) -> Key {
        release_key(&self.release)
    }
}
