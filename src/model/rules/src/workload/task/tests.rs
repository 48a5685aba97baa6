//! Tests tasks that run before and after a rollout, as a gate, and on a schedule.

use swell_pipeline_file::PipelineFile;
use swell_records::{
    fleet::{EnvironmentAction, FleetAction, outdated::Machine},
    rollout::{Purpose, RolloutAction},
    task::{Decision, TaskAction, TaskExit, TaskHistory, TaskState},
};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    principal::Role,
    testing::name,
    units::{Millis, Timestamp},
};
use swell_wire::task::messages::OutputPart;

use super::decide::{TaskWait, waits_for};
use crate::testing::World;

const OK: TaskExit = TaskExit::Status(0);

fn world(deploy: &str, task: &str) -> (World, PipelineFile) {
    let file = format!(
        "service.app.command = ['app']\n[task.job]\ncommand = ['job']\n{task}\n[deploy.production]\n{deploy}"
    );
    World::with_fleet(3, &file)
}

fn deploy(world: &mut World, commit: u8, file: &PipelineFile) -> (RolloutId, ReleaseId) {
    let release = world.release(commit, file);
    (world.start(&release, Purpose::Deploy).unwrap(), release)
}

fn history(world: &World) -> TaskHistory {
    TaskHistory::load(&world.tables, &name("shop"), &name("production")).unwrap()
}

#[test]
fn task_runs_on_a_target_that_awaits_its_upgrade() {
    let (mut world, file) = world("", "");
    let id = deploy(&mut world, 1, &file).0;
    world.drive(id);
    let machine = Machine::Target(0);
    world.ok(FleetAction::RecordVersion { machine, is_outdated: true });

    world.ok(TaskAction::Request {
        environment: name("production"),
        pipeline: name("shop"),
        task: None,
        command: vec!["true".into()],
        service: None,
        timeout: None,
        target: None,
        input: Default::default(),
    });
    assert_eq!(world.runs()[0].target_index(), Some(0));
}

#[test]
fn migration_runs_before_any_target_changes_and_once_for_each_build() {
    let (mut world, file) = world("before = 'job'", "");
    let (id, release) = deploy(&mut world, 1, &file);
    assert_eq!((world.drive(id), world.rollout(id).counts.changed), ("task", 0));
    assert_eq!(
        world.refused(RolloutAction::Promote {
            rollout: id,
            force: true,
            why: Some("hurry".into())
        }),
        "migration_pending"
    );
    world.finish_run(OK);
    assert_eq!(world.drive(id), "deployed");

    let again = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!((world.drive(again), world.runs().len()), ("deployed", 1));
    world.ok(EnvironmentAction::Undeploy {
        name: name("production"),
        pipeline: name("shop"),
        why: None,
    });
    let back = world.start(&release, Purpose::Deploy).unwrap();
    assert_eq!((world.drive(back), world.runs().len()), ("deployed", 0));
}

#[test]
fn failed_migration_changes_no_target_and_quarantines_nothing_also_if_irreversible() {
    let (mut world, file) = world("before = 'job'\nirreversible = true", "");
    let (id, release) = deploy(&mut world, 1, &file);
    world.finish_run(TaskExit::Status(1));
    assert_eq!((world.drive(id), world.rollout(id).counts.changed), ("rolled-back", 0));
    assert!(!world.deployment().is_quarantined(&release));
}

#[test]
fn unknown_migration_waits_for_a_person_and_keeps_later_ones_waiting() {
    let (mut world, file) = world("before = 'job'", "");
    let (first, _) = deploy(&mut world, 1, &file);
    // Nobody asked for this stop.
    let run = world.finish_run(TaskExit::Stopped);
    assert_eq!(world.drive(first), "task-unknown");
    world.ok(RolloutAction::Abort { rollout: first, why: None });

    let (second, _) = deploy(&mut world, 2, &file);
    assert_eq!((world.drive(second), world.runs()[1].target.clone()), ("task-unknown", None));
    world.ok(TaskAction::Resolve {
        id: run,
        decision: Decision::Succeeded,
        why: "the table is there".into(),
    });
    world.ok(TaskAction::Advance { id: world.runs()[1].id });
    world.finish_run(OK);
    assert_eq!(world.drive(second), "deployed");
}

