//! Decides which refs of a remote repository a pipeline has not yet considered.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    build::{PipelineLoad, is_fork_ref},
    pipeline::ConsideredRef,
    repository::CommitId,
    trigger::{Trigger, TriggerAction},
};
use swell_values::principal::Principal;

use crate::source::{push::MovedRef, repository::apply::is_harmless_ref, tags::tag_name};

/// The refs under which forges keep the heads of pull requests, with `*` for the number. Bitbucket
/// Cloud has none.
pub const PULL_REQUEST_REFS: [&str; 3] =
    ["refs/pull/*/head", "refs/merge-requests/*/head", "refs/pull-requests/*/from"];

/// Maximum number of branches that are followed, in addition to the default branch.
const BRANCHES_MAX: usize = 10_000;
/// In a repository with more tags than this, no tag is followed.
const TAGS_MAX: usize = 20_000;
/// Number of newest pull requests that are followed without a webhook delivery. Refs alone do not
/// show which pull requests are open.
const NEWEST_PULL_REQUESTS: usize = 200;
/// Pull requests from forks wait while a pipeline has at least this many open builds, so that
/// outsiders cannot fill its queue.
const OPEN_BUILDS_FOR_FORKS: u32 = 20;

/// The result of comparing a repository's list of refs with state.
#[derive(Debug, Clone, PartialEq)]
pub struct Comparison {
    /// An action that records the listing, to be applied first. None if state is already up to
    /// date.
    pub record: Option<TriggerAction>,
    /// The refs that moved, in this order: the default branch, deleted refs, other branches, pull
    /// requests.
    pub moved: Vec<MovedRef>,
    /// The tags that moved.
    pub tags: Vec<MovedRef>,
    /// Whether the pipeline sees the repository for the first time, so that all `tags` are old.
    pub is_first: bool,
    /// Number of branches that are not followed, since there are too many.
    pub ignored: usize,
}

/// Compares a repository's current `refs` with those that were `considered`. `head` is the branch
/// that the repository's `HEAD` points to.
pub fn compare(
    trigger: &Trigger,
    considered: &[ConsideredRef],
    head: Option<&str>,
    refs: &[(String, CommitId)],
) -> Comparison {
    let is_branch = |name: &str| name.starts_with("refs/heads/") && is_harmless_ref(name);
    let head = head.filter(|head| is_branch(head));
    let refs = refs.iter().map(|(name, commit)| (name.as_str(), commit));
    let considered: BTreeMap<&str, &CommitId> =
        considered.iter().map(|seen| (seen.git_ref.as_str(), &seen.commit)).collect();
    let mut branches: Vec<_> =
        refs.clone().filter(|(name, _)| is_branch(name) && Some(*name) != head).collect();
    // Put known branches first. If a new branch pushed one of them over the limit, it would count
    // as deleted.
    branches.sort_by_cached_key(|(name, _)| !considered.contains_key(name));
    let ignored = branches.len().saturating_sub(BRANCHES_MAX);
    let mut followed: BTreeMap<&str, &CommitId> = branches.into_iter().take(BRANCHES_MAX).collect();
    followed.extend(refs.clone().find(|(name, _)| Some(*name) == head));

    let is_tag = |name: &str| tag_name(name).is_some() && is_harmless_ref(name);
    let tags: Vec<_> = refs.clone().filter(|(name, _)| is_tag(name)).collect();
    let pull_requests: BTreeMap<u64, _> =
        refs.filter_map(|found| Some((pull_request_number(found.0)?, found))).collect();
    let highest = pull_requests.keys().next_back().copied().unwrap_or(0);
    let pull_requests_after =
        trigger.settings.forks.then(|| trigger.pull_requests_after.unwrap_or(highest));
    if let Some(after) = pull_requests_after {
        // A pull request from a branch of the repository itself is built as that branch.
        let of_branches: BTreeSet<&CommitId> = followed.values().copied().collect();
        let newest =
            pull_requests.keys().rev().take(NEWEST_PULL_REQUESTS).filter(|number| **number > after);
        let heads = newest
            .chain(&trigger.open_pull_requests)
            .filter_map(|number| pull_requests.get(number).copied());
        followed.extend(heads.filter(|(_, commit)| !of_branches.contains(commit)));
    }

    if tags.len() <= TAGS_MAX {
        followed.extend(tags);
    }

    let names: BTreeSet<&str> = followed.keys().chain(considered.keys()).copied().collect();
    let moved =
        names.into_iter().filter(|name| followed.get(name) != considered.get(name)).map(|name| {
            MovedRef {
                git_ref: name.to_owned(),
                old: considered.get(name).copied().cloned(),
                new: followed
                    .get(name)
                    .map(|commit| ((*commit).clone(), Principal::system("trigger"))),
            }
        });
    let (tags, mut moved): (Vec<_>, Vec<_>) = moved.partition(|moved| is_tag(&moved.git_ref));
    moved.sort_by_key(|moved| {
        (Some(moved.git_ref.as_str()) != head, moved.new.is_some(), is_fork_ref(&moved.git_ref))
    });

    let is_recorded = trigger.default_ref.as_deref() == head
        && trigger.pull_requests_after == pull_requests_after
        && trigger.poll_failure.is_none();
    let pipeline = trigger.pipeline.clone();
    let default_ref = head.map(str::to_owned);
    Comparison {
        record: (!is_recorded).then_some(TriggerAction::RecordListing {
            pipeline,
            default_ref,
            pull_requests_after,
        }),
        moved,
        tags,
        is_first: considered.is_empty(),
        ignored,
    }
}

/// Whether a moved ref belongs to a fork and must wait until some of the pipeline's open builds
/// have ended.
pub fn waits(moved: &MovedRef, load: Option<&PipelineLoad>) -> bool {
    moved.new.is_some()
        && is_fork_ref(&moved.git_ref)
        && load.is_some_and(|load| load.open >= OPEN_BUILDS_FOR_FORKS)
}

fn pull_request_number(git_ref: &str) -> Option<u64> {
    let mut patterns = PULL_REQUEST_REFS.iter().filter_map(|pattern| pattern.split_once('*'));
    let number =
        patterns.find_map(|(start, end)| git_ref.strip_prefix(start)?.strip_suffix(end))?;
    if is_harmless_ref(git_ref) { number.parse().ok() } else { None }
}
