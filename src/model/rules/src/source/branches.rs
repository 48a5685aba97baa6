//! Decides whether a build still belongs to its ref, which may move while the build runs.
//!
//! A build is bound to one ref and one commit, and its release is deployed for no other ref. Two
//! refs at the same commit get a build each, and share artifacts only through `build::cache`.

use swell_records::{
    build::{Build, Cause},
    pipeline::{ConsideredRef, considered_key},
    repository::CommitId,
    tables::{ReadTables, TablesError},
};

/// The position of a build's ref when the build ends.
pub(crate) enum RefState {
    /// The build's release is deployed for the ref, even if newer pushes are being built.
    Current,
    /// The ref points to this other commit. The build's release must not replace that commit's
    /// release.
    Elsewhere(CommitId),
    /// The ref was deleted, or the pipeline's source changed.
    Deleted,
}

impl RefState {
    pub fn of(tables: &impl ReadTables, build: &Build) -> Result<Self, TablesError> {
        Ok(match (head_of(tables, build)?, &build.cause) {
            (None, Cause::Push) => Self::Deleted,
            (Some(head), Cause::Push) if build.id < head.deploys_from => {
                Self::Elsewhere(head.commit)
            }
            // A manual build may combine any commit with any ref.
            (Some(head), Cause::Manual) if !head.is_at(&build.commit) => {
                Self::Elsewhere(head.commit)
            }
            _ => Self::Current,
        })
    }
}

/// Whether the ref of `build` points to the build's commit, according to the servers' own record of
/// the ref.
pub(crate) fn is_ref_at_commit(
    tables: &impl ReadTables,
    build: &Build,
) -> Result<bool, TablesError> {
    Ok(head_of(tables, build)?.is_some_and(|head| head.is_at(&build.commit)))
}

fn head_of(tables: &impl ReadTables, build: &Build) -> Result<Option<ConsideredRef>, TablesError> {
    tables.get(&considered_key(&build.pipeline, &build.git_ref))
}
