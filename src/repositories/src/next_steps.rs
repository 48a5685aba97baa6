//! The message that tells a pusher what will be built, and where to follow it.
//!
//! The leader requests builds only after git has answered, so no build has an id yet. A link names
//! the pipeline, the commit and the branch instead, and the dashboard finds their build.

use std::collections::BTreeSet;

use crate::side_band::PushedRef;
use swell_records::{
    pipeline::{Pipeline, Source},
    repository::{CommitId, RefUpdate},
    tables::{ReadTables, Scan, TablesError},
};
use swell_rules::{
    authorization::access::{Permission, Resource, Rights},
    source::tags::{TAGS_READ_MAX, tag_name},
};
use swell_values::{
    ids::{PipelineName, RepositoryName},
    principal::Principal,
};

/// Maximum number of builds, and of tags, that the message names.
const NAMED_MAX: usize = 5;

/// The message if the cluster's state could not be read.
pub(crate) const UNREADABLE: &str = "failed to read which pipelines build this push; see what it led to with `swell status --watch`";

/// The pipelines that build a repository.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Builders {
    /// Those that the pusher may see, each with the path of its pipeline file.
    pub visible: Vec<(PipelineName, String)>,
    /// Whether there are others.
    pub has_hidden: bool,
}

impl Builders {
    /// Reads the pipelines of `repository`, as `pusher` sees them.
    pub(crate) fn read(
        tables: &impl ReadTables,
        repository: &RepositoryName,
        pusher: &Principal,
    ) -> Result<Self, TablesError> {
        let mut all = Vec::new();
        tables.for_each(Scan::all(), |pipeline: Pipeline| {
            if matches!(&pipeline.source, Source::Hosted(name) if name == repository) {
                all.push((pipeline.name, pipeline.file));
            }
        })?;

        let rights = Rights::load(tables, pusher)?;
        let mut builders = Self::default();
        for (name, file) in all {
            if rights.allows(tables, Permission::Read, &Resource::Pipeline(name.clone()))? {
                builders.visible.push((name, file));
            } else {
                builders.has_hidden = true;
            }
        }
        Ok(builders)
    }
}

/// A push, and the pipelines that consider it.
pub(crate) struct NextSteps<'a> {
    pub repository: &'a RepositoryName,
    pub updates: &'a [RefUpdate],
    pub builders: &'a Builders,
    /// The server's address as the pusher knows it, such as `https://swell.example`.
    pub origin: Option<&'a str>,
}

/// One pushed branch, for one pipeline.
struct Candidate<'a> {
    pipeline: &'a PipelineName,
    file: &'a str,
    branch: &'a str,
    commit: &'a CommitId,
}

impl Candidate<'_> {
    /// Git's name for the pipeline file in the pushed commit.
    fn object(&self) -> String {
        format!("{}:{}", self.commit, self.file)
    }
}

