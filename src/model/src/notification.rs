//! Decides which events people are notified of, combines events into messages, and tracks how far
//! delivery to each receiver has come. Sending the messages happens outside this crate.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{
    digest::Digest,
    event::{DataKey, Event, EventKind, EventSeq, Subject},
    ids::ReceiverName,
    rollout::Purpose,
    tables::{Key, Record, Table, key},
    units::{Millis, Timestamp},
};

/// Maximum number of events that a notification shows. Further events are only counted.
const EVENTS_SHOWN_MAX: usize = 20;

/// Time after which a failing notification is no longer retried. It is well below the event log's
/// retention, so that the events that wait behind the notification are not lost.
const RETRIED_FOR: Millis = Millis(12 * 3_600_000);

/// A kind of event to which a receiver can subscribe.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Topic {
    /// A build failed, timed out, or lost all of its attempts.
    FailedBuild,
    /// A rollback was requested, began, or failed. A failed rollback needs a person.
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
    /// A task failed.
    FailedTask,
    /// A rollout has deployed its release.
    Deploy,
    /// A condition began, became worse, or ended.
    Condition,
}

impl Topic {
    /// All topics, in the order of their definition.
    pub const ALL: [Self; 11] = [
        Self::FailedBuild,
        Self::Rollback,
        Self::Restart,
        Self::FailedInstance,
        Self::FailingRequests,
        Self::LostTarget,
        Self::FailedServer,
        Self::Approval,
        Self::FailedTask,
        Self::Deploy,
        Self::Condition,
    ];

