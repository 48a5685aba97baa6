//! Records of the pipelines that follow a repository elsewhere.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{
    change::Change,
    ids::{ForgeName, PipelineName, SecretName},
    principal::Role,
    tables::{Key, Record, Table, key},
    units::{Millis, Timestamp},
};

/// Forges do not repeat a delivery that was lost.
const POLL_DEFAULT: Millis = Millis::from_secs(600);

/// Listings count as requested for so long after a delivery: the leader that got it may have been
/// another.
const DELIVERY_COUNTS_FOR: Millis = Millis::from_secs(60);

/// The settings of a pipeline's trigger. With any of them set, it follows its repository even if
/// that is at no registered forge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerSettings {
    /// Time between two comparisons with the repository.
    pub poll: Option<Millis>,
    /// The secret that signs deliveries to the pipeline's own hook.
    pub hook_secret: Option<SecretName>,
    /// Whether pull requests of forks are built.
    pub forks: bool,
}

impl TriggerSettings {
    /// Whether `role` may put these settings in the place of `before`. Only an admin turns on
    /// forks.
    pub fn may_replace(&self, before: &Self, role: Role) -> bool {
        !self.forks || before.forks || role.allows(Role::Admin)
    }
}

/// A pull request after any action on it. Its state counts, not the action, of which each forge has
/// its own list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullRequest {
    pub number: u64,
    pub is_open: bool,
    /// Also true where its repository is not named, as after the fork was deleted.
    pub is_of_fork: bool,
}

/// A pipeline that follows its repository: by its own settings, or because the repository is at a
/// registered forge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trigger {
    pub pipeline: PipelineName,
    pub settings: TriggerSettings,
    /// Its forge, and the repository's full name there.
    pub forge: Option<(ForgeName, String)>,
    /// Log index of the last delivery or change of settings. Refs that were listed before it are
    /// listed again.
    pub requested: u64,
    /// Time of the last delivery that had news.
    pub delivered_at: Option<Timestamp>,
    /// The branch that the repository's `HEAD` names.
    pub default_ref: Option<String>,
    /// The highest pull request when `forks` began to hold. Those up to it are built only once a
    /// delivery names them.
    pub pull_requests_after: Option<u64>,
    /// Pull requests of forks that deliveries called open, the latest last.
    pub open_pull_requests: Vec<u64>,
    /// The reason why the refs could not be listed last time.
    pub poll_failure: Option<String>,
    /// The reason why the last commit status was not taken.
    pub status_failure: Option<String>,
}

impl Trigger {
    /// A trigger that knows nothing of the repository yet.
    pub(crate) fn new(pipeline: PipelineName, settings: TriggerSettings) -> Self {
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

    /// The longest time between two comparisons with the repository.
    pub fn poll(&self) -> Millis {
        self.settings.poll.unwrap_or(POLL_DEFAULT)
    }

    /// Whether somebody waits for the next listing, which then goes before polls. `served` is
    /// [`Self::requested`] as of the last one.
    pub fn is_listing_urgent(&self, served: u64, now: Timestamp) -> bool {
        self.requested != served
            || self.delivered_at.is_some_and(|at| now.since(at) < DELIVERY_COUNTS_FOR)
    }

    /// Its entry in the index, if it has a forge.
    pub(crate) fn by_repository(&self) -> Option<TriggerByRepository> {
        self.forge.clone().map(|(forge, repository)| TriggerByRepository {
            forge,
            repository,
            pipeline: self.pipeline.clone(),
        })
    }
}

impl Record for Trigger {
    const TABLE: Table = Table::Triggers;
    const IS_FOLLOWED: bool = true;

    fn key(&self) -> Key {
        key(self.pipeline.as_str())
    }

    fn change(record: Arc<Self>) -> Option<Change> {
        Some(Change::Trigger(record.pipeline.clone()))
    }
}

/// A [`Trigger`], found by the repository that a delivery names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TriggerByRepository {
    pub forge: ForgeName,
    /// The full name in lower case.
    pub repository: String,
    pub pipeline: PipelineName,
}

impl Record for TriggerByRepository {
    const TABLE: Table = Table::TriggersByRepository;

    fn key(&self) -> Key {
        key(self.forge.as_str()).then(self.repository.as_str()).then(self.pipeline.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::apply::testing::name;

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