#[test]
fn abort_lets_a_migration_end_and_the_same_build_takes_it_over() {
    let (mut world, file) = world("before = 'job'", "");
    let (first, release) = deploy(&mut world, 1, &file);
    let run = world.start_run();
    world.ok(RolloutAction::Abort { rollout: first, why: None });
    assert!(!world.runs()[0].is_stopping);
    let second = world.start(&release, Purpose::Deploy).unwrap();
    world.end_run(run, OK);
    assert_eq!((world.drive(second), world.runs().len()), ("deployed", 1));
}

#[test]
fn stopped_migration_needs_a_person_unless_it_is_safe_to_repeat() {
    for (task, end) in [("", "task-unknown"), ("idempotent = true", "rolled-back")] {
        let (mut world, file) = world("before = 'job'", task);
        let (id, _) = deploy(&mut world, 1, &file);
        let run = world.start_run();
        world.ok(TaskAction::Cancel { id: run, why: None });
        world.end_run(run, TaskExit::Stopped);
        assert_eq!(world.drive(id), end);
    }
}

#[test]
fn idempotent_task_starts_three_times_before_a_person_decides() {
    let (mut world, file) = world("before = 'job'", "idempotent = true");
    let (id, _) = deploy(&mut world, 1, &file);
    let waits = [(); 3].map(|()| (world.finish_run(TaskExit::Vanished), world.drive(id)).1);
    assert_eq!(waits, ["task", "task", "task-unknown"]);
}

#[test]
fn failing_after_task_or_command_gate_takes_the_release_back() {
    for step in ["after = 'job'", "waves = ['100%']\ngates = [{ command = ['check'] }]"] {
        let (mut world, file) = world(step, "");
        let (good, stable) = deploy(&mut world, 1, &file);
        assert_eq!((world.drive(good), world.rollout(good).counts.healthy), ("task", 3), "{step}");
        world.finish_run(OK);
        assert_eq!(world.drive(good), "deployed");
        let (bad, _) = deploy(&mut world, 2, &file);
        world.drive(bad);
        if step.starts_with("after") {
            assert_eq!(
                world.refused(RolloutAction::Promote { rollout: bad, force: false, why: None }),
                "needs_force"
            );
        }
        world.finish_run(TaskExit::Status(2));
        assert_eq!((world.drive(bad), world.assigned(0)), ("rolled-back", Some(stable)), "{step}");
    }
}

#[test]
fn rollback_runs_no_migration_and_knows_those_since_its_release() {
    let (mut world, file) = world("before = 'job'", "");
    let releases = [1, 2, 3].map(|commit| {
        let (id, release) = deploy(&mut world, commit, &file);
        world.finish_run(OK);
        world.drive(id);
        release
    });
    let back = world.start(&releases[0], Purpose::Rollback).unwrap();
    assert_eq!((world.drive(back), world.runs().len()), ("deployed", 3));
    let since: Vec<_> =
        history(&world).migrations_since(&releases[0]).map(|done| done.release.clone()).collect();
    assert_eq!(since, releases[1..]);
}