    fn of(event: &Event) -> &'static [Self] {
        let says = |key, wanted: &str| event.data.get(&key).is_some_and(|value| value == wanted);
        let counts = |key| event.data.get(&key).is_some_and(|count| count != "0");
        match event.kind {
            EventKind::BuildFailed | EventKind::BuildTimedOut | EventKind::BuildExhausted => {
                &[Self::FailedBuild]
            }
            EventKind::RolloutRollbackStarted | EventKind::RolloutFailed => &[Self::Rollback],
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
            EventKind::RolloutApprovalRequested => &[Self::Approval],
            EventKind::TaskUnknown if event.data.contains_key(&DataKey::Rollout) => {
                &[Self::Approval]
            }
            // A command that was run by hand is excluded, because the person who ran it sees the
            // result.
            EventKind::TaskFailed | EventKind::TaskUnknown if !says(DataKey::Task, "run") => {
                &[Self::FailedTask]
            }
            EventKind::ConditionBegun
            | EventKind::ConditionWorsened
            | EventKind::ConditionEnded => &[Self::Condition],
            EventKind::RolloutDeployed => &[Self::Deploy],
            EventKind::EnvironmentRequestsFailing => &[Self::FailingRequests],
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

/// The notifications about a range of the event log. There is at most one for each topic, however
/// many events the range has.
pub type NotificationBatch = BTreeMap<Topic, Notification>;

/// Adds the next `event` of the log to `batch`, under each of `topics` to which the event belongs.
pub fn coalesce(batch: &mut NotificationBatch, topics: &BTreeSet<Topic>, event: &Event) {
    for &topic in Topic::of(event).iter().filter(|topic| topics.contains(topic)) {
        // The id includes the topic, because receivers drop an id that they have seen, and one
        // event may be the last of two messages.
        let id = Digest::of(format!("{} {}", json!(topic), event.chain_hash()).as_bytes());
        let at = event.at;
        let notification = batch.entry(topic).or_insert(Notification {
            topic,
            id,
            at,
            count: 0,
            events: Vec::new(),
        });
        notification.id = id;
        notification.at = at;
        notification.count += 1;
        if notification.events.len() < EVENTS_SHOWN_MAX {
            notification.events.push(event.clone());
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{
        apply::testing::{FILE, World, name, request},
        command::{ClusterAction, FleetAction},
        fleet::observation::Progress,
        rollout::Verdict,
    };

    fn topics(world: &World) -> Vec<Topic> {
        world
            .applied
            .iter()
            .flat_map(|applied| &applied.events)
            .flat_map(Topic::of)
            .copied()
            .collect()
    }

    #[test]
    fn failed_gate_notifies_of_a_rollback_or_of_a_wait_for_a_person() {
        for (irreversible, topic) in [(false, Topic::Rollback), (true, Topic::Approval)] {
            let (mut world, file) = World::with_fleet(4, FILE);
            world.deployed(1, &file);
            let release = world.release(2, &file);
            let id = world.start(&release, Purpose::Deploy).unwrap();
            world.change_wave(id);
            let mut rollout = world.rollout(id);
            rollout.settings.irreversible = irreversible;
            world.store(rollout);
            world.judge(id, Verdict::Fail).unwrap();
            assert_eq!(topics(&world), [Topic::Deploy, topic]);
        }
    }

    #[test]
    fn service_that_stops_answering_notifies_without_a_restart() {
        let (mut world, file) = World::with_fleet(1, FILE);
        let release = world.deployed(1, &file);
        world.report(0, Some(&release), Progress::Unhealthy, false);
        assert_eq!(topics(&world), [Topic::Deploy, Topic::FailedInstance]);
    }

    #[test]
    fn requested_rollback_and_lost_target_notify_and_its_return_does_not() {
        let (mut world, file) = World::with_fleet(4, FILE);
        let first = world.deployed(1, &file);
        world.deployed(2, &file);
        world.start(&first, Purpose::Rollback).unwrap();
        world.connect(1, &(1..4).collect());
        world.ok(FleetAction::DeclareLost { targets: [0].into() });
        world.connect(1, &(0..4).collect());
        assert_eq!(
            topics(&world),
            [Topic::Deploy, Topic::Deploy, Topic::Rollback, Topic::LostTarget]
        );
    }

    #[test]
    fn restarts_notify_one_by_one_and_in_a_summary() {
        let event = World::with_fleet(1, FILE).0.ok(request(1)).events.remove(0);
        let topic = |kind, restarts: &str| {
            Topic::of(&Event {
                kind,
                data: [(DataKey::Restarts, restarts.to_owned())].into(),
                ..event.clone()
            })
        };
        assert_eq!(topic(EventKind::InstanceRestarted, "1"), [Topic::Restart]);
        assert_eq!(topic(EventKind::FleetInstancesChanged, "500"), [Topic::Restart]);
        assert_eq!(topic(EventKind::FleetInstancesChanged, "0"), []);
    }

    #[test]
    fn summary_of_failed_instances_and_troubles_of_servers_notify_and_a_requested_pause_does_not() {
        let event = World::new().applied.remove(0).events.remove(0);
        let topic = |kind, data: &[(DataKey, &str)]| {
            Topic::of(&Event {
                kind,
                data: data.iter().map(|(key, value)| (*key, (*value).to_owned())).collect(),
                ..event.clone()
            })
        };

        let failed = [(DataKey::Failed, "80"), (DataKey::Restarts, "0")];
        assert_eq!(topic(EventKind::FleetInstancesChanged, &failed), [Topic::FailedInstance]);
        for kind in [
            EventKind::ServerSteppedAside,
            EventKind::ServerDiverged,
            EventKind::ClusterEventsLost,
            EventKind::ClusterContentLevelChanged,
        ] {
            assert_eq!(topic(kind, &[]), [Topic::FailedServer], "{kind}");
        }
        assert_eq!(topic(EventKind::RolloutPaused, &[(DataKey::Reason, "requested")]), []);
    }

    #[test]
    fn summary_of_restarts_and_failures_reaches_those_who_ask_for_either() {
        let data = [(DataKey::Restarts, "1".to_owned()), (DataKey::Failed, "80".to_owned())].into();
        let event = Event {
            kind: EventKind::FleetInstancesChanged,
            data,
            ..World::new().applied.remove(0).events.remove(0)
        };
        for asked in [
            vec![Topic::Restart],
            vec![Topic::FailedInstance],
            vec![Topic::Restart, Topic::FailedInstance],
        ] {
            let mut batch = NotificationBatch::new();
            coalesce(&mut batch, &asked.iter().copied().collect(), &event);
            assert_eq!(BTreeSet::from_iter(batch.values().map(|sent| sent.id)).len(), asked.len());
            assert_eq!(Vec::from_iter(batch.into_keys()), asked);
        }
    }

    #[test]
    fn each_receiver_has_its_own_cursor() {
        let mut world = World::new();
        let cursor = |receiver, seq| NotificationCursor {
            receiver: name(receiver),
            delivered: name(seq),
            batch_end: name(seq),
        };
        let cursors = [cursor("chat", "7.0"), cursor("pager", "9.1")];
        for cursor in cursors.clone() {
            world.ok(ClusterAction::RecordNotified { cursor });
        }

        assert_eq!(
            ["chat", "pager"].map(|receiver| world.get::<NotificationCursor>(key(receiver))),
            cursors
        );
    }

    #[test]
    fn actor_that_keeps_failing_notifies_and_its_recovery_does_not() {
        let mut world = World::new();
        for why in [Some("it fails".to_owned()), None] {
            world.ok(ClusterAction::RecordActorFailure { subject: Subject::Archive, why });
        }
        assert_eq!(topics(&world), [Topic::FailedServer]);
        let subject = Subject::Pipeline("shop".parse().unwrap());
        world.ok(ClusterAction::RecordActorFailure {
            subject,
            why: Some("its branch is gone".into()),
        });
        assert_eq!(topics(&world), [Topic::FailedServer]);
    }

    #[test]
    fn storm_is_one_bounded_notification_that_expires() {
        let event = World::with_fleet(1, FILE).0.ok(request(1)).events.remove(0);
        let mut batch = NotificationBatch::new();
        for kind in
            [EventKind::BuildFailed, EventKind::BuildQueued, EventKind::RolloutFailed].repeat(1000)
        {
            coalesce(&mut batch, &[Topic::FailedBuild].into(), &Event { kind, ..event.clone() });
        }

        let notification = &batch[&Topic::FailedBuild];
        assert_eq!(
            (batch.len(), notification.count, notification.events.len()),
            (1, 1000, EVENTS_SHOWN_MAX)
        );

        let last_try = event.at.plus(Millis::from_secs(12 * 3600));
        assert!(
            !notification.is_expired(last_try) && notification.is_expired(last_try.plus(Millis(1)))
        );
    }
}
