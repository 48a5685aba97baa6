//! Scheduled builds, verifications, and the labels and drains of runners.

use std::collections::BTreeMap;

use crate::{
    apply::testing::{FILE, World, artifact, name, request},
    build::{Build, BuildState, Cause, Resources, Verification},
    command::{BuildAction, FleetAction, PipelineAction},
    event::Subject,
    ids::BuildId,
    pipeline::{
        PipelineEdit,
        scheduling::{Cron, SchedulingEdit},
    },
    tables::key,
    units::Millis,
};

fn edit(scheduling: SchedulingEdit) -> PipelineAction {
    PipelineAction::Edit { name: name("shop"), edit: PipelineEdit { scheduling: scheduling.into(), ..PipelineEdit::default() } }
}

fn cron(expression: &str) -> PipelineAction {
    edit(SchedulingEdit { cron: Some(Cron { expression: expression.into(), ..Cron::default() }), ..SchedulingEdit::default() })
}

/// Requests the first commit again. None if that is refused.
fn repeat(world: &mut World, because: Cause) -> Option<BuildId> {
    let mut action = request(1);
    if let BuildAction::Request { cause, again, .. } = &mut action {
        (*cause, *again) = (because, true);
    }
    let Subject::Build(id) = world.try_apply(action).ok()?.outcome.subject else { panic!("not a build") };
    Some(id)
}

#[test]
fn scheduled_time_starts_one_build_whoever_asks_and_deploys_nothing() {
    let (mut world, mut file) = World::with_fleet(1, FILE);
    file.deploy.entry(name("production")).or_default().auto = vec!["main".into()];
    let after = |world: &World, millis| Cause::Schedule(Some(world.now.plus(Millis(millis))));
    world.ok(cron("@daily"));
    let (due, missed, far) = (after(&world, 1), after(&world, 2), after(&world, 86_400_000));
    let build = repeat(&mut world, due.clone()).unwrap();
    let next = after(&world, 1);
    assert_eq!(repeat(&mut world, next), Some(build), "scheduled builds do not pile up");
    let pushed = world.request(1);
    assert_ne!(pushed, build);
    world.ok(BuildAction::Cancel { build, why: None });
    let Subject::Build(retried) = world.ok(BuildAction::Retry { build }).outcome.subject else { panic!("not a build") };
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
fn verification_stands_in_for_no_build_and_is_not_superseded() {
    let (mut world, file) = World::with_fleet(1, FILE);
    let build = world.request(1);
    world.built(build, 1, &file);
    let cause = Cause::Verify(Verification { build, artifact: artifact(1).digest, runner: None }.into());
    let second = repeat(&mut world, cause.clone()).unwrap();
    assert_eq!(world.request(1), build);
    world.request(2);
    assert_eq!(world.get::<Build>(key(second.0)).state, BuildState::Queued);
    world.ok(BuildAction::Cancel { build: second, why: None });
    let Subject::Build(third) = world.ok(BuildAction::Retry { build: second }).outcome.subject else { panic!("not a build") };
    assert_eq!(world.get::<Build>(key(third.0)).cause, cause);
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
    assert_eq!(world.refused(edit(SchedulingEdit { hotfix, ..SchedulingEdit::default() })), "invalid");
}
