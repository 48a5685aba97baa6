//! Records of pipelines: their settings, and the refs that were considered.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::{
    ids::{BuildId, PipelineName, ReleaseId, RepositoryName},
    units::{Millis, Timestamp},
};

use super::{
    GitLogin, SourceAccess, SourceAccessEdit,
    scheduling::{Cron, Scheduling, SchedulingEdit},
};
use crate::{
    repository::CommitId,
    tables::{Key, ReadTables, Record, Scan, Table, TablesError, Uses, key},
};

/// The repository of a pipeline.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// A repository that Groundswell hosts.
    Hosted(RepositoryName),
    /// A repository hosted elsewhere, at an address from which git can fetch.
    Remote(String),
}

/// The highest concurrency of a pipeline.
pub const CONCURRENCY_MAX: u32 = 64;

/// Maximum number of releases whose artifacts a pipeline's retention can keep.
pub const RETAINED_RELEASES_MAX: u32 = 1000;

/// How long, and how many, of a pipeline's artifacts and records are kept. An artifact that an
/// environment runs or can roll back to is always kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Number of newest releases whose artifacts are kept, at most [`RETAINED_RELEASES_MAX`].
    pub releases: u32,
    /// All artifacts younger than this age are kept.
    pub age: Millis,
    /// How long builds, rollouts and releases stay in state after they end. They then move to the
    /// archive.
    #[serde(default = "history_default")]
    pub history: Millis,
}

fn history_default() -> Millis {
    Retention::default().history
}

impl Default for Retention {
    fn default() -> Self {
        Self { releases: 10, age: Millis(30 * 86_400_000), history: Millis(30 * 86_400_000) }
    }
}

/// New settings for a pipeline. A field that is `None` is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PipelineEdit {
    pub source: Option<Source>,
    pub access: Box<SourceAccessEdit>,
    pub file: Option<String>,
    pub concurrency: Option<u32>,
    pub supersede: Option<bool>,
    pub scheduling: Box<SchedulingEdit>,
    pub retention_releases: Option<u32>,
    pub retention_age: Option<Millis>,
    /// The new history period. A longer period also applies to records that have already ended; a
    /// shorter one does not.
    pub retention_history: Option<Millis>,
}

/// A registered pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pipeline {
    pub name: PipelineName,
    pub source: Source,
    #[serde(default)]
    pub access: SourceAccess,
    /// The path of the pipeline file within the repository.
    pub file: String,
    /// Maximum number of builds that run at once.
    pub concurrency: u32,
    /// Whether a push supersedes the queued builds of the same ref.
    pub supersede: bool,
    pub scheduling: Scheduling,
    pub cron: Option<Cron>,
    /// Due times of `cron` up to and including this time start no more builds.
    pub cron_served_until: Timestamp,
    pub retention: Retention,
    /// The number of the pipeline's first release. This is 1 unless an earlier pipeline had the
    /// same name.
    pub first_release: u64,
    /// The number of the next release.
    pub next_release: u64,
    /// Number of the release that is deployed when none is named. This is the newest release of the
    /// default branch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_release: Option<u64>,
    /// Whether images use the host's network by default, because version 0.1.0 created the
    /// pipeline.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_host_network: bool,
    /// The name that it was created with, if it was renamed. Together with `created_at`, this
    /// identifies it across renames.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_name: Option<PipelineName>,
    pub created_at: Timestamp,
    /// The Raft log index of the pipeline's last change, which serves as its ETag.
    pub revision: u64,
}

impl Pipeline {
    /// The id of the pipeline's release with this number.
    pub fn release(&self, number: u64) -> ReleaseId {
        ReleaseId { pipeline: self.name.clone(), number }
    }

    /// The login used to fetch the pipeline's own repository.
    pub fn source_login(&self) -> Option<&GitLogin> {
        match &self.source {
            Source::Remote(url) => self.access.login_for(url),
            Source::Hosted(_) => None,
        }
    }

    /// The id of the pipeline's newest release. None if it has no release yet.
    pub fn newest_release(&self) -> Option<ReleaseId> {
        (self.first_release..self.next_release).next_back().map(|number| self.release(number))
    }

