//! Combines events into notifications. Sending them happens outside this crate.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use swell_records::{
    event::Event,
    notification::{Notification, Topic},
};
use swell_values::digest::Digest;

/// Maximum number of events that a notification shows. Further events are only counted.
const EVENTS_SHOWN_MAX: usize = 20;

/// The notifications about a range of the event log. There is at most one for each topic, however
/// many events the range has.
pub type NotificationBatch = BTreeMap<Topic, Notification>;

/// Adds the next `event` of the log to `batch`, under each of `topics` to which the event belongs.
pub fn coalesce(batch: &mut NotificationBatch, topics: &BTreeSet<Topic>, event: &Event) {
    let mut wanted = Vec::from_iter(Topic::of(event).iter().filter(|it| topics.contains(it)));
    // One page is enough, and only this topic will also tell of the end.
    if wanted.contains(&&Topic::Condition) {
        wanted = vec![&Topic::Condition];
    }
    for &topic in wanted {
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
    use swell_records::{
        command::ClusterAction,
        event::{DataKey, EventKind},
        fleet::{FleetAction, observation::Progress},
        notification::{NotificationCursor, REHEARSE_ONLY},
        rollout::{Purpose, Verdict},
        tables::key,
    };
    use swell_values::{subject::Subject, testing::name, units::Millis};

    use super::*;
    use crate::testing::{FILE, World, request};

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
    fn rehearsal_notifies_if_it_stops_or_holds_a_real_deploy() {
        let event = World::new().applied.remove(0).events.remove(0);
        let topic = |kind, verdict: &str, purpose: &str| {
            let data = [(DataKey::Verdict, verdict.into()), (DataKey::Purpose, purpose.into())];
            Topic::of(&Event { kind, data: data.into(), ..event.clone() })
        };
        assert_eq!(topic(EventKind::RolloutRehearsed, "stop", "deploy"), [Topic::Rollback]);
        assert_eq!(topic(EventKind::RolloutPlanDoubted, "switch", "deploy"), [Topic::Approval]);
        assert_eq!(topic(EventKind::RolloutRehearsed, "switch", "deploy"), []);
        assert_eq!(topic(EventKind::RolloutRehearsed, "stop", REHEARSE_ONLY), []);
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
