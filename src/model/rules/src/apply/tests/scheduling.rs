//! Scheduled builds, verifications, and the labels and drains of runners.

use std::collections::BTreeMap;

use swell_records::{
    build::{
        Build, BuildAction, BuildState, Cause, Phase, Resources, Runner, RunnerInfo, Verification,
    },
    fleet::FleetAction,
    pipeline::{
        PipelineAction, PipelineEdit,
        scheduling::{Cron, SchedulingEdit},
    },
    tables::key,
};
use swell_values::{
    ids::{BuildId, PipelineName},
    subject::Subject,
    testing::name,
    units::{Millis, Timestamp},
};

use super::builds::take;
use crate::testing::{FILE, World, artifact, phase_record, request};

fn edit(scheduling: SchedulingEdit) -> PipelineAction {
    PipelineAction::Edit {
        name: name("shop"),
        edit: PipelineEdit { scheduling: scheduling.into(), ..PipelineEdit::default() },
    }
}

fn cron(expression: &str) -> PipelineAction {
    edit(SchedulingEdit {
        cron: Some(Cron { expression: expression.into(), ..Cron::default() }),
        ..SchedulingEdit::default()
    })
}

/// Requests another build of the first commit. Returns `None` if the request is rejected.
fn repeat(world: &mut World, because: Cause) -> Option<BuildId> {
    let mut action = request(1);
    if let BuildAction::Request { cause, again, .. } = &mut action {
        *cause = because;
        *again = true;
    }
    let Subject::Build(id) = world.try_apply(action).ok()?.outcome.subject else {
        panic!("not a build")
    };
    Some(id)
}

#[test]
fn scheduled_time_starts_one_build_whoever_asks_and_deploys_nothing() {
    let (mut world, mut file) = World::with_fleet(1, FILE);
    file.deploy.entry(name("production")).or_default().auto = vec!["main".into()];
    let after = |world: &World, millis| Cause::Schedule(Some(world.now.plus(Millis(millis))));
    world.ok(cron("@daily"));

    let due = after(&world, 1);
    let missed = after(&world, 2);
    let far = after(&world, 86_400_000);
    let build = repeat(&mut world, due.clone()).unwrap();
    let next = after(&world, 1);
    assert_eq!(repeat(&mut world, next), Some(build), "scheduled builds do not pile up");

    let pushed = world.request(1);
    assert_ne!(pushed, build);
    world.ok(BuildAction::Cancel { build, why: None });
    let Subject::Build(retried) = world.ok(BuildAction::Retry { build }).outcome.subject else {
        panic!("not a build")
    };
    world.built(retried, 1, &file);
    assert!(world.rollouts().is_empty());

    world.built(pushed, 1, &file);
    assert_eq!(world.rollouts().len(), 1);
    world.wall_offset = 365 * 86_400_000;
    assert_eq!([due, missed, far].map(|cause| repeat(&mut world, cause)), [None; 3]);

    world.wall_offset = 0;
    world.now.0 += 60_000;
    world.ok(cron(""));
    let next = after(&world, 1);
    assert_eq!(repeat(&mut world, next), None);
}

#[test]
fn scheduled_time_is_served_from_its_first_millisecond() {
    let (mut world, _) = World::with_fleet(0, FILE);
    world.ok(cron("@daily"));
    // Each command comes a second after the one before.
    for (millis, is_served) in [(1001, false), (1000, true)] {
        let due = Cause::Schedule(Some(world.now.plus(Millis(millis))));
        assert_eq!(repeat(&mut world, due).is_some(), is_served, "{millis}");
    }
}

#[test]
fn scheduling_with_a_malformed_ref_or_too_many_branches_is_refused() {
    let (mut world, _) = World::with_fleet(0, FILE);
    let daily = |git_ref: &str| {
        let cron = Some(Cron {
            expression: "@daily".into(),
            git_ref: Some(git_ref.into()),
            ..Cron::default()
        });
        edit(SchedulingEdit { cron, ..SchedulingEdit::default() })
    };

    let hotfix = |count: usize| {
        let hotfix = Some((0..count).map(|number| format!("fix-{number}")).collect());
        edit(SchedulingEdit { hotfix, ..SchedulingEdit::default() })
    };
    for (good, wrong) in [(daily("main"), daily("main~1")), (hotfix(16), hotfix(17))] {
        world.ok(good);
        assert_eq!(world.refused(wrong), "invalid");
    }
}

