//! Tests the old release after a rollout: how long it stays warm, when it is in the routes, and
//! rollbacks to it.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{
        EnvironmentAction,
        observation::{InstanceObserved, InstanceState, Progress, Report},
    },
    rollout::{Purpose, RolloutAction, RolloutState},
};
use swell_values::{ids::ReleaseId, service::ServiceKey, testing::name, units::Millis};

use super::{
    splits::{SecondDeploy, abort, second_deploy},
    waits::set,
};
use crate::{
    network::routing::derive::route_table, testing::*, workload::reconcile::steps::warm_stop,
};

/// Four targets on which the new release was deployed. The first `warm` of them report the old
/// release as warm, and the others as unhealthy.
pub(super) fn completed(warm: u32, deploy: &str) -> SecondDeploy {
    let mut deploy = second_deploy(4, deploy);
    deploy.world.complete(deploy.id);
    for target in 0..4 {
        report_old(
            &mut deploy,
            target,
            if target < warm { InstanceState::Warm } else { InstanceState::Unhealthy },
        );
    }
    deploy
}

/// Lets `target` report that it serves the new release, and that the old one is in `state`.
pub(super) fn report_old(deploy: &mut SecondDeploy, target: u32, state: InstanceState) {
    let instance = |release: &ReleaseId, port, state| InstanceObserved {
        service: name("web"),
        release: release.clone(),
        environment: name("production"),
        ports: [(name("http"), port)].into(),
        state,
        restarts: 0,
        has_data: false,
        fails_probe: false,
        is_stalled: false,
        warnings: Vec::new(),
    };

    let report = Report {
        pipeline: name("shop"),
        environment: "production".parse().unwrap(),
        release: Some(deploy.new.clone()),
        assigned_by: deploy.world.assigned_by(target),
        progress: Progress::Healthy,
        serving: true,
        instances: vec![
            instance(&deploy.old, 20_000, state),
            instance(&deploy.new, 20_001, InstanceState::Serving),
        ],
        failure: None,
        switch: None,
    };
    deploy.world.ok(deploy.world.reports(vec![(target, report)]));
}

/// The routes that gateways get: the numbers of old and of new instances, and the new release's
/// share if traffic is split.
fn routed(deploy: &SecondDeploy) -> (usize, usize, Option<String>) {
    let table = route_table(&deploy.world.tables, deploy.world.index).unwrap();
    let route = &table.services()[&"shop/production/web".parse::<ServiceKey>().unwrap()];
    let count = |release: &ReleaseId| route.releases.get(release).map_or(0, Vec::len);
    (
        count(&deploy.old),
        count(&deploy.new),
        route.split.as_ref().map(|split| split.weight().to_string()),
    )
}

fn stop(deploy: &SecondDeploy) -> EnvironmentAction {
    warm_stop(&deploy.world.deployment()).unwrap().1
}

#[test]
fn old_release_stays_warm_for_the_time_that_the_file_says() {
    for (line, seconds) in [("", 600), ("keep_warm = '1h'", 3600)] {
        let mut deploy = completed(4, line);
        let (due, stop) = warm_stop(&deploy.world.deployment()).unwrap();
        assert_eq!(due.since(deploy.head().ended_at.unwrap()), Millis::from_secs(seconds));
        assert_eq!(deploy.beside(0), Some(deploy.old.clone()));
        let events = [stop.clone(), stop].map(|stop| deploy.world.ok(stop).events.len());
        assert_eq!((events, deploy.beside(0)), ([1, 0], None));
        assert!(warm_stop(&deploy.world.deployment()).is_none());
    }
}

#[test]
fn old_release_stops_with_the_rollout_where_the_warm_time_is_zero() {
    let deploy = completed(4, "keep_warm = '0s'");
    assert_eq!((deploy.world.deployment().split, deploy.beside(0)), (None, None));
}

#[test]
fn next_deploy_ends_the_warm_time_and_a_late_stop_does_not_end_its_own() {
    let mut deploy = completed(4, "");
    let late = stop(&deploy);
    let third = deploy.world.release(3, &PipelineFile::parse(FILE).unwrap());
    let id = deploy.world.start(&third, Purpose::Deploy).unwrap();
    assert_eq!((deploy.beside(0), routed(&deploy).0), (None, 0));
    deploy.world.complete(id);
    deploy.world.ok(late);
    assert_eq!(deploy.beside(0), Some(deploy.new.clone()));
}

