//! Decides for which branches the release of a build stands, since refs move while it is built. Changes no record.

use std::collections::BTreeSet;

use crate::{
    build::{Build, BuildByCommit, Cause, known::is_for_fast_forward},
    pipeline::{ConsideredRef, ConsideredRefByCommit, considered_key},
    repository::CommitId,
    tables::{ReadTables, Scan, TablesError, key},
};

/// Where the ref of a build is when that ends.
pub(crate) enum RefState {
    /// At the build's commit, or nothing follows the ref.
    Unchanged,
    /// At this newer commit. The build's release is still deployed for the ref.
    Ahead(CommitId),
    /// At this commit, whose release must not be replaced: the build's commit was taken back, or is an older one that was built by hand.
    Elsewhere(CommitId),
    /// Deleted, or left behind by a change of the pipeline's source.
    Deleted,
}

impl RefState {
    pub fn of(tables: &impl ReadTables, build: &Build) -> Result<Self, TablesError> {
        let considered: Option<ConsideredRef> = tables.get(&considered_key(&build.pipeline, &build.git_ref))?;
        Ok(match considered {
            // A push makes its ref a considered one. Other builds may be of refs that nothing follows.
            None if build.cause == Cause::Push => Self::Deleted,
            None => Self::Unchanged,
            Some(head) if head.commit == build.commit => Self::Unchanged,
            Some(head) if build.cause == Cause::Manual && head.built_commit() != Some(&build.commit) => {
                Self::Elsewhere(head.commit)
            }
            Some(head) if is_taken_back(tables, build, &head)? => Self::Elsewhere(head.commit),
            Some(head) => Self::Ahead(head.commit),
        })
    }

    pub fn moved_to(&self) -> Option<&CommitId> {
        match self {
            Self::Ahead(head) | Self::Elsewhere(head) => Some(head),
            Self::Unchanged | Self::Deleted => None,
        }
    }
}

/// The branches for which the release of `build` stands, in ascending order: its own, and those that have moved to its commit.
pub(crate) fn branches_served(tables: &impl ReadTables, build: &Build, own_ref: &RefState) -> Result<Vec<String>, TablesError> {
    let mut refs = BTreeSet::new();
    if matches!(own_ref, RefState::Unchanged | RefState::Ahead(_)) {
        refs.insert(build.git_ref.clone());
    }
    if !build.reuse.is_bound_to_ref && !is_for_fast_forward(build) {
        refs.extend(other_refs_at_commit(tables, build)?);
    }
    Ok(refs.iter().filter_map(|git_ref| git_ref.strip_prefix("refs/heads/")).map(str::to_owned).collect())
}

/// The refs beside its own that are at the commit of `build`. Pushes that changed no path of the pipeline move no ref away.
pub(crate) fn other_refs_at_commit(tables: &impl ReadTables, build: &Build) -> Result<BTreeSet<String>, TablesError> {
    let of_commit = Scan::prefix(key(build.pipeline.as_str()).then(build.commit.as_str()));
    let mut refs = BTreeSet::new();
    tables.for_each(of_commit, |here: ConsideredRefByCommit| refs.extend([here.git_ref]))?;
    refs.remove(&build.git_ref);
    Ok(refs)
}

/// Whether the ref of `build` is at its commit. Reads two records.
pub(crate) fn is_ref_at_commit(tables: &impl ReadTables, build: &Build) -> Result<bool, TablesError> {
    let indexed = key(build.pipeline.as_str()).then(build.commit.as_str()).then(build.git_ref.as_str());
    // The index does not have a ref under the commit of a push that changed no path, which can still be built by hand.
    let head: Option<ConsideredRef> = tables.get(&considered_key(&build.pipeline, &build.git_ref))?;
    Ok(head.is_some_and(|head| head.commit == build.commit) || tables.get::<ConsideredRefByCommit>(&indexed)?.is_some())
}

/// Whether the branch of a pushed `build` has lost its pipeline file or moved to a commit with an earlier build, so that no later build
/// will replace its release.
fn is_taken_back(tables: &impl ReadTables, build: &Build, head: &ConsideredRef) -> Result<bool, TablesError> {
    if build.cause != Cause::Push {
        return Ok(false);
    }
    let Some(head) = head.built_commit() else { return Ok(true) };
    let known: Option<BuildByCommit> = tables.get(&key(build.pipeline.as_str()).then(head.as_str()))?;
    Ok(known.is_some_and(|known| known.build < build.id))
}
