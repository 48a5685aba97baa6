//! Applies commands on artifacts. Refuses to delete an artifact that an environment runs or can
//! roll back to, or that a retention policy keeps.

use swell_records::{
    event::{DataKey, EventKind},
    rejection::{Need, Rejection, RuleError},
    release::{Artifact, ArtifactAction, ArtifactExpiry, ArtifactUse, delete_artifact},
    tables::{Record, Tables, key},
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    subject::Subject,
};

use super::retention::{is_evictable, kept_until};
use crate::context::Context;

/// Why artifacts are to be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeletionCause {
    /// The artifacts have expired, or are evicted because the content store reached a water mark.
    Retention,
    /// A restored backup did not include the artifacts' bytes, so no retention policy can keep
    /// them.
    Restore,
}

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &ArtifactAction,
) -> Result<Subject, RuleError> {
    match action {
        ArtifactAction::Delete { digests } => delete(context, digests, DeletionCause::Retention),
        ArtifactAction::Abandon { digests } => delete(context, digests, DeletionCause::Restore),
        ArtifactAction::RecordLevel { level } => {
            let before = std::mem::replace(&mut context.cluster.content_level, *level);
            if before != *level {
                context
                    .event(Subject::Cluster, EventKind::ClusterContentLevelChanged)
                    .moved(before.name(), level.name());
            }
            Ok(Subject::Cluster)
        }
    }
}

fn delete<T: Tables>(
    context: &mut Context<'_, T>,
    digests: &[Digest],
    cause: DeletionCause,
) -> Result<Subject, RuleError> {
    let mut subject = Subject::Cluster;
    for digest in digests {
        subject = Subject::Artifact(*digest);
        let by_digest = key(digest.hex().as_str());
        let uses: Option<ArtifactUse> = context.tables.get(&by_digest)?;
        if uses.as_ref().is_some_and(|uses| uses.needed > 0) && is_enforced(Check::ArtifactNeeded) {
            return Err(Rejection::Needed { subject, by: Need::Release }.into());
        }

        let kept: Option<Artifact> = context.tables.get(&by_digest)?;
        let mut artifact = kept.ok_or_else(|| Rejection::NotFound(subject.clone()))?;
        if artifact.deleted_at.is_some() {
            continue;
        }

        let heeds_age = cause == DeletionCause::Retention
            && !is_evictable(&artifact, context.cluster.content_level, context.steady);
        if heeds_age && artifact.expires_at > context.steady {
            return Err(Rejection::Needed { subject, by: Need::Retention }.into());
        }

        let entry = ArtifactExpiry { expires_at: artifact.expires_at, digest: *digest };
        context.tables.delete::<ArtifactExpiry>(&entry.key())?;
        let expires_at = kept_until(&*context.tables, &artifact)?;
        if heeds_age && expires_at > context.steady {
            context.tables.put(&ArtifactExpiry { expires_at, digest: *digest })?;
            context.tables.put(&Artifact { expires_at, ..artifact })?;
            continue;
        }

        context
            .event(subject.clone(), EventKind::ArtifactDeleted)
            .data(DataKey::SizeBytes, artifact.size.0);
        artifact.deleted_at = Some(context.at);
        match uses {
            Some(_) => context.tables.put(&artifact)?,
            // None of the artifact's releases is in state any more, so its record is not needed
            // either.
            None => delete_artifact(context.tables, &artifact)?,
        }
    }
    Ok(subject)
}
