//! Decides which refs of a hosted repository a pipeline has still to consider, and whether a push to one is built.

use std::collections::BTreeMap;

use crate::{
    build::{BuildByCommit, Resources, is_fork_ref},
    ids::PipelineName,
    pipeline::{ConsideredRef, Pipeline, SkipReason, Source, considered_key},
    principal::Principal,
    repository::{CommitId, Ref, Repository},
    tables::{ReadTables, TablesError, key},
    trigger::Trigger,
};

/// Failures to read a push after which it is built without its path filter.
const READS_MAX: u32 = 3;

/// A branch that moved since it was last considered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedRef {
    /// Full name of the branch, such as `refs/heads/main`.
    pub git_ref: String,
    /// Commit at which it was last considered. None if it never was.
    pub old: Option<CommitId>,
    /// Present commit, and who moved it there. None if the branch was deleted.
    pub new: Option<(CommitId, Principal)>,
}

/// Decision on a push.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PushDecision {
    /// The push is built, with these resources.
    Build(Resources),
    /// The push is not built, for this reason.
    Skip(SkipReason),
}

/// Returns the branches among `refs` that moved since they were considered, and those that were deleted.
pub fn moved_refs(considered: &[ConsideredRef], refs: &[Ref]) -> Vec<MovedRef> {
    let considered: BTreeMap<&String, &CommitId> = considered.iter().map(|seen| (&seen.git_ref, &seen.commit)).collect();
    let is_branch = |kept: &&Ref| kept.name.starts_with("refs/heads/");
    let branches: BTreeMap<&String, &Ref> = refs.iter().filter(is_branch).map(|kept| (&kept.name, kept)).collect();
    let changed = branches.values().filter(|kept| considered.get(&kept.name) != Some(&&kept.commit));
    let changed = changed.map(|kept| {
        let old = considered.get(&kept.name).map(|commit| (*commit).clone());
        MovedRef { git_ref: kept.name.clone(), old, new: Some((kept.commit.clone(), kept.moved_by.clone())) }
    });
    let gone = considered.iter().filter(|(name, _)| !branches.contains_key(*name));
    let gone = gone.map(|(name, old)| MovedRef { git_ref: (*name).clone(), old: Some((*old).clone()), new: None });
    changed.chain(gone).collect()
}

/// Returns the full name of the branch whose pushes and builds go before the others of `pipeline`: the default one of its repository, if that is known.
///
/// # Errors
/// When state cannot be read.
pub fn default_ref(tables: &impl ReadTables, pipeline: &Pipeline) -> Result<Option<String>, TablesError> {
    let Source::Hosted(name) = &pipeline.source else {
        return Ok(tables.get::<Trigger>(&key(pipeline.name.as_str()))?.and_then(|trigger| trigger.default_ref));
    };
    let repository: Option<Repository> = tables.get(&key(name.as_str()))?;
    Ok(repository.map(|repository| format!("refs/heads/{}", repository.default_branch)))
}

/// Whether `commit` has an earlier build than the commit that stands for `git_ref`. Releases are ordered by their builds, so its release
/// would not replace that of the ref. That is right after a reset; a fast-forward has to build it again. A fork's ref has no release.
///
/// # Errors
/// When state cannot be read.
pub fn has_earlier_build(
    tables: &impl ReadTables,
    pipeline: &PipelineName,
    git_ref: &str,
    commit: &CommitId,
) -> Result<bool, TablesError> {
    let build_of = |commit: &CommitId| tables.get::<BuildByCommit>(&key(pipeline.as_str()).then(commit.as_str()));
    let considered: Option<ConsideredRef> = tables.get(&considered_key(pipeline, git_ref))?;
    let before = considered.as_ref().and_then(ConsideredRef::built_commit);
    let Some(before) = before.filter(|_| !is_fork_ref(git_ref)) else { return Ok(false) };
    Ok(build_of(commit)?.zip(build_of(before)?).is_some_and(|(pushed, before)| pushed.build < before.build))
}

/// The pipeline file at a pushed commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushedFile<'a> {
    TooLarge,
    Text(&'a str),
}

/// Decides on a push that is not to be read: a fork's objects reach no server, and no branch waits for them. None: it is read.
pub fn decide_unread_push(git_ref: &str) -> Option<PushDecision> {
    is_fork_ref(git_ref).then(|| PushDecision::Build(Resources::default()))
}

/// Decides on a push that could not be read `failures` times in a row. None: it is read again.
pub fn decide_unreadable_push(failures: u32) -> Option<PushDecision> {
    (failures >= READS_MAX).then(|| PushDecision::Build(Resources::default()))
}

