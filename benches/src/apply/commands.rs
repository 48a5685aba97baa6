//! The commands that are measured, in the order in which they are applied.

use anyhow::Result;
use swell_records::{
    build::{AttemptEnd, BuildAction, Cause, Phase, PhaseRecord, Resources},
    command::{Action, ClusterAction},
    fleet::{EnvironmentAction, FleetAction, TargetInfo, observation::AssignedBy},
    pipeline::PipelineAction,
    repository::{RefUpdate, RepositoryAction},
    rollout::RolloutAction,
};
use swell_values::{
    digest::Digest,
    ids::Epoch,
    units::{ByteSize, Millis, Timestamp},
};

use super::world::{
    ENVIRONMENT, PIPELINE, World, artifact, commit, create_environment, create_pipeline, file,
    import, info,
};

/// What the cost of a command may grow with.
pub enum Growth {
    None,
    /// The size of the environment, because the command changes or checks all its targets.
    Environment,
}

/// Prepares a cluster for a command, and returns that command.
type Prepare = fn(&mut World) -> Result<Action>;

const RUNNER: &str = "runner";
const MAIN: &str = "refs/heads/main";

pub const COMMANDS: &[(&str, Growth, Prepare)] = &[
    ("begin an epoch", Growth::None, |_| {
        ok(ClusterAction::BeginEpoch { epoch: Epoch(2), server: 1 })
    }),
    ("create a repository", Growth::None, |_| {
        ok(RepositoryAction::Create {
            name: "site".parse()?,
            default_branch: "main".into(),
            team: None,
        })
    }),
    ("push", Growth::None, |_| {
        let updates = vec![RefUpdate {
            name: MAIN.into(),
            old: None,
            new: Some(commit(1)?),
            is_forced: false,
        }];
        ok(RepositoryAction::Push {
            repository: "site".parse()?,
            updates,
            bundle: Some((Digest::of(b"bundle"), ByteSize(77))),
        })
    }),
    ("create a pipeline", Growth::None, |_| ok(create_pipeline("blog")?)),
    ("remove a pipeline", Growth::None, |_| ok(PipelineAction::Remove { name: "blog".parse()? })),
    ("register a runner", Growth::None, |_| {
        let resources = Resources { cpu_millis: 64_000, memory: ByteSize(256 << 30) };
        ok(FleetAction::RegisterRunner { name: RUNNER.parse()?, info: resources.into() })
    }),
    ("request a build", Growth::None, |_| ok(request(2)?)),
    ("assign a build", Growth::None, |world| {
        ok(BuildAction::Assign { build: world.build, runner: RUNNER.parse()? })
    }),
    ("acknowledge a build", Growth::None, |world| {
        ok(BuildAction::Acknowledge { build: world.build, attempt: 1, unisolated: None })
    }),
    ("record a phase", Growth::None, |world| ok(record_phase(world, Phase::ALL[0]))),
    ("finish a build", Growth::None, |world| {
        Phase::ALL[1..].iter().try_for_each(|phase| world.apply(record_phase(world, *phase)))?;
        ok(BuildAction::Succeed {
            build: world.build,
            attempt: 1,
            artifact: artifact(2),
            file: file()?,
            log: None,
        })
    }),
    ("cancel a build", Growth::None, |world| {
        world.apply(request(9)?)?;
        world.apply(BuildAction::Assign { build: world.build, runner: RUNNER.parse()? })?;
        world.apply(BuildAction::Acknowledge {
            build: world.build,
            attempt: 1,
            unisolated: None,
        })?;
        ok(BuildAction::Cancel { build: world.build, why: None })
    }),
    ("end an attempt", Growth::None, |world| {
        ok(BuildAction::EndAttempt {
            build: world.build,
            attempt: 1,
            end: AttemptEnd::Canceled,
            log: None,
        })
    }),
    ("import an artifact", Growth::None, |_| ok(import(3)?)),
    ("join", Growth::None, |world| ok(FleetAction::Join { info: newcomer(world)? })),
    ("join with a new agent", Growth::None, |world| {
        ok(FleetAction::Join { info: TargetInfo { agent_version: "1".into(), ..newcomer(world)? } })
    }),
    ("cordon", Growth::None, |world| {
        ok(FleetAction::Cordon { name: newcomer(world)?.name, why: "measured".into() })
    }),
    ("uncordon", Growth::None, |world| ok(FleetAction::Uncordon { name: newcomer(world)?.name })),
    ("record presence", Growth::None, |world| {
        world.apply(FleetAction::RecordPresence {
            server: 1,
            connected: [world.fleet].into(),
            disconnected: [].into(),
        })?;
        ok(FleetAction::RecordPresence {
            server: 1,
            connected: [].into(),
            disconnected: [world.fleet].into(),
        })
    }),
    ("declare a target lost", Growth::None, |world| {
        ok(FleetAction::DeclareLost { targets: [world.fleet].into() })
    }),
    ("remove a target", Growth::None, |world| {
        ok(FleetAction::Remove { name: newcomer(world)?.name })
    }),
    ("create an environment", Growth::Environment, |_| ok(create_environment("staging")?)),
    ("freeze", Growth::None, |_| {
        ok(EnvironmentAction::Freeze { name: ENVIRONMENT.parse()?, why: "measured".into() })
    }),
    ("unfreeze", Growth::None, |_| ok(EnvironmentAction::Unfreeze { name: ENVIRONMENT.parse()? })),
    ("create a rollout", Growth::None, |_| ok(World::deploy(2)?)),
    ("start a rollout", Growth::Environment, |world| ok(world.start()?)),
    ("change the first target", Growth::None, |world| ok(world.change(0..1))),
    ("change all targets", Growth::Environment, |world| ok(world.change(2..world.members - 1))),
    ("change one target while all are starting", Growth::Environment, |world| {
        ok(world.change(1..2))
    }),
    ("record 100 reports", Growth::None, |world| ok(world.healthy(0..100, AssignedBy::Change)?)),
    ("record elapsed time", Growth::None, |world| {
        let rollout = world.rollout;
        let clock_starts = world.head()?.clock_starts();
        ok(RolloutAction::RecordElapsed {
            rollout,
            wave: 0,
            step: 0,
            clock_starts,
            elapsed: Millis(5000),
        })
    }),
    ("pause", Growth::None, |world| ok(RolloutAction::Pause { rollout: world.rollout, why: None })),
    ("resume", Growth::None, |world| ok(RolloutAction::Resume { rollout: world.rollout })),
    ("change the last target", Growth::None, |world| {
        world.converge(AssignedBy::Change)?;
        ok(world.change(world.members - 1..world.members))
    }),
    ("abort", Growth::None, |world| ok(RolloutAction::Abort { rollout: world.rollout, why: None })),
    ("revert one target", Growth::None, |world| {
        world.converge(AssignedBy::Change)?;
        ok(RolloutAction::RevertTargets { rollout: world.rollout, targets: [0].into() })
    }),
    ("revert all targets", Growth::Environment, |world| {
        ok(RolloutAction::RevertTargets {
            rollout: world.rollout,
            targets: (1..world.members).collect(),
        })
    }),
    ("finish a rollback", Growth::Environment, |world| {
        world.converge(AssignedBy::Revert)?;
        ok(RolloutAction::FinishRollback { rollout: world.rollout, unreachable: [].into() })
    }),
    ("clear a quarantine", Growth::None, |world| {
        ok(EnvironmentAction::ClearQuarantine {
            name: ENVIRONMENT.parse()?,
            release: world.head()?.release,
        })
    }),
    ("record the last verdict", Growth::Environment, |world| ok(world.roll_out(3)?)),
];

fn ok(action: impl Into<Action>) -> Result<Action> {
    Ok(action.into())
}

/// The target that joins the environment last.
fn newcomer(world: &World) -> Result<TargetInfo> {
    info(world.fleet, ENVIRONMENT)
}

fn request(number: u8) -> Result<BuildAction> {
    let pipeline = PIPELINE.parse()?;
    let commit = commit(number)?;
    let resources = Resources::default();
    Ok(BuildAction::Request {
        pipeline,
        commit,
        git_ref: MAIN.into(),
        cause: Cause::Push,
        again: false,
        no_cache: false,
        resources,
    })
}

fn record_phase(world: &World, phase: Phase) -> BuildAction {
    let started_at = Timestamp(1);
    let ended_at = Some(Timestamp(2));
    let phase = PhaseRecord {
        phase,
        started_at,
        ended_at,
        skipped: false,
        exit_code: Some(0),
        memory_peak: None,
        cpu_time: None,
    };
    BuildAction::RecordPhase { build: world.build, attempt: 1, phase }
}
