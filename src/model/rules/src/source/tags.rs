//! Decides which pushed tags are built. Unlike a branch, a tag is built only if its pipeline file
//! asks for that, and tags that arrive in bulk are history, which must not be deployed again.

use std::collections::BTreeMap;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::Resources,
    pipeline::{Pipeline, PipelineAction, SKIPPED_AT_ONCE_MAX, SkipReason},
    repository::Ref,
};
use swell_values::ids::PipelineName;

use crate::source::push::MovedRef;

/// If more tags than this have moved at once, none of them is read or built.
pub const TAGS_READ_MAX: usize = 30;
/// If more tags than this would be built at once, none is. GitHub has the same limit.
pub const TAGS_BUILT_MAX: usize = 3;

/// What happens to the tags that have moved.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct TagPlan {
    /// To be proposed first, in this order. Wherever a leader stops, the tags that are left get the
    /// same decision from the next one.
    pub skips: Vec<PipelineAction>,
    /// The tags to build, with the highest version last, so that it is deployed last.
    pub builds: Vec<(MovedRef, Resources)>,
}

/// The short name of `git_ref`, if it is a tag.
pub fn tag_name(git_ref: &str) -> Option<&str> {
    git_ref.strip_prefix("refs/tags/")
}

/// Whether `found` is a tag that was pushed before `pipeline` existed. The pipeline ignores it.
pub fn predates(found: &Ref, pipeline: &Pipeline) -> bool {
    tag_name(&found.name).is_some() && found.moved_at < pipeline.created_at
}

/// Whether the `moved` tags are too many to be news, as when a repository is imported.
pub fn is_bulk(moved: &[MovedRef]) -> bool {
    moved.iter().filter(|tag| tag.new.is_some()).count() > TAGS_READ_MAX
}

/// The resources for the build of a tag, if the pipeline file `text` of its commit asks for one.
pub fn wanted_build(git_ref: &str, text: &str) -> Option<Resources> {
    let file = PipelineFile::parse(text).ok()?;
    file.builds_tag(tag_name(git_ref)?).then(|| Resources::asked_by(&file.build))
}

/// Plans for tags that are not read, because they are old or came in bulk.
pub fn plan_for_old(pipeline: &PipelineName, moved: Vec<MovedRef>) -> TagPlan {
    let (deleted, old) = moved.into_iter().partition(|tag| tag.new.is_none());
    let mut skips = skip(pipeline, deleted, SkipReason::RefDeleted);
    skips.extend(skip(pipeline, old, SkipReason::OldTag));
    TagPlan { skips, builds: Vec::new() }
}

/// Plans for tags, each with the result of [`wanted_build`].
pub fn plan(pipeline: &PipelineName, read: Vec<(MovedRef, Option<Resources>)>) -> TagPlan {
    let mut unread = Vec::new();
    let mut unlisted = Vec::new();
    let mut builds = Vec::new();
    for (tag, wanted) in read {
        match wanted {
            _ if tag.new.is_none() => unread.push(tag),
            Some(resources) => builds.push((tag, resources)),
            None => unlisted.push(tag),
        }
    }
    if builds.len() > TAGS_BUILT_MAX {
        unread.extend(builds.drain(..).map(|(tag, _)| tag));
    }

    builds.sort_by_cached_key(|(tag, _)| version_order(&tag.git_ref));
    let mut skips = plan_for_old(pipeline, unread).skips;
    skips.extend(skip(pipeline, unlisted, SkipReason::NoMatchingTag));
    TagPlan { skips, builds }
}

/// The commands that skip `tags`. Only the first has fewer than the most, so that what is left of a
/// bulk is still a bulk.
fn skip(pipeline: &PipelineName, tags: Vec<MovedRef>, reason: SkipReason) -> Vec<PipelineAction> {
    let command = |some: &[MovedRef]| {
        let mut tags = BTreeMap::new();
        for tag in some {
            tags.insert(tag.git_ref.clone(), tag.new.as_ref().map(|(commit, _)| commit.clone()));
        }
        PipelineAction::SkipTags { pipeline: pipeline.clone(), tags, reason }
    };
    tags.rchunks(SKIPPED_AT_ONCE_MAX).rev().map(command).collect()
}

/// A key that sorts `v1.9` before `v1.10-rc2`, and that before `v1.10`.
fn version_order(name: &str) -> (Vec<u64>, bool, Vec<u64>) {
    let numbers = |text: &str| -> Vec<u64> {
        text.split(|c: char| !c.is_ascii_digit()).filter_map(|part| part.parse().ok()).collect()
    };
    let from_number = name.trim_start_matches(|c: char| !c.is_ascii_digit());
    let (version, suffix) = from_number.split_once('-').unwrap_or((from_number, ""));
    (numbers(version), suffix.is_empty(), numbers(suffix))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{
        pipeline::ConsideredRef,
        tables::{ReadTables, SCAN_RECORDS_MAX, Scan},
    };
    use swell_values::{principal::Principal, testing::name};

    use super::*;
    use crate::testing::{FILE, World, commit};

    fn pushed(tag: &str) -> MovedRef {
        let new = Some((commit(1), Principal::system("trigger")));
        MovedRef { git_ref: format!("refs/tags/{tag}"), old: None, new }
    }

    fn built(tags: &[&str]) -> Vec<String> {
        let read = tags.iter().map(|tag| {
            let tag = pushed(tag);
            let wanted = wanted_build(&tag.git_ref, "tags = ['v*']");
            (tag, wanted)
        });
        let builds = plan(&name("shop"), read.collect()).builds;
        builds.iter().map(|(tag, _)| tag_name(&tag.git_ref).unwrap().to_owned()).collect()
    }

    #[test]
    fn listed_tags_are_built_with_the_highest_version_last() {
        assert_eq!(
            built(&["v1.10", "x", "y", "v1.10-rc2", "v1.9"]),
            ["v1.9", "v1.10-rc2", "v1.10"]
        );
        assert_eq!(wanted_build("refs/tags/v1", "tags = ['v*']\nmemoy = 1"), None);
    }

    #[test]
    fn four_listed_tags_at_once_are_history() {
        assert_eq!(built(&["v1", "v2", "v3", "v4"]), [""; 0]);
    }

    #[test]
    fn import_builds_nothing_wherever_its_leader_stops() {
        let (mut world, _) = World::with_fleet(0, FILE);
        let tags: Vec<_> = (0..502).map(|number| pushed(&format!("v{number}"))).collect();
        let TagPlan { skips, builds } = plan_for_old(&name("shop"), tags);
        assert_eq!(builds, []);

        let mut left = 502;
        for action in skips {
            assert!(left > TAGS_READ_MAX);
            assert_eq!(world.ok(action).events.len(), 1);
            let seen: Vec<ConsideredRef> =
                world.tables.scan(&Scan::all(), SCAN_RECORDS_MAX).unwrap();
            left = 502 - seen.iter().filter(|seen| tag_name(&seen.git_ref).is_some()).count();
        }
        assert_eq!(left, 0);
    }
}
