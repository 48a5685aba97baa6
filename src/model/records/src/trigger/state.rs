//! Records of the pipelines that follow a remote repository.

use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{ForgeName, PipelineName, SecretName},
    units::{Millis, Timestamp},
};

use crate::{
    pipeline::{Pipeline, Source},
    repository::Repository,
    tables::{Key, ReadTables, Record, Table, TablesError, key},
};

/// The default polling interval. Polling is needed even with webhooks, because forges do not resend
/// a lost delivery.
const POLL_DEFAULT: Millis = Millis::from_secs(600);

/// How long listings stay urgent after a delivery. This covers a change of leader after the
/// delivery arrived.
const DELIVERY_COUNTS_FOR: Millis = Millis::from_secs(60);

/// The settings of a pipeline's trigger. If any of them is set, the pipeline follows its repository
/// even if that repository is not on a registered forge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerSettings {
    /// The interval at which the repository is polled.
    pub poll: Option<Millis>,
    /// The secret that signs deliveries to the pipeline's own hook.
    pub hook_secret: Option<SecretName>,
    /// Whether pull requests from forks are built.
    pub forks: bool,
}

/// The state of a pull request after an action on it. Only the resulting state is used, because
/// each forge has its own list of actions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullRequest {
    pub number: u64,
    pub is_open: bool,
    /// Whether the pull request comes from a fork. Also true if its source repository is not named,
    /// such as after the fork was deleted.
    pub is_of_fork: bool,
}

/// A pipeline that follows its remote repository, either because of its own settings or because the
/// repository is on a registered forge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    pub pipeline: PipelineName,
    pub settings: TriggerSettings,
    /// The pipeline's forge, and the repository's full name there.
    pub forge: Option<(ForgeName, String)>,
    /// Raft log index of the last delivery or change of settings. If the refs were last listed
    /// before this index, they are listed again.
    pub requested: u64,
    /// Time of the last delivery that may have brought something new.
    pub delivered_at: Option<Timestamp>,
    /// The branch that the repository's `HEAD` names.
    pub default_ref: Option<String>,
    /// The highest pull request number when `forks` was turned on. Pull requests up to this number
    /// are built only after a delivery names them.
    pub pull_requests_after: Option<u64>,
    /// Pull requests from forks that deliveries reported as open, with the most recent last.
    pub open_pull_requests: Vec<u64>,
    /// The reason why the refs could not be listed last time.
    pub poll_failure: Option<String>,
    /// The reason why the forge did not accept the last commit status.
    pub status_failure: Option<String>,
}

impl Trigger {
    /// Creates a trigger with no information about the repository yet.
    pub fn new(pipeline: PipelineName, settings: TriggerSettings) -> Self {
        Self {
            pipeline,
            settings,
            forge: None,
            requested: 0,
            delivered_at: None,
            default_ref: None,
            pull_requests_after: None,
            open_pull_requests: Vec::new(),
            poll_failure: None,
            status_failure: None,
        }
    }

    /// The polling interval, which is the longest time between two listings of the repository.
    pub fn poll(&self) -> Millis {
        self.settings.poll.unwrap_or(POLL_DEFAULT)
    }

    /// Whether somebody is waiting for the next listing, which then goes before routine polls.
    /// `served` is the value of [`Self::requested`] at the last listing.
    pub fn is_listing_urgent(&self, served: u64, now: Timestamp) -> bool {
        self.requested != served
            || self.delivered_at.is_some_and(|at| now.since(at) < DELIVERY_COUNTS_FOR)
    }

    /// The trigger's entry in the index by repository, if it has a forge.
    pub fn by_repository(&self) -> Option<TriggerByRepository> {
        self.forge.clone().map(|(forge, repository)| TriggerByRepository {
            forge,
            repository,
            pipeline: self.pipeline.clone(),
        })
    }
}

impl Record for Trigger {
    const TABLE: Table = Table::Triggers;

    fn key(&self) -> Key {
        key(self.pipeline.as_str())
    }
}

/// Index for finding a [`Trigger`] by the repository that a delivery names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerByRepository {
    pub forge: ForgeName,
    /// The repository's full name in lowercase.
    pub repository: String,
    pub pipeline: PipelineName,
}

impl Record for TriggerByRepository {
    const TABLE: Table = Table::TriggersByRepository;

    fn key(&self) -> Key {
        key(self.forge.as_str()).then(self.repository.as_str()).then(self.pipeline.as_str())
    }
}

/// Returns the full name of the default branch of the pipeline's repository, if it is known. Pushes
/// and builds of that branch go before the pipeline's others.
pub fn default_ref(
    tables: &impl ReadTables,
    pipeline: &Pipeline,
) -> Result<Option<String>, TablesError> {
    let Source::Hosted(name) = &pipeline.source else {
        return Ok(tables
            .get::<Trigger>(&key(pipeline.name.as_str()))?
            .and_then(|trigger| trigger.default_ref));
    };
    let repository: Option<Repository> = tables.get(&key(name.as_str()))?;
    Ok(repository.map(|repository| format!("refs/heads/{}", repository.default_branch)))
}

#[cfg(test)]
mod tests {
    use swell_values::testing::name;

    use super::*;

    #[test]
    fn listing_is_urgent_after_a_request_and_for_a_minute_after_a_delivery() {
        let polled =
            Trigger { requested: 7, ..Trigger::new(name("shop"), TriggerSettings::default()) };
        assert_eq!(
            [6, 7].map(|served| polled.is_listing_urgent(served, Timestamp(0))),
            [true, false]
        );
        let delivered = Trigger { delivered_at: Some(Timestamp(1000)), ..polled };
        assert_eq!(
            [60_999, 61_000].map(|now| delivered.is_listing_urgent(7, Timestamp(now))),
            [true, false]
        );
    }
}