#[test]
fn restart_ends_the_warm_time() {
    let mut deploy = completed(4, "");
    deploy.world.ok(EnvironmentAction::Restart {
        name: name("production"),
        pipeline: name("shop"),
        target: None,
        why: None,
    });
    assert_eq!(deploy.beside(0), None);
    assert!(deploy.world.story().iter().any(|event| event.contains("environment.warm-time-ended")));
}

#[test]
fn warm_instances_are_in_the_routes_only_while_the_split_names_them() {
    let mut deploy = completed(3, "");
    assert_eq!(routed(&deploy), (3, 4, Some("100%".into())));
    deploy.world.ok(stop(&deploy));
    assert_eq!(routed(&deploy), (0, 4, None), "without a split they would get half of the traffic");
}

#[test]
fn routes_that_differ_only_in_their_split_have_different_hashes() {
    let mut deploy = completed(4, "");
    let hash = |deploy: &SecondDeploy| route_table(&deploy.world.tables, 0).unwrap().hash();
    let before = hash(&deploy);
    deploy.ask_rollback(deploy.old.clone());
    assert_ne!(hash(&deploy), before);
}

#[test]
fn rollback_to_the_warm_release_moves_all_traffic_in_the_command_that_asks_for_it() {
    let mut deploy = completed(3, "");
    let late = stop(&deploy);
    let back = deploy.ask_rollback(deploy.old.clone());
    assert_eq!(routed(&deploy), (3, 4, Some("0%".into())));

    deploy.world.ok(late);
    deploy.world.begin(back);
    assert_eq!(
        (deploy.traffic().as_str(), deploy.beside(0)),
        ("0%", Some(deploy.old.clone())),
        "it runs until it is taken back"
    );

    deploy.world.complete(back);
    assert_eq!((deploy.world.assigned(0), deploy.beside(0)), (Some(deploy.old.clone()), None));
    assert_eq!(deploy.traffic(), "0%");
}

#[test]
fn rollback_with_too_few_warm_instances_moves_the_traffic_with_the_targets() {
    for warm in [0, 2] {
        let mut deploy = completed(warm, "");
        let back = deploy.ask_rollback(deploy.old.clone());
        assert_eq!(deploy.traffic(), "100%");
        deploy.world.begin(back);
        assert_eq!(routed(&deploy), (0, 4, None));
    }
}

#[test]
fn rollback_to_an_earlier_release_gives_the_warm_one_no_traffic() {
    let mut deploy = completed(4, "");
    let first = deploy.old.clone();
    let third = deploy.world.deployed(3, &PipelineFile::parse(FILE).unwrap());
    deploy.old = std::mem::replace(&mut deploy.new, third);
    (0..4).for_each(|target| report_old(&mut deploy, target, InstanceState::Warm));
    let back = deploy.ask_rollback(first);
    assert_eq!(routed(&deploy), (4, 4, Some("100%".into())));
    deploy.world.begin(back);
    assert_eq!(routed(&deploy), (0, 4, None));
}

#[test]
fn rollback_that_is_canceled_or_aborted_gives_the_stable_release_its_traffic_back() {
    for (steps, end) in
        [(0, RolloutState::Canceled), (1, RolloutState::Canceled), (2, RolloutState::RollingBack)]
    {
        let mut deploy = completed(4, "");
        let back = deploy.ask_rollback(deploy.old.clone());
        if steps > 0 {
            deploy.world.begin(back);
        }
        if steps > 1 {
            deploy.world.change_wave(back);
        }
        deploy.world.ok(abort(back));
        assert_eq!(
            (deploy.world.rollout(back).state, routed(&deploy)),
            (end, (0, 4, None)),
            "{steps}"
        );
    }
}

#[test]
fn stable_release_gets_its_traffic_back_when_two_rollbacks_are_both_aborted() {
    let mut deploy = completed(4, "");
    let first = deploy.old.clone();
    let third = deploy.world.deployed(3, &PipelineFile::parse(FILE).unwrap());
    deploy.old = std::mem::replace(&mut deploy.new, third);
    (0..4).for_each(|target| report_old(&mut deploy, target, InstanceState::Warm));

    let running = deploy.ask_rollback(deploy.old.clone());
    deploy.world.begin(running);
    deploy.world.change_wave(running);
    let waiting = deploy.ask_rollback(first);
    deploy.world.ok(abort(running));
    assert_eq!(deploy.traffic(), "0%", "the other rollback still wants to leave it");

    deploy.world.ok(abort(waiting));
    deploy.world.ok(RolloutAction::RevertTargets { rollout: running, targets: set(0..4) });
    deploy.world.ok(RolloutAction::FinishRollback { rollout: running, unreachable: set(0..4) });
    assert_eq!(routed(&deploy), (0, 4, None));
}
