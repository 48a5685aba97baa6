//! Tests the warnings and pauses that follow from the processes of both releases.

mod rates;

use swell_records::{
    failing_requests::{FailingRequests, RequestFault},
    notification::Topic,
    rollout::{Evidence, PauseReason, RolloutAction},
};
use swell_values::{
    digest::Digest,
    testing::name,
    units::{Millis, Timestamp},
};
use swell_wire::processes::{
    ErrorExample, ErrorKind, PrintedError, ProcessReport, ProcessUsage, ServiceProcesses,
    ServiceWork, SourceLine, Work,
};

use super::splits::{SecondDeploy, baking, second_deploy};
use crate::{
    artifact::release::retention::unnamed_content,
    rollout::processes::{
        ProcessReadings, Requests, Sample, new_errors, next_action, observed_late,
    },
};

const BAKE: &str = "bake = '30s'";
const KIND: ErrorKind = ErrorKind { origin: 1, message: Some(2) };

/// Requests a second.
#[derive(Clone, Copy)]
struct Rate {
    new: u64,
    old: u64,
}

const NONE: Rate = Rate { new: 0, old: 0 };
const EQUAL: Rate = Rate { new: 10, old: 10 };

fn last_bake(settings: &str) -> SecondDeploy {
    let mut deploy = second_deploy(2, &format!("waves = ['100%']\n{BAKE}\n{settings}"));
    deploy.converge();
    deploy
}

/// Watches a bake in which a target reports `at(second)`, and applies what follows. Returns the
/// pause or the warnings.
fn watch(deploy: &mut SecondDeploy, rate: Rate, at: impl Fn(u64) -> ServiceProcesses) -> String {
    let sample = Sample::of(&deploy.world.tables, &deploy.head()).unwrap().unwrap();
    let mut readings = ProcessReadings::default();
    for second in 1..=30 {
        let reports = [(0, ProcessReport { services: [(name("web"), at(second))].into() })];
        let requests =
            Requests { new: rate.new * second, old: rate.old * second, ..Requests::default() };
        let requests = [(name("web"), requests)];
        readings.add(
            Millis::from_secs(second),
            Millis::from_secs(30),
            reports.into(),
            requests.into(),
        );

        if let Some(action) = next_action(&deploy.world.rollout(deploy.id), &sample, &readings) {
            let events = deploy.world.ok(action).events;
            assert!(events.iter().any(|event| !Topic::of(event).is_empty()), "nobody is notified");
        }
        if let Some(PauseReason::Suspect(Evidence::Process(found))) = deploy.pause_reason() {
            return format!("pause: {}", found.symptom.name());
        }
    }
    deploy.head().findings.warnings.iter().map(|warning| warning.symptom.name()).collect()
}

/// The old release needs 20 ms of CPU time a second, and constant memory.
fn using(second: u64, cpu_ms: u64, grown_megabytes: u64) -> ServiceProcesses {
    let usage = |cpu_ms: u64, megabytes: u64| ProcessUsage {
        run: 1,
        age: Millis::from_secs(second),
        cpu_us: cpu_ms * 1000,
        memory_bytes: (50 + megabytes) * 1_000_000,
    };
    ServiceProcesses {
        old_usage: vec![usage(20 * second, 0)],
        new_usage: vec![usage(cpu_ms, grown_megabytes)],
        ..Default::default()
    }
}

/// The new release has replaced the old one, and has printed a trace each second since its start.
fn printing(second: u64, change: impl FnOnce(&mut PrintedError)) -> ServiceProcesses {
    let location = Some(SourceLine { file: "jobs.py".into(), line: 1 });
    let mut error = PrintedError {
        kind: KIND,
        example: ErrorExample { message: "KeyError".into(), location },
        is_connection_error: false,
        count: second,
        first_after: Millis(0),
        first_ago: Some(Millis::from_secs(second)),
        last_ago: Millis(0),
    };
    change(&mut error);
    let total = Work { time: Millis::from_secs(second), lines: error.count, cpu_us: 0 };
    ServiceProcesses {
        old_errors: Some(Vec::new()),
        new_errors: Some(vec![error]),
        new_work: Some(ServiceWork { total, ..ServiceWork::default() }),
        ..Default::default()
    }
}

fn broken(second: u64) -> ServiceProcesses {
    printing(second, |_| ())
}

#[test]
fn costly_and_leaking_releases_warn_once_or_pause_on_request() {
    let costly = |second| using(second, 100 * second, 0);
    let leaking = |second| using(second, 20 * second, second);
    assert_eq!(watch(&mut last_bake(""), EQUAL, costly), "cpu");
    assert_eq!(watch(&mut last_bake(""), EQUAL, leaking), "memory");
    assert_eq!(watch(&mut baking(BAKE), EQUAL, leaking), "", "it may still level off");

    let strict = "analysis.resources = 'pause'";
    assert_eq!(watch(&mut last_bake(strict), EQUAL, costly), "pause: cpu");
    assert_eq!(watch(&mut last_bake(strict), EQUAL, leaking), "pause: memory");
}