/// Decides whether a commit that [`has_earlier_build`] is built again, given `failures` to read its push in a row. None: it is read again.
///
/// Where git cannot tell, the push counts as a fast-forward: to deploy what a branch points to does less harm than to lose a push silently.
pub fn decide_build_again(is_fast_forward: Option<bool>, failures: u32) -> Option<bool> {
    is_fast_forward.or((failures >= READS_MAX).then_some(true))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{
        apply::testing::{FILE, World, commit, name},
        command::PipelineAction,
        event::Subject,
        pipeline::ConsideredRefByCommit,
        principal::Role,
        tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables as _, key},
        units::Timestamp,
    };

    fn seen(git_ref: &str, number: u8) -> ConsideredRef {
        ConsideredRef {
            pipeline: name("shop"),
            git_ref: git_ref.into(),
            commit: commit(number),
            skipped: None,
            before_skips: None,
        }
    }

    fn ada() -> Principal {
        Principal::new(Role::Developer, "ada")
    }

    fn branch(git_ref: &str, number: u8) -> Ref {
        let (moved_at, moved_by) = (Timestamp(0), ada());
        Ref { repository: name("shop"), name: git_ref.into(), commit: commit(number), moved_at, moved_by }
    }

    #[test]
    fn push_that_cannot_be_read_is_built_after_three_failures() {
        assert_eq!([1, 2, 3].map(decide_unreadable_push), [None, None, Some(PushDecision::Build(Resources::default()))]);
    }

    #[test]
    fn push_of_unknown_ancestry_is_built_again_after_three_failures() {
        assert_eq!([1, 2, 3].map(|failures| decide_build_again(None, failures)), [None, None, Some(true)]);
        assert_eq!([true, false].map(|known| decide_build_again(Some(known), 3)), [Some(true), Some(false)]);
    }

    #[test]
    fn commit_has_an_earlier_build_only_if_it_was_built_before_the_one_that_stands_for_the_ref() {
        let (mut world, _) = World::with_fleet(0, FILE);
        let main = "refs/heads/main";
        let earlier = |world: &World, git_ref: &str| {
            [1, 2, 3, 4].map(|number| has_earlier_build(&world.tables, &name("shop"), git_ref, &commit(number)).unwrap())
        };
        let file = crate::pipeline_file::PipelineFile::parse(FILE).unwrap();
        for number in [1, 2, 3] {
            world.release(number, &file);
        }
        world.request(2);
        assert_eq!(earlier(&world, main), [true, false, false, false]);
        assert_eq!(earlier(&world, "refs/heads/new"), [false; 4]);
        world.tables.put(&seen("refs/pull/7/head", 2)).unwrap();
        assert_eq!(earlier(&world, "refs/pull/7/head"), [false; 4]);
        let pipelines = [(name("shop"), SkipReason::NoMatchingPath)].into();
        world.ok(PipelineAction::SkipPush { git_ref: main.into(), commit: Some(commit(5)), pipelines });
        assert_eq!(earlier(&world, main), [true, false, false, false], "a push that changed no path does not count");
    }

    #[test]
    fn only_push_of_a_fork_is_built_without_being_read() {
        let decisions = ["refs/pull/7/head", "refs/heads/main", "refs/tags/v1"].map(decide_unread_push);
        assert_eq!(decisions, [Some(PushDecision::Build(Resources::default())), None, None]);
    }

    #[test]
    fn branch_that_moved_or_is_gone_is_considered_and_others_are_not() {
        let seen = [seen("refs/heads/same", 1), seen("refs/heads/moved", 2), seen("refs/heads/gone", 3)];
        let refs =
            [branch("refs/heads/moved", 4), branch("refs/heads/new", 5), branch("refs/heads/same", 1), branch("refs/tags/v1", 6)];
        let names: Vec<_> = moved_refs(&seen, &refs).into_iter().map(|moved| (moved.git_ref, moved.old, moved.new)).collect();
        assert_eq!(
            names,
            [
                ("refs/heads/moved".to_owned(), Some(commit(2)), Some((commit(4), ada()))),
                ("refs/heads/new".to_owned(), None, Some((commit(5), ada()))),
                ("refs/heads/gone".to_owned(), Some(commit(3)), None),
            ]
        );
    }

    #[test]
    fn each_of_many_branches_is_considered_once() {
        let (mut world, _) = World::with_fleet(0, FILE);
        let refs: Vec<Ref> = (0..3000).map(|number| branch(&format!("refs/heads/b{number}"), 1)).collect();
        for git_ref in &refs {
            let (git_ref, commit) = (git_ref.name.clone(), Some(git_ref.commit.clone()));
            let pipelines = BTreeMap::from([(name("shop"), SkipReason::NoPipelineFile)]);
            world.ok(PipelineAction::SkipPush { git_ref, commit, pipelines });
        }
        let of_shop = Scan::prefix(key("shop"));
        assert_eq!(moved_refs(&world.tables.scan(&of_shop, SCAN_RECORDS_MAX).unwrap(), &refs), []);
        world.ok(PipelineAction::Remove { name: name("shop") });
        assert!(world.tables.scan::<ConsideredRef>(&of_shop, 1).unwrap().is_empty(), "nothing stays of a pipeline that is gone");
        assert!(world.tables.scan::<ConsideredRefByCommit>(&of_shop, 1).unwrap().is_empty(), "nor of its index");
    }

    #[test]
    fn pipelines_skip_a_push_together_and_one_that_was_removed_meanwhile_is_left_out() {
        let (mut world, _) = World::with_fleet(0, FILE);
        let pipelines = ["gone", "shop"].map(|pipeline| (name(pipeline), SkipReason::NoMatchingPath)).into();
        let git_ref = "refs/heads/main".to_owned();
        let skipped = world.ok(PipelineAction::SkipPush { git_ref, commit: Some(commit(1)), pipelines });
        let subjects: Vec<_> = skipped.events.iter().map(|event| event.subject.clone()).collect();
        assert_eq!(subjects, [Subject::Pipeline(name("shop"))]);
        let considered: Vec<ConsideredRef> = world.tables.scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap();
        assert_eq!(considered, [ConsideredRef { skipped: Some(SkipReason::NoMatchingPath), ..seen("refs/heads/main", 1) }]);
    }
}