#[test]
fn verification_stands_in_for_no_build_and_is_not_superseded() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let build = world.request(1);
    world.built(build, 1, &file);
    let cause =
        Cause::Verify(Verification { build, artifact: artifact(1).digest, runner: None }.into());
    let second = repeat(&mut world, cause.clone()).unwrap();
    assert_eq!(world.request(1), build);

    world.request(2);
    assert_eq!(world.get::<Build>(key(second.0)).state, BuildState::Queued);
    world.ok(BuildAction::Cancel { build: second, why: None });
    let Subject::Build(third) = world.ok(BuildAction::Retry { build: second }).outcome.subject
    else {
        panic!("not a build")
    };
    assert_eq!(world.get::<Build>(key(third.0)).cause, cause);
}

#[test]
fn verification_passes_only_with_the_same_artifact_and_makes_no_release() {
    let (mut world, file) = World::with_fleet(0, FILE);
    let first = world.request(1);
    world.built(first, 1, &file);
    let cause = Cause::Verify(
        Verification { build: first, artifact: artifact(1).digest, runner: None }.into(),
    );
    for (made, state) in [(1, BuildState::Passed), (2, BuildState::BuildFailed)] {
        let build = repeat(&mut world, cause.clone()).unwrap();
        take(&mut world, build, 1);
        for phase in Phase::ALL {
            world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
        }
        world.ok(BuildAction::Succeed {
            build,
            attempt: 1,
            artifact: artifact(made),
            file: Box::new(file.clone()),
            log: None,
        });
        let ended: Build = world.get(key(build.0));
        assert_eq!((ended.state, ended.release), (state, None));
    }
}

#[test]
fn runner_that_is_drained_or_lacks_a_label_is_assigned_nothing() {
    let (mut world, _) = World::with_fleet(0, FILE);
    let labels = |label: &str| Some(BTreeMap::from([(label.to_owned(), "yes".to_owned())]));
    let set = |labels, is_drained| FleetAction::EditRunner { name: name("r1"), labels, is_drained };
    let assign = BuildAction::Assign { build: world.request(1), runner: name("r1") };
    world.ok(edit(SchedulingEdit { runner_labels: labels("gpu"), ..SchedulingEdit::default() }));
    assert_eq!(world.refused(assign.clone()), "invalid");
    assert_eq!(world.refused(set(labels("arch"), None)), "invalid");

    world.ok(set(labels("gpu"), Some(true)));
    world.ok(FleetAction::RegisterRunner { name: name("r1"), info: Resources::default().into() });
    assert_eq!(world.refused(assign.clone()), "invalid", "a restart ends no drain");
    world.ok(set(None, Some(false)));
    world.ok(assign);
    assert_eq!(world.refused(FleetAction::RemoveRunner { name: name("r1") }), "runner_in_use");

    let hotfix = Some(["a*b".to_owned()].into());
    assert_eq!(
        world.refused(edit(SchedulingEdit { hotfix, ..SchedulingEdit::default() })),
        "invalid"
    );
}

#[test]
fn edit_of_a_runner_replaces_its_labels_and_keeps_what_it_registered() {
    let mut world = World::new();
    let info = RunnerInfo {
        resources: Resources::default(),
        arch: "riscv64".into(),
        is_pooled: true,
        is_launcher: false,
    };
    world.ok(FleetAction::RegisterRunner { name: name("r1"), info });
    for label in ["gpu", "ssd"] {
        let labels = Some(BTreeMap::from([(label.to_owned(), "yes".to_owned())]));
        world.ok(FleetAction::EditRunner { name: name("r1"), labels, is_drained: None });
    }

    let runner: Runner = world.get(key("r1"));
    assert!(runner.is_pooled);
    assert_eq!(runner.labels.into_keys().collect::<Vec<_>>(), ["arch", "os", "ssd"]);
}

#[test]
fn runner_remembers_the_32_pipelines_that_it_built_last() {
    for (others, oldest) in [(31_u64, 0), (32, 1)] {
        let (mut world, _) = World::with_fleet(0, FILE);
        let recent = (0..others)
            .map(|number| (name::<PipelineName>(&format!("p{number}")), Timestamp(number)))
            .collect();
        world.put(&Runner { recent, ..world.get(key("r1")) });
        let build = world.request(1);
        world.ok(BuildAction::Assign { build, runner: name("r1") });
        let recent = world.get::<Runner>(key("r1")).recent;
        assert_eq!(
            (recent.len(), recent.into_values().min()),
            (32, Some(Timestamp(oldest))),
            "{others}"
        );
    }
}