#[test]
fn cache_slow_start_and_unequal_load_do_not_warn() {
    let cache = |second: u64| using(second, 20 * second, 5 * second.min(22));
    let slow_start = |second: u64| using(second, 20 * second + 1000 * second.min(15), 0);
    assert_eq!(watch(&mut last_bake(""), EQUAL, cache), "");
    assert_eq!(watch(&mut last_bake(""), EQUAL, slow_start), "");

    let few = Rate { new: 5, old: 95 };
    let many = Rate { new: 50, old: 10 };
    assert_eq!(watch(&mut last_bake(""), few, |second| using(second, 15 * second, 0)), "");
    assert_eq!(watch(&mut last_bake(""), many, |second| using(second, 100 * second, 0)), "");
}

#[test]
fn frequent_new_error_pauses_until_a_person_accepts_it() {
    let mut deploy = baking(BAKE);
    assert_eq!(watch(&mut deploy, NONE, broken), "pause: errors");
    deploy.world.ok(RolloutAction::Resume { rollout: deploy.id });
    assert_eq!(watch(&mut deploy, NONE, broken), "pause: errors");

    deploy.world.ok(RolloutAction::Promote { rollout: deploy.id, force: false, why: None });
    deploy.converge();
    assert_eq!(watch(&mut deploy, NONE, broken), "");
    assert_eq!(watch(&mut last_bake("analysis.mode = 'shadow'"), NONE, broken), "errors");
}

#[test]
fn errors_that_prove_nothing_do_not_pause() {
    let harmless: [fn(u64) -> ServiceProcesses; 6] = [
        |second| ServiceProcesses { old_errors: Some(vec![KIND]), ..broken(second) },
        |second| ServiceProcesses { old_errors: None, ..broken(second) },
        |second| ServiceProcesses { new_work: None, ..broken(second) },
        |second| printing(second, |error| error.count = second.min(12)),
        |second| printing(second, |error| error.count = second / 10),
        |second| printing(second, |error| error.example.message = "ERROR deprecated".into()),
    ];
    for (place, case) in harmless.into_iter().enumerate() {
        assert_eq!(watch(&mut baking(BAKE), NONE, case), "", "case {place}");
    }
    assert_eq!(watch(&mut baking(BAKE), EQUAL, broken), "", "a tenth of its requests");
}

#[test]
fn connection_error_only_warns_if_it_may_be_an_outage() {
    let refused = |second, after| {
        printing(second, |error| {
            error.is_connection_error = true;
            error.first_after = Millis::from_secs(after);
        })
    };
    let beside_old = |second| ServiceProcesses { is_old_running: true, ..refused(second, 9) };
    assert_eq!(watch(&mut baking(BAKE), NONE, |second| refused(second, 9)), "connection-errors");
    assert_eq!(watch(&mut baking(BAKE), NONE, |second| refused(second, 0)), "pause: errors");
    assert_eq!(watch(&mut baking(BAKE), NONE, beside_old), "pause: errors");
}

#[test]
fn error_of_the_old_release_is_listed_only_if_it_began_with_the_rollout() {
    let deploy = baking(BAKE);
    let sample = Sample::of(&deploy.world.tables, &deploy.head()).unwrap().unwrap();
    let counts = |new: u64, started_ago: u64| {
        let processes = ServiceProcesses {
            old_errors: Some(vec![KIND]),
            latest_old_errors: broken(20).new_errors.unwrap(),
            new_errors: (new > 0).then(Vec::new),
            shared_errors: broken(new).new_errors.unwrap(),
            ..Default::default()
        };
        let reports = [(0, ProcessReport { services: [(name("web"), processes)].into() })].into();
        let errors = new_errors(&sample, &reports, Millis::from_secs(started_ago));
        Vec::from_iter(errors.iter().flatten().map(|error| [error.old_count, error.count]))
    };
    assert_eq!(counts(7, 25), [[20, 7]]);
    assert_eq!(counts(0, 25), [[20, 0]], "during a migration, no new process runs yet");
    assert!(counts(7, 15).is_empty());
}

#[test]
fn errors_are_collected_again_when_requests_fail_within_three_days() {
    let deploy = second_deploy(2, "");
    let mut deployment = deploy.world.deployment();
    deployment.rollout = None;
    deployment.split = None;
    let past = deployment.history[0].clone();
    let after_days = |days: u64| Timestamp(past.at.0 + days * 86_400_000);
    assert_eq!(observed_late(&deployment, after_days(1)), None);

    deployment.failing = Some(FailingRequests {
        requests: 50,
        errors: 50,
        fault: RequestFault::Unknown,
        since: None,
        outage_at: None,
    });
    assert_eq!(observed_late(&deployment, after_days(1)), Some(past.rollout));
    assert_eq!(observed_late(&deployment, after_days(4)), None);
}

#[test]
fn large_fleet_is_sampled_and_stored_errors_are_not_swept() {
    let mut deploy = second_deploy(200, "waves = ['50%', '100%']");
    deploy.converge();
    let sample = Sample::of(&deploy.world.tables, &deploy.head()).unwrap().unwrap();
    assert_eq!(sample.targets.len(), 16);

    let errors = Digest::of(b"errors");
    deploy.world.ok(RolloutAction::RecordNewErrors { rollout: deploy.id, errors: Some(errors) });
    assert!(unnamed_content(&deploy.world.tables, vec![errors]).unwrap().is_empty());
}
