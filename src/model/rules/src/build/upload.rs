//! Recognizes an upload that is repeated, as when a job of a CI system runs again.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{Build, BuildByCommit},
    rejection::RuleError,
    release::{Artifact, Release, StoredArtifact, release_key},
    tables::{Key, Tables, key},
};
use swell_values::principal::Principal;

use crate::{artifact::image::pin::would_pin_as, context::Context};

/// The build at `newest`, a key of [`BuildByCommit`], and its release, if the caller uploaded the
/// same artifact, images and `file` there. None if something of that release is lost or deleted.
pub(super) fn repeated<T: Tables>(
    context: &Context<'_, T>,
    newest: &Key,
    artifact: &StoredArtifact,
    file: &PipelineFile,
) -> Result<Option<(Build, Release)>, RuleError> {
    let tables = &*context.tables;
    let Some(newest) = tables.get::<BuildByCommit>(newest)? else { return Ok(None) };
    let Some(build) = tables.get::<Build>(&key(newest.build.0))? else { return Ok(None) };
    let Some(id) = &build.release else { return Ok(None) };
    let Some(release) = tables.get::<Release>(&release_key(id))? else { return Ok(None) };

    let pipeline = context.pipeline(&build.pipeline)?;
    let caller = &context.principal;
    let is_caller = |by: &Principal| by.name == caller.name && by.role == caller.role;
    let is_same = release.uploaded_by.as_ref().is_some_and(is_caller)
        && release.id.number >= pipeline.first_release
        && release.artifact == artifact.digest
        && artifact.lost_manifest.is_none()
        && would_pin_as(tables, &pipeline, file, &release.file)?;
    if !is_same {
        return Ok(None);
    }

    for digest in release.artifacts() {
        let kept: Option<Artifact> = tables.get(&key(digest.hex().as_str()))?;
        if kept.is_none_or(|kept| kept.deleted_at.is_some()) {
            return Ok(None);
        }
    }
    Ok(Some((build, release)))
}