#[test]
fn each_due_time_gets_one_run_and_never_two_at_once() {
    let (mut world, file) = world("", "cron = '* * * * *'");
    let (id, _) = deploy(&mut world, 1, &file);
    world.drive(id);
    let served = |world: &World| history(world).schedules["job"].served_until;
    let serve = |after: Timestamp| TaskAction::RunScheduled {
        environment: name("production"),
        pipeline: name("shop"),
        task: "job".into(),
        after,
        due: Ok(after.plus(Millis(1000))),
    };
    for due in 1..=25 {
        let after = served(&world);
        world.ok(serve(after));
        world.ok(serve(served(&world)));
        let run = world.finish_run(OK);
        world.ok(serve(after));
        assert_eq!((run.0, world.runs().last().unwrap().id), (due, run));
    }
    assert_eq!(world.runs().len(), 20);

    world.ok(serve(served(&world)));
    let undeploy =
        EnvironmentAction::Undeploy { name: name("production"), pipeline: name("shop"), why: None };
    world.finish_run(TaskExit::Signal(9));
    assert!(
        world.runs().last().is_some_and(|run| run.state == TaskState::Unknown && !run.is_open())
    );
    world.ok(serve(served(&world)));
    world.start_run();
    world.ok(undeploy);
    assert_eq!((world.runs().len(), history(&world).schedules.len()), (0, 0));
}

#[test]
fn only_the_agent_of_its_target_starts_a_run_and_only_with_one_claim() {
    let (mut world, file) = world("before = 'job'", "");
    deploy(&mut world, 1, &file);
    let run = world.runs().remove(0);
    let other = if run.target_index() == Some(0) { "web-1" } else { "web-0" };
    let start = |claim| move |attempt| TaskAction::Start { id: run.id, attempt, claim };
    assert!(world.by(Role::Agent, other, start(1)(run.attempt)).is_err());
    let answers = [1, 1, 2].map(|claim| world.as_agent(run.id, start(claim)).is_ok());
    assert_eq!((answers, world.runs()[0].starts), ([true, true, false], 1));
}

#[test]
fn output_keeps_its_end_and_its_offsets() {
    let mut output = OutputPart::default();
    (0..100_000).for_each(|line| output.append(format!("line {line:05}\n").as_bytes()));
    assert_eq!((output.end(), output.page(0).offset), (1_100_000, 1_100_000 - (512 << 10)));
    assert_eq!(output.page(1_099_989).bytes, b"line 99999\n");
    assert!(
        output.last_lines().starts_with("line 998") && output.last_lines().ends_with("line 99999")
    );
}

#[test]
fn scheduled_run_on_a_lost_target_ends_if_it_is_idempotent_or_the_target_is_removed() {
    for idempotent in [true, false] {
        let (mut world, file) =
            world("", &format!("cron = '* * * * *'\nidempotent = {idempotent}"));
        let (rollout, _) = deploy(&mut world, 1, &file);
        world.drive(rollout);
        let after = history(&world).schedules["job"].served_until;
        world.ok(TaskAction::RunScheduled {
            environment: name("production"),
            pipeline: name("shop"),
            task: "job".into(),
            after,
            due: Ok(after.plus(Millis(1000))),
        });
        let id = world.start_run();
        assert_eq!(world.runs()[0].target_index(), Some(0));

        world.connect(1, &[1, 2].into());
        world.ok(FleetAction::DeclareLost { targets: [0].into() });
        world.ok(TaskAction::Advance { id });
        world.ok(TaskAction::Advance { id });
        if idempotent {
            assert_eq!(world.runs()[0].target_index(), Some(1));
            continue;
        }

        assert_eq!(history(&world).open, [id], "its command may still run");
        world.ok(FleetAction::Remove { name: name("web-0") });
        world.ok(TaskAction::Advance { id });
        assert!(history(&world).open.is_empty());
    }
}

#[test]
fn queued_run_names_the_absent_target_that_has_its_data() {
    let file = "[service.db]\ncommand = ['db']\ndata = ['rows']\ninstances = 1";
    let (mut world, file) = World::with_fleet(1, file);
    world.deployed(1, &file);
    world.ok(FleetAction::Drain { name: name("web-0"), why: None, allow_outage: true });
    world.ok(TaskAction::Request {
        environment: name("production"),
        pipeline: name("shop"),
        task: None,
        command: vec!["dump".into()],
        service: None,
        timeout: None,
        target: None,
        input: None,
    });
    let wait = waits_for(&world.tables, &world.runs()[0]).unwrap();
    assert_eq!(wait, Some(TaskWait::Data(name("web-0"))));
}
