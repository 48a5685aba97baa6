//! Records the artifacts of a new release.

use swell_records::{
    pipeline::Pipeline,
    rejection::RuleError,
    release::{Artifact, ArtifactExpiry, StoredArtifact, put_artifact},
    repository::CommitId,
    tables::{Record, Tables, key},
};
use swell_values::digest::Digest;

use crate::context::Context;

/// Records the artifact and returns its manifest.
///
/// An artifact that is already stored keeps its first manifest, because targets may be using it,
/// unless that manifest is lost. The artifact gets the longest retention among all pipelines that
/// built it.
pub(crate) fn store_artifact<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    commit: &CommitId,
    stored: &StoredArtifact,
) -> Result<Digest, RuleError> {
    let expires_at = context.at.plus(pipeline.retention.age);
    let kept: Option<Artifact> = context.tables.get(&key(stored.digest.hex().as_str()))?;
    let before = kept.clone();
    let artifact = match kept {
        Some(kept) if kept.deleted_at.is_none() => {
            // The new release needs the artifact, which therefore does not expire for now.
            let entry = ArtifactExpiry { expires_at: kept.expires_at, digest: kept.digest };
            context.tables.delete::<ArtifactExpiry>(&entry.key())?;
            let is_lost = stored.lost_manifest == Some(kept.manifest);
            let manifest = if is_lost { stored.manifest } else { kept.manifest };
            Artifact { expires_at: kept.expires_at.max(expires_at), manifest, ..kept }
        }
        kept => Artifact {
            digest: stored.digest,
            size: stored.size,
            unpacked_size: stored.unpacked_size,
            manifest: stored.manifest,
            pipeline: pipeline.name.clone(),
            commit: commit.clone(),
            is_uploaded: stored.provenance.is_none(),
            created_at: kept.map_or(context.at, |kept| kept.created_at),
            expires_at,
            deleted_at: None,
        },
    };
    put_artifact(context.tables, before.as_ref(), &artifact)?;
    Ok(artifact.manifest)
}
