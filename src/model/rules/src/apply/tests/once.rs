//! Runners that take only one build, and the launchers that start them.

use std::collections::BTreeSet;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{AttemptEnd, BuildAction, BuildFailure, Phase, Resources, Runner, RunnerInfo},
    fleet::FleetAction,
    identity::{Applicant, IdentityAction},
    pipeline::Pipeline,
    tables::{ReadTables as _, key},
    token::{Token, TokenAction},
};
use swell_values::{
    ids::{BuildId, RunnerName},
    principal::Role,
    testing::name,
    units::ByteSize,
};
use swell_wire::build::messages::PoolAdvice;

use crate::{
    authentication::identity::testing::{id, join, join_token, uses},
    build::{pool::advise_pools, queue::scheduler_input, schedule::SchedulerInput},
    testing::{FILE, World, artifact, lost, phase_record},
};

/// Resources that are enough for several builds at once.
const LARGE: Resources = Resources { cpu_millis: 8000, memory: ByteSize(16 << 30) };

fn join_as_vm(secret: u64, key: u64, once: bool) -> IdentityAction {
    join(secret, key, Applicant::Runner { name: "vm".into(), once })
}

fn register(runner: &str, is_launcher: bool) -> FleetAction {
    let info = RunnerInfo { is_pooled: is_launcher, is_launcher, ..RunnerInfo::from(LARGE) };
    FleetAction::RegisterRunner { name: name(runner), info }
}

fn assign(build: BuildId, runner: &str) -> BuildAction {
    BuildAction::Assign { build, runner: name(runner) }
}

/// Two queued builds that may run at once, and the runner `vm`, which joined for one build with the
/// token 1 and the key 10.
fn joined() -> (World, PipelineFile, [BuildId; 2]) {
    let (mut world, file) = World::with_fleet(0, FILE);
    let pipeline = Pipeline { concurrency: 9, supersede: false, ..world.get(key("shop")) };
    world.put(&pipeline);
    world.ok(join_token(1, Role::Runner, uses(1)));
    world.ok(join_as_vm(1, 10, true));
    world.ok(register("vm", false));
    let builds = [world.request(1), world.request(2)];
    (world, file, builds)
}

fn input(world: &World, connected: &[&str]) -> SchedulerInput {
    let connected: BTreeSet<RunnerName> = connected.iter().map(|runner| name(runner)).collect();
    scheduler_input(&world.tables, &connected).unwrap()
}

#[track_caller]
fn assert_gone(world: &mut World) {
    assert_eq!(world.tables.get::<Runner>(&key("vm")).unwrap(), None);
    assert!(world.get::<Token>(key(id(10).0)).is_revoked);
    assert_eq!(world.refused(register("vm", false)), "token_revoked");
    assert!(world.try_apply(join_as_vm(1, 11, false)).is_err(), "its join token is used up");
}

#[test]
fn runner_for_one_build_gets_no_second_whatever_it_registers() {
    let (mut world, _, [first, second]) = joined();
    assert_eq!(input(&world, &["vm"]).schedule().assign, [(first, name::<RunnerName>("vm"))]);
    world.ok(assign(first, "vm"));
    world.ok(join_as_vm(1, 10, false));
    world.ok(register("vm", true));
    assert!(!world.get::<Runner>(key("vm")).is_pooled);
    world.ok(register("vm", false));
    assert!(input(&world, &["vm"]).schedule().assign.is_empty());
    assert_eq!(world.refused(assign(second, "vm")), "invalid");
}

#[test]
fn runner_for_one_build_is_revoked_and_removed_however_its_attempt_ends() {
    let failure = BuildFailure {
        phase: Phase::Package,
        reason: "exit 1".into(),
        hint: String::new(),
        output: String::new(),
    };
    let failed = AttemptEnd::Failed(failure.clone());
    let timed_out = AttemptEnd::TimedOut(failure);

    for end in [AttemptEnd::Succeeded, failed, timed_out, lost(), AttemptEnd::Canceled] {
        let (mut world, file, [build, _]) = joined();
        world.ok(assign(build, "vm"));
        world.ok(BuildAction::Acknowledge { build, attempt: 1, unisolated: None });
        for phase in Phase::ALL {
            world.ok(BuildAction::RecordPhase { build, attempt: 1, phase: phase_record(phase) });
        }

        if end == AttemptEnd::Canceled {
            world.ok(BuildAction::Cancel { build, why: None });
        }
        assert!(!world.get::<Token>(key(id(10).0)).is_revoked, "it has its log to upload");

        world.ok(match end {
            AttemptEnd::Succeeded => BuildAction::Succeed {
                build,
                attempt: 1,
                artifact: artifact(1),
                file: Box::new(file),
                log: None,
            },
            end => BuildAction::EndAttempt { build, attempt: 1, end, log: None },
        });
        assert_gone(&mut world);
    }
}

#[test]
fn runner_for_one_build_that_is_removed_without_one_is_revoked() {
    let (mut world, ..) = joined();
    world.ok(FleetAction::RemoveRunner { name: name("vm") });
    assert_gone(&mut world);
}

#[test]
fn runner_for_one_build_needs_a_token_with_one_use_and_a_name_without_attempts() {
    let (mut world, _, [build, _]) = joined();
    world.ok(assign(build, "vm"));
    world.ok(TokenAction::Revoke { token: id(10), why: None });
    world.ok(join_token(2, Role::Runner, uses(2)));
    assert_eq!(world.refused(join_as_vm(2, 11, true)), "invalid");
    world.ok(join_token(3, Role::Runner, uses(1)));
    assert_eq!(world.refused(join_as_vm(3, 11, true)), "runner_in_use");
}

#[test]
fn launcher_takes_no_build_and_asks_for_one_machine_for_each() {
    let (mut world, _, [first, second]) = joined();
    world.ok(register("host", true));
    assert_eq!(world.refused(assign(first, "host")), "invalid");
    let advice = |world: &World, connected: &[&str]| {
        Vec::from_iter(advise_pools(&input(world, connected)).into_values())
    };
    assert_eq!(advice(&world, &["host"]), [PoolAdvice::Grow(2)]);
    assert_eq!(advice(&world, &["host", "vm"]), [PoolAdvice::Grow(2)]);

    world.ok(assign(first, "vm"));
    assert_eq!(
        advice(&world, &["host", "vm"]),
        [PoolAdvice::Grow(2)],
        "a used machine is no capacity"
    );
    world.ok(BuildAction::Cancel { build: second, why: None });
    assert_eq!(advice(&world, &["host", "vm"]), [PoolAdvice::Stay]);
}
