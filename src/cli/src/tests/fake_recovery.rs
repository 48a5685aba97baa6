//! A fake of the operations on backups and data directories. It always succeeds and touches no
//! files.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::{
    recovery::{BackupFile, ExtractedVolume, FoundBackup, NewGeneration, Recovery, RestoreSource},
    roles::MemberArgs,
};
use swell_records::backup::{BackupManifest, RecoveryPoint};
use swell_values::ids::PipelineName;

pub struct FakeRecovery;

impl Recovery for FakeRecovery {
    fn generate_key(&self, _: &Path) -> Result<PathBuf> {
        Ok(Default::default())
    }

    fn verify(&self, _: &BackupFile) -> Result<BackupManifest> {
        Ok(Default::default())
    }

    fn rehearse(&self, _: &BackupFile, _: &Path) -> Result<BackupManifest> {
        Ok(Default::default())
    }

    fn plan(&self, _: Option<&BackupFile>, _: MemberArgs) -> Result<(PathBuf, RecoveryPoint)> {
        Ok(Default::default())
    }

    fn begin_generation(&self, _: Option<&BackupFile>, _: MemberArgs) -> Result<NewGeneration> {
        Ok(Default::default())
    }

    fn inspect(&self, _: &RestoreSource) -> Result<FoundBackup> {
        Ok(Default::default())
    }

    fn restore(&self, _: &RestoreSource, _: MemberArgs) -> Result<u64> {
        Ok(0)
    }

    fn extract(
        &self,
        _: &RestoreSource,
        _: &Path,
        _: Option<&PipelineName>,
    ) -> Result<Vec<ExtractedVolume>> {
        Ok(vec![ExtractedVolume {
            pipeline: "shop+db".to_owned(),
            environment: "production".to_owned(),
            folder: "files".to_owned(),
            snapshot: 1,
            until: 1000,
            postgres: Some("files/pg".to_owned()),
        }])
    }
}
