//! The work on backups and data folders that `main` does for the commands, which know no storage.

use std::path::{Path, PathBuf};

use anyhow::Result;
use serde::Serialize;

use crate::roles::MemberArgs;
use swell_model::backup::{BackupManifest, RecoveryPoint};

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
    /// Id of its only server.
    pub server: u64,
    /// Objects that the cluster needs and the folder lacks.
    pub missing_objects: u64,
}

/// Work without a server. Each method blocks its thread, which must be one of the runtime.
pub trait Recovery: Sync {
    /// Writes a new recovery key, and returns the file with its public half.
    fn generate_key(&self, path: &Path) -> Result<PathBuf>;

    /// Reads and checks all of a backup, and writes nothing.
    fn verify(&self, backup: &BackupFile) -> Result<BackupManifest>;

    /// Restores into a temporary folder in `below`, and removes it again.
    fn rehearse(&self, backup: &BackupFile, below: &Path) -> Result<BackupManifest>;

    /// Returns the folder that [`Recovery::begin_generation`] would change, and the moment from
    /// which it would go on.
    fn plan(
        &self,
        backup: Option<&BackupFile>,
        server: MemberArgs,
    ) -> Result<(PathBuf, RecoveryPoint)>;

    /// Makes `server` the only one of a new generation: from `backup`, or else from what its folder
    /// holds.
    fn begin_generation(
        &self,
        backup: Option<&BackupFile>,
        server: MemberArgs,
    ) -> Result<NewGeneration>;
}
