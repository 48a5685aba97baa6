//! The interface for operations on backups and data directories. `main` implements it, because the
//! commands do not depend on the storage code.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::Result;
use serde::Serialize;

use crate::roles::MemberArgs;
use swell_records::backup::{BackupManifest, RecoveryPoint};
use swell_values::ids::PipelineName;

/// The file that a restore leaves in the data directory. `swell setup` then starts that cluster,
/// although it did not found it.
pub const RESTORED_MARK: &str = "restored";

/// A backup and its key
#[derive(Debug, Clone, clap::Args)]
pub struct BackupFile {
    /// File of the backup
    pub file: PathBuf,
    /// File with the recovery key
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
}

/// The result of a restore or recovery.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub struct NewGeneration {
    pub generation: u64,
    /// Id of the new generation's only server.
    pub server: u64,
    /// Number of objects that the cluster needs but the data directory lacks.
    pub missing_objects: u64,
}

/// Where a destination is, with all that is needed to reach it.
#[derive(Clone)]
pub struct DestinationAddress {
    pub location: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// The text of a credentials file.
    pub credentials: Option<String>,
}

/// What to read from a destination.
#[derive(Clone)]
pub struct RestoreSource {
    pub address: DestinationAddress,
    /// The file with the recovery key.
    pub key: PathBuf,
    /// Default: the newest.
    pub generation: Option<u64>,
    /// Whether to do without what is damaged, instead of failing.
    pub skips_damaged: bool,
}

/// The backup of a cluster that a restore from a destination would use.
#[derive(Debug, Clone, Default)]
pub struct FoundBackup {
    pub generation: u64,
    pub at: u64,
    /// Number of the cluster's servers.
    pub servers: usize,
    /// The name of the server that wrote it.
    pub machine: String,
    /// The files in that machine's `/etc/swell`, by their paths in it.
    pub files: BTreeMap<String, SavedFile>,
}

/// A file of a lost machine.
#[derive(Debug, Clone)]
pub struct SavedFile {
    pub mode: u32,
    pub bytes: Vec<u8>,
}

/// The plain files of one volume.
#[derive(Debug, Clone, Serialize)]
pub struct ExtractedVolume {
    pub pipeline: String,
    pub environment: String,
    pub folder: String,
    pub snapshot: u64,
    /// The moment that the files show.
    pub until: u64,
    /// The data directory of PostgreSQL among them.
    pub postgres: Option<String>,
}

/// Operations that need no running server. Each method blocks, and must be called on a thread of
/// the async runtime.
pub trait Recovery: Sync {
    /// Writes a new recovery key, and returns the path of its public key file.
    fn generate_key(&self, path: &Path) -> Result<PathBuf>;

    /// Reads and checks all of a backup, and writes nothing.
    fn verify(&self, backup: &BackupFile) -> Result<BackupManifest>;

    /// Restores a backup into a temporary directory inside `below`, and then removes that
    /// directory.
    fn rehearse(&self, backup: &BackupFile, below: &Path) -> Result<BackupManifest>;

    /// Returns the directory that [`Recovery::begin_generation`] would change, and the point in the
    /// cluster's history from which it would continue.
    fn plan(
        &self,
        backup: Option<&BackupFile>,
        server: MemberArgs,
    ) -> Result<(PathBuf, RecoveryPoint)>;

    /// Makes `server` the only server of a new generation. The state comes from `backup`, or
    /// otherwise from the server's data directory.
    fn begin_generation(
        &self,
        backup: Option<&BackupFile>,
        server: MemberArgs,
    ) -> Result<NewGeneration>;

    /// Finds the backup that [`Recovery::restore`] would use, and writes nothing.
    fn inspect(&self, source: &RestoreSource) -> Result<FoundBackup>;

    /// Makes `server` the only server of a new generation, with the state and the snapshots in a
    /// destination, unless that was done before. Returns the number of objects that it lacks.
    fn restore(&self, source: &RestoreSource, server: MemberArgs) -> Result<u64>;

    /// Writes the newest data of `pipeline`, or of all pipelines, as plain files below `into`.
    fn extract(
        &self,
        source: &RestoreSource,
        into: &Path,
        pipeline: Option<&PipelineName>,
    ) -> Result<Vec<ExtractedVolume>>;
}