impl NextSteps<'_> {
    /// Git's names for the pipeline files that the message depends on.
    pub fn files(&self) -> Vec<String> {
        self.candidates().take(NAMED_MAX).map(|candidate| candidate.object()).collect()
    }

    /// The message, given which of [`Self::files`] are `missing`. It is empty if the push only
    /// deletes refs.
    pub fn message(&self, missing: &BTreeSet<String>) -> String {
        if self.updates.iter().all(|update| update.new.is_none()) {
            return String::new();
        }
        if self.builders.visible.is_empty() && self.builders.has_hidden {
            return "none of your pipelines builds this repository".to_owned();
        }
        if self.builders.visible.is_empty() {
            let command = format!("swell pipeline create NAME --repo {}", self.repository);
            return format!("no pipeline builds this repository yet; create one with `{command}`");
        }
        [self.branch_lines(missing), self.tag_lines()].concat().join("\n")
    }

    /// The first of the branches and tags that may be built, given the `missing` files.
    pub fn pushed_refs(&self, missing: &BTreeSet<String>) -> Vec<PushedRef> {
        let branches = self.candidates().take(NAMED_MAX);
        let branches = branches.filter(|it| !missing.contains(&it.object())).map(|it| PushedRef {
            pipeline: it.pipeline.clone(),
            git_ref: format!("refs/heads/{}", it.branch),
            object: it.commit.clone(),
        });

        let tags = self.updates.iter().filter(|update| tag_name(&update.name).is_some());
        let mut tags: Vec<_> = tags.filter_map(|it| Some((&it.name, it.new.as_ref()?))).collect();
        if tags.len() > TAGS_READ_MAX {
            tags.clear();
        }
        let tags = tags.into_iter().flat_map(|(name, object)| {
            self.builders.visible.iter().map(move |(pipeline, _)| PushedRef {
                pipeline: pipeline.clone(),
                git_ref: name.clone(),
                object: object.clone(),
            })
        });
        branches.chain(tags).take(NAMED_MAX).collect()
    }

    fn candidates(&self) -> impl Iterator<Item = Candidate<'_>> {
        let branches = self.updates.iter().filter_map(|update| {
            Some((update.name.strip_prefix("refs/heads/")?, update.new.as_ref()?))
        });
        branches.flat_map(move |(branch, commit)| {
            let pipelines = self.builders.visible.iter();
            pipelines.map(move |(pipeline, file)| Candidate { pipeline, file, branch, commit })
        })
    }

    fn branch_lines(&self, missing: &BTreeSet<String>) -> Vec<String> {
        let mut lines = Vec::new();
        for candidate in self.candidates().take(NAMED_MAX) {
            let Candidate { pipeline, file, branch, commit } = &candidate;
            let commit = commit.short();
            let push = format!("{branch} ({commit})");
            if missing.contains(&candidate.object()) {
                lines.push(format!("pipeline {pipeline} will not build {push}: it has no {file}"));
                continue;
            }
            lines.push(format!(
                "pipeline {pipeline} will build {push}, unless a path filter skips it"
            ));
            let branch = percent_encoded(branch);
            lines.extend(self.link(&format!("/ui/pipelines/{pipeline}/{commit}?branch={branch}")));
        }

        let more = self.candidates().skip(NAMED_MAX).count();
        if more > 0 {
            lines.push(format!("and up to {more} more; `swell status` lists the builds"));
            lines.extend(self.link("/"));
        }
        lines
    }

    fn tag_lines(&self) -> Vec<String> {
        let pushed = self.updates.iter().filter(|update| update.new.is_some());
        let tags: Vec<&str> = pushed.filter_map(|update| tag_name(&update.name)).collect();
        if tags.is_empty() {
            return Vec::new();
        }
        if tags.len() > TAGS_READ_MAX {
            return vec![format!(
                "{} tags at once count as history, and are not built",
                tags.len()
            )];
        }

        let (builders, page) = match self.builders.visible.as_slice() {
            [(one, _)] => (format!("pipeline {one}"), format!("/ui/pipelines/{one}")),
            _ => ("each pipeline".to_owned(), "/".to_owned()),
        };
        let tags = listed(&tags);
        let mut lines =
            vec![format!("{builders} will build {tags} if `tags` or `auto_tags` lists it")];
        lines.extend(self.link(&page));
        lines
    }

    /// The line with the address of a page of the dashboard.
    fn link(&self, page: &str) -> Option<String> {
        self.origin.map(|origin| format!("  {origin}{page}"))
    }
}

fn listed(names: &[&str]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((named, more @ [_, ..])) => format!("{} and {} more", named.join(", "), more.len()),
        _ => names.join(", "),
    }
}

/// Makes `text` the value of a parameter in an address.
fn percent_encoded(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._/".contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded += &format!("%{byte:02X}");
        }
    }
    encoded
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    /// The message for a push of `refs` to the repository of `pipelines`. Only the pipeline `docs`
    /// has no file.
    fn message(pipelines: &[&str], refs: &[&str]) -> String {
        let update = |name: &&str| RefUpdate {
            name: (*name).to_owned(),
            old: None,
            new: "1".repeat(40).parse().ok(),
            is_forced: false,
        };
        let updates: Vec<RefUpdate> = refs.iter().map(update).collect();
        let builder = |name: &&str| (name.parse().unwrap(), format!("{name}/swell.toml"));
        let builders =
            Builders { visible: pipelines.iter().map(builder).collect(), has_hidden: true };
        let steps = NextSteps {
            repository: &"mono".parse().unwrap(),
            updates: &updates,
            builders: &builders,
            origin: Some("https://swell.example"),
        };
        let missing = steps.files().into_iter().filter(|file| file.ends_with(":docs/swell.toml"));
        steps.message(&missing.collect())
    }

    #[test]
    fn each_pipeline_gets_a_link_to_its_build_or_the_reason_why_it_has_none() {
        let lines = [
            "pipeline docs will not build fix/#7&8 (1111111111): it has no docs/swell.toml",
            "pipeline shop will build fix/#7&8 (1111111111), unless a path filter skips it",
            "  https://swell.example/ui/pipelines/shop/1111111111?branch=fix/%237%268",
        ];
        assert_eq!(message(&["docs", "shop"], &["refs/heads/fix/#7&8"]), lines.join("\n"));
    }

    #[test]
    fn message_stays_short_for_many_builds() {
        let refs = ["refs/heads/a", "refs/heads/b", "refs/heads/c", "refs/tags/v1"];
        let message = message(&["blog", "shop", "till"], &refs);
        assert_eq!(message.matches("unless a path filter").count(), NAMED_MAX);
        assert!(message.contains("and up to 4 more"), "{message}");
        assert!(message.contains("each pipeline will build v1 if"), "{message}");
    }

    #[test]
    fn pipelines_of_others_do_not_pass_for_none() {
        let expected = "none of your pipelines builds this repository";
        assert_eq!(message(&[], &["refs/heads/main"]), expected);
    }
}