    /// The pipelines that build a hosted repository. Reads every pipeline.
    pub fn of_repository<T: ReadTables>(
        tables: &T,
        repository: &RepositoryName,
    ) -> Result<Vec<Self>, TablesError> {
        let source = Source::Hosted(repository.clone());
        let mut found = Vec::new();
        tables.for_each(Scan::all(), |pipeline: Self| {
            if pipeline.source == source {
                found.push(pipeline);
            }
        })?;
        Ok(found)
    }
}

impl Record for Pipeline {
    const TABLE: Table = Table::Pipelines;
    const HAS_USES: bool = true;

    fn key(&self) -> Key {
        key(self.name.as_str())
    }

    /// A pipeline needs its default release, and as many of its newest releases as its retention
    /// keeps.
    fn uses(&self) -> Uses {
        let oldest = self
            .next_release
            .saturating_sub(self.retention.releases.into())
            .max(self.first_release);
        Uses {
            needed: (oldest..self.next_release)
                .chain(self.default_release)
                .map(|number| self.release(number))
                .collect(),
            ..Uses::default()
        }
    }
}

/// Maximum number of pipelines for which one command records a skipped push. This keeps the command
/// at about 10 kB.
pub const SKIPPED_AT_ONCE_MAX: usize = 250;

/// Why a moved ref leads to no build.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum SkipReason {
    /// The ref was deleted.
    RefDeleted,
    /// The commit does not have the pipeline file.
    NoPipelineFile,
    /// No changed file matches the path filter of the pipeline file.
    NoMatchingPath,
    /// The pipeline file of the tagged commit does not list the tag.
    NoMatchingTag,
    /// The tag is older than the pipeline, or came with many others, as in an import.
    OldTag,
}

impl SkipReason {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// The reason with this stable name.
    pub fn named(name: &str) -> Option<Self> {
        use SkipReason::*;
        [RefDeleted, NoPipelineFile, NoMatchingPath, NoMatchingTag, OldTag]
            .into_iter()
            .find(|reason| reason.name() == name)
    }
}

/// The commit at which a pipeline last considered a ref, that is, decided to build or skip a push.
/// A new leader uses these records to find the pushes that it has yet to consider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsideredRef {
    pub pipeline: PipelineName,
    /// The ref's full name.
    pub git_ref: String,
    pub commit: CommitId,
    /// Reason why the push of `commit` was skipped. None if it was built.
    pub skipped: Option<SkipReason>,
    /// The last commit that was built, if path filters skipped every push since then.
    pub before_skips: Option<CommitId>,
    /// Builds of pushes with a lower id than this are not deployed for the ref. After they were
    /// queued, the ref was re-created, lost its pipeline file, or was reset to a commit that it had
    /// before.
    pub deploys_from: BuildId,
}

impl ConsideredRef {
    /// Whether the ref is at `commit`. If path filters skip a push, the previous commit still
    /// counts as the ref's head.
    pub fn is_at(&self, commit: &CommitId) -> bool {
        self.commit == *commit || self.before_skips.as_ref() == Some(commit)
    }
}

impl Record for ConsideredRef {
    const TABLE: Table = Table::ConsideredRefs;

    fn key(&self) -> Key {
        considered_key(&self.pipeline, &self.git_ref)
    }
}

/// The key of a considered ref.
pub fn considered_key(pipeline: &PipelineName, git_ref: &str) -> Key {
    key(pipeline.as_str()).then(git_ref)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn retention_that_names_no_history_keeps_the_default_one() {
        let mut written = serde_json::to_value(Retention::default()).unwrap();
        written.as_object_mut().unwrap().remove("history").unwrap();
        assert_eq!(serde_json::from_value::<Retention>(written).unwrap(), Retention::default());
    }

    #[test]
    fn skip_reason_is_found_by_the_name_that_events_have() {
        assert_eq!(
            ["ref-deleted", "no-pipeline-file", "no-matching-path", "other"].map(SkipReason::named),
            [
                Some(SkipReason::RefDeleted),
                Some(SkipReason::NoPipelineFile),
                Some(SkipReason::NoMatchingPath),
                None
            ]
        );
    }
}
