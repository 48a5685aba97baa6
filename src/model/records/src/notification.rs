//! The topics that people are alerted to, and how far each receiver has been served.

use serde::{Deserialize, Serialize};
use strum::VariantArray;
use swell_values::{
    digest::Digest,
    event_seq::EventSeq,
    ids::ReceiverName,
    subject::Subject,
    units::{Millis, Timestamp},
};

use crate::{
    condition::ConditionKind,
    event::{DataKey, Event, EventKind},
    rollout::Purpose,
    tables::{Key, Record, Table, key},
};

/// Time after which a failing notification is no longer retried. It is well below the event log's
/// retention, so that the events that wait behind the notification are not lost.
const RETRIED_FOR: Millis = Millis(12 * 3_600_000);

/// The `purpose` in the events about the rehearsal of a rollout that deploys nothing.
pub const REHEARSE_ONLY: &str = "rehearse-only";

/// A kind of event to which a receiver can subscribe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(VariantArray)]
pub enum Topic {
    /// A build failed, timed out, or lost all of its attempts.
    FailedBuild,
    /// A rollback was requested, began, or failed, or a rehearsal stopped a deploy. A failed
    /// rollback needs a person.
    Rollback,
    /// An instance exited and was restarted.
    Restart,
    /// A service on a target crashed, fails its probes or does not start.
    FailedInstance,
    /// Too many of the users' requests to a deployment fail, although its probes may pass.
    FailingRequests,
    LostTarget,
    /// The cluster itself has a problem:
    ///
    /// - A server stepped aside because its disk is full, or its events differ from those of the
    ///   other servers.
    /// - Events were lost.
    /// - The content store passed a water mark.
    /// - An order for a certificate failed.
    /// - An actor of the leader keeps failing.
    FailedServer,
    /// A rollout or a task waits for a person: for an approval, or for a decision.
    Approval,
    /// The protection of an environment or a branch was weakened or removed.
    Protection,
    /// A task failed.
    FailedTask,
    /// A rollout has deployed its release.
    Deploy,
    /// A release's processes or jobs look worse, and nothing is changed because of it.
    Warning,
    /// A condition began, became worse, or ended.
    Condition,
}

impl Topic {
    /// All topics, in the order of their definition.
    pub const ALL: [Self; Self::VARIANTS.len()] = *Self::VARIANTS.as_array().expect("same length");

    /// The topics that an event belongs to. Most events have none.
    pub fn of(event: &Event) -> &'static [Self] {
        let says = |key, wanted: &str| event.data.get(&key).is_some_and(|value| value == wanted);
        let counts = |key| event.data.get(&key).is_some_and(|count| count != "0");
        match event.kind {
            EventKind::BuildFailed | EventKind::BuildTimedOut | EventKind::BuildExhausted => {
                &[Self::FailedBuild]
            }
            EventKind::RolloutRollbackStarted | EventKind::RolloutFailed => &[Self::Rollback],
            // The person who asked only for a rehearsal sees its result.
            EventKind::RolloutRehearsed if says(DataKey::Purpose, REHEARSE_ONLY) => &[],
            EventKind::RolloutRehearsed if says(DataKey::Verdict, "stop") => &[Self::Rollback],
            EventKind::RolloutPlanDoubted => &[Self::Approval],
            EventKind::RolloutCreated if says(DataKey::Purpose, Purpose::Rollback.name()) => {
                &[Self::Rollback]
            }
            EventKind::FleetInstancesChanged
                if counts(DataKey::Restarts) && counts(DataKey::Failed) =>
            {
                &[Self::Restart, Self::FailedInstance]
            }
            EventKind::InstanceRestarted => &[Self::Restart],
            EventKind::FleetInstancesChanged if counts(DataKey::Restarts) => &[Self::Restart],
            EventKind::InstanceFailed => &[Self::FailedInstance],
            EventKind::FleetInstancesChanged if counts(DataKey::Failed) => &[Self::FailedInstance],
            EventKind::FleetLostTargetsChanged if counts(DataKey::Lost) => &[Self::LostTarget],
            EventKind::ServerSteppedAside
            | EventKind::ServerDiverged
            | EventKind::ClusterEventsLost
            | EventKind::CertificateOrderFailed
            | EventKind::ClusterContentLevelChanged => &[Self::FailedServer],
            // A pipeline's actor is excluded: any developer can make a pipeline's schedule fail,
            // which is no fault of a server.
            EventKind::ActorFailed if !matches!(event.subject, Subject::Pipeline(_)) => {
                &[Self::FailedServer]
            }
            EventKind::RolloutPaused if !says(DataKey::Reason, "requested") => &[Self::Approval],
            EventKind::EnvironmentProtectionWeakened | EventKind::RepositoryBranchUnprotected => {
                &[Self::Protection]
            }
            EventKind::RolloutApprovalRequested => &[Self::Approval],
            EventKind::TaskUnknown if event.data.contains_key(&DataKey::Rollout) => {
                &[Self::Approval]
            }
            // A command that was run by hand is excluded, because the person who ran it sees the
            // result.
            EventKind::TaskFailed | EventKind::TaskUnknown if !says(DataKey::Task, "run") => {
                &[Self::FailedTask]
            }
            // The condition comes a few seconds after `EnvironmentRequestsFailing`, with the cause.
            EventKind::ConditionBegun | EventKind::ConditionWorsened
                if says(DataKey::Kind, ConditionKind::RequestsFailing.name()) =>
            {
                &[Self::Condition, Self::FailingRequests]
            }
            EventKind::EnvironmentMemoryExhausted | EventKind::EnvironmentJobBroken => {
                &[Self::Warning]
            }
            EventKind::ConditionBegun
            | EventKind::ConditionWorsened
            | EventKind::ConditionEnded => &[Self::Condition],
            EventKind::RolloutWarned => &[Self::Warning],
            EventKind::RolloutDeployed => &[Self::Deploy],
            EventKind::RolloutWatchFailed => &[Self::Rollback],
            EventKind::RolloutWithdrawalEnded
            | EventKind::RolloutWatchAlerted
            | EventKind::FlagSuspected => &[Self::FailingRequests],
            _ => &[],
        }
    }
}

/// The position of a receiver in the event log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotificationCursor {
    pub receiver: ReceiverName,
    /// Every event up to this one was delivered, was given up on, or is of no interest to the
    /// receiver.
    pub delivered: EventSeq,
    /// The last event of the batch that is being delivered. It is recorded before the batch is
    /// sent, so that a new leader sends the same messages.
    pub batch_end: EventSeq,
}

impl Record for NotificationCursor {
    const TABLE: Table = Table::NotificationCursors;

    fn key(&self) -> Key {
        key(self.receiver.as_str())
    }
}

/// One message: the events of one topic within a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    pub topic: Topic,
    /// Digest of the topic and of the chain's hash at the last event. The id is the same for each
    /// retry, but differs in a cluster that was restored.
    pub id: Digest,
    /// Time of its last event.
    pub at: Timestamp,
    /// Total number of events, including those that are not shown.
    pub count: u64,
    /// The earliest events, up to the number that a notification shows.
    pub events: Vec<Event>,
}

impl Notification {
    /// Whether the notification is dropped instead of retried if a delivery fails at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now.since(self.at) > RETRIED_FOR
    }
}
