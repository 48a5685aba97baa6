//! Decides which refs of a hosted repository a pipeline has not yet considered, and whether a push
//! to such a ref is built.

use std::collections::BTreeMap;

use swell_records::{
    build::{Resources, is_fork_ref},
    pipeline::{ConsideredRef, SkipReason},
    repository::{CommitId, Ref},
};
use swell_values::principal::Principal;

/// Number of failed attempts to read a push, after which the push is built without applying its
/// path filter.
const READS_MAX: u32 = 3;

/// A branch or tag that moved since it was last considered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedRef {
    /// Full name of the branch, such as `refs/heads/main`.
    pub git_ref: String,
    /// Commit at which the branch was last considered. None if it never was.
    pub old: Option<CommitId>,
    /// The branch's current commit, and who pushed it. None if the branch was deleted.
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

/// Returns the branches and tags among `refs` that moved since they were considered, and those that
/// were deleted. An annotated tag always seems to have moved, because its ref names no commit.
pub fn moved_refs(considered: &[ConsideredRef], refs: &[Ref]) -> Vec<MovedRef> {
    let considered: BTreeMap<&String, &CommitId> =
        considered.iter().map(|seen| (&seen.git_ref, &seen.commit)).collect();
    let present: BTreeMap<&String, &Ref> = refs.iter().map(|kept| (&kept.name, kept)).collect();
    let changed = present.values().filter(|kept| considered.get(&kept.name) != Some(&&kept.commit));
    let changed = changed.map(|kept| {
        let old = considered.get(&kept.name).map(|commit| (*commit).clone());
        MovedRef {
            git_ref: kept.name.clone(),
            old,
            new: Some((kept.commit.clone(), kept.moved_by.clone())),
        }
    });

    let gone = considered.iter().filter(|(name, _)| !present.contains_key(*name));
    let gone = gone.map(|(name, old)| MovedRef {
        git_ref: (*name).clone(),
        old: Some((*old).clone()),
        new: None,
    });
    changed.chain(gone).collect()
}

/// The pipeline file at a pushed commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushedFile<'a> {
    TooLarge,
    Text(&'a str),
}

/// Decides on a push that must not be read, which is a push to a fork's ref. Servers never fetch a
/// fork's objects, and no branch should have to wait for them. None means that the push must be
/// read first.
pub fn decide_unread_push(git_ref: &str) -> Option<PushDecision> {
    is_fork_ref(git_ref).then(|| PushDecision::Build(Resources::default()))
}

/// Decides on a push that could not be read `failures` times in a row. None means that reading is
/// retried.
pub fn decide_unreadable_push(failures: u32) -> Option<PushDecision> {
    (failures >= READS_MAX).then(|| PushDecision::Build(Resources::default()))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{
        pipeline::PipelineAction,
        tables::{ReadTables, SCAN_RECORDS_MAX, Scan, key},
    };
    use swell_values::{
        ids::BuildId, principal::Role, subject::Subject, testing::name, units::Timestamp,
    };

    use super::*;
    use crate::testing::{FILE, World, commit};

    fn seen(git_ref: &str, number: u8) -> ConsideredRef {
        ConsideredRef {
            pipeline: name("shop"),
            git_ref: git_ref.into(),
            commit: commit(number),
            skipped: None,
            before_skips: None,
            deploys_from: BuildId(1),
        }
    }

    fn ada() -> Principal {
        Principal::new(Role::Developer, "ada")
    }

    fn branch(git_ref: &str, number: u8) -> Ref {
        let moved_at = Timestamp(0);
        let moved_by = ada();
        Ref {
            repository: name("shop"),
            name: git_ref.into(),
            commit: commit(number),
            moved_at,
            moved_by,
        }
    }

    #[test]
    fn push_that_cannot_be_read_is_built_after_three_failures() {
        assert_eq!(
            [1, 2, 3].map(decide_unreadable_push),
            [None, None, Some(PushDecision::Build(Resources::default()))]
        );
    }

    #[test]
    fn only_push_of_a_fork_is_built_without_being_read() {
        let decisions =
            ["refs/pull/7/head", "refs/heads/main", "refs/tags/v1"].map(decide_unread_push);
        assert_eq!(decisions, [Some(PushDecision::Build(Resources::default())), None, None]);
    }

    #[test]
    fn branch_that_moved_or_is_gone_is_considered_and_others_are_not() {
        let seen =
            [seen("refs/heads/same", 1), seen("refs/heads/moved", 2), seen("refs/heads/gone", 3)];
        let refs = [
            branch("refs/heads/moved", 4),
            branch("refs/heads/new", 5),
            branch("refs/heads/same", 1),
            branch("refs/tags/v1", 6),
        ];

        let names: Vec<_> = moved_refs(&seen, &refs)
            .into_iter()
            .map(|moved| (moved.git_ref, moved.old, moved.new))
            .collect();
        assert_eq!(
            names,
            [
                ("refs/heads/moved".to_owned(), Some(commit(2)), Some((commit(4), ada()))),
                ("refs/heads/new".to_owned(), None, Some((commit(5), ada()))),
                ("refs/tags/v1".to_owned(), None, Some((commit(6), ada()))),
                ("refs/heads/gone".to_owned(), Some(commit(3)), None),
            ]
        );
    }

    #[test]
    fn each_of_many_branches_is_considered_once() {
        let (mut world, _) = World::with_fleet(0, FILE);
        let refs: Vec<Ref> =
            (0..3000).map(|number| branch(&format!("refs/heads/b{number}"), 1)).collect();
        for git_ref in &refs {
            let commit = Some(git_ref.commit.clone());
            let git_ref = git_ref.name.clone();
            let pipelines = BTreeMap::from([(name("shop"), SkipReason::NoPipelineFile)]);
            world.ok(PipelineAction::SkipPush { git_ref, commit, pipelines });
        }

        let of_shop = Scan::prefix(key("shop"));
        assert_eq!(moved_refs(&world.tables.scan(&of_shop, SCAN_RECORDS_MAX).unwrap(), &refs), []);
        world.ok(PipelineAction::Remove { name: name("shop") });
        assert!(
            world.tables.scan::<ConsideredRef>(&of_shop, 1).unwrap().is_empty(),
            "nothing stays of a pipeline that is gone"
        );
    }

    #[test]
    fn pipelines_skip_a_push_together_and_one_that_was_removed_meanwhile_is_left_out() {
        let (mut world, _) = World::with_fleet(0, FILE);
        let pipelines =
            ["gone", "shop"].map(|pipeline| (name(pipeline), SkipReason::NoMatchingPath)).into();
        let git_ref = "refs/heads/main".to_owned();
        let skipped =
            world.ok(PipelineAction::SkipPush { git_ref, commit: Some(commit(1)), pipelines });
        let subjects: Vec<_> = skipped.events.iter().map(|event| event.subject.clone()).collect();
        assert_eq!(subjects, [Subject::Pipeline(name("shop"))]);

        let considered: Vec<ConsideredRef> =
            world.tables.scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap();
        assert_eq!(
            considered,
            [ConsideredRef {
                skipped: Some(SkipReason::NoMatchingPath),
                ..seen("refs/heads/main", 1)
            }]
        );
    }
}
