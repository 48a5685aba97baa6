//! Reads and writes state for the simulation. No other file of the simulation depends on how
//! rollouts, memberships and presence are stored.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_records::{
    accessory::ApplyAccessory,
    build::{Build, OpenBuild},
    cluster::Cluster,
    command::Action,
    fleet::{self, Environment, FleetAction, Presence, Target, TargetByName},
    health::HealthState,
    pipeline::Pipeline,
    restore::Consent,
    rollout::{
        BlockReason, DeployOptions, Deployment, OpenRollout, Purpose, Rollout, RolloutAction,
        RolloutHead, WaitReason, deployment_key,
    },
    tables::{Key, MemoryTables, ReadTables, Scan, key},
    task::{OpenTask, TaskRun},
};
use swell_rules::{
    context::Applied,
    monitoring::health::DeploymentHealth,
    rollout::decide::{Next, start_or_reject},
    testing::World,
};
use swell_values::{
    digest::Digest,
    ids::{BuildId, DeploymentId, EnvironmentName, PipelineName, ReleaseId, RolloutId, TargetName},
    subject::Subject,
    testing::name,
};

/// Limit for scans. It exceeds the number of records of any kind in a history.
const ALL: usize = 10_000;

pub fn cluster(tables: &MemoryTables) -> Cluster {
    tables.get(&Key::all()).unwrap().unwrap_or_default()
}

pub fn rollout(tables: &MemoryTables, id: RolloutId) -> Rollout {
    Rollout::load(tables, id).unwrap().unwrap()
}

/// Overwrites a rollout, for planted bugs.
pub fn put_rollout(world: &mut World, rollout: &Rollout) {
    world.store(rollout.clone());
}

pub fn rollout_heads(tables: &MemoryTables) -> impl Iterator<Item = &RolloutHead> {
    tables.records()
}

pub fn open_rollouts(tables: &MemoryTables) -> Vec<Rollout> {
    tables.records().map(|open: &OpenRollout| rollout(tables, open.rollout)).collect()
}

pub fn open_heads(tables: &MemoryTables) -> impl Iterator<Item = &RolloutHead> {
    tables.records().map(|open: &OpenRollout| tables.find(&key(open.rollout.0)).unwrap())
}

/// The runs of tasks that have not ended, oldest first.
pub fn open_runs(tables: &MemoryTables) -> Vec<TaskRun> {
    tables.records().filter_map(|open: &OpenTask| tables.find(&key(open.id.0))).cloned().collect()
}

/// The deployment of the accessory that `request` is about.
pub fn accessory_of(request: &ApplyAccessory) -> DeploymentId {
    let DeploymentId { pipeline, environment } = &request.deployment;
    DeploymentId::new(&pipeline.with_accessory(&request.accessory).unwrap(), environment)
}

pub fn health(tables: &MemoryTables, deployment: &Deployment) -> HealthState {
    DeploymentHealth::of(tables, deployment, &connected_targets(tables)).unwrap().state()
}

/// Whether state keeps the reports on `deployment`. It drops those on a pipeline or an environment
/// that was removed or renamed.
pub fn keeps_reports(tables: &MemoryTables, deployment: &DeploymentId) -> bool {
    tables.find::<Pipeline>(&key(deployment.pipeline.owner().as_str())).is_some()
}

pub fn open_builds(tables: &MemoryTables) -> Vec<&Build> {
    tables.records().map(|open: &OpenBuild| tables.find(&key(open.build.0)).unwrap()).collect()
}

pub fn deployments(tables: &MemoryTables) -> Vec<Deployment> {
    tables.scan(&Scan::all(), ALL).unwrap()
}

pub fn deployment(
    tables: &MemoryTables,
    environment: &EnvironmentName,
    pipeline: &PipelineName,
) -> Option<Deployment> {
    tables.get(&deployment_key(environment, pipeline)).unwrap()
}

/// The deployments, each with its running rollout if it has one.
pub fn deployments_at_work(
    tables: &MemoryTables,
) -> impl Iterator<Item = (&Deployment, Option<Rollout>)> {
    tables.records().map(|deployment: &Deployment| {
        (deployment, deployment.rollout.map(|id| rollout(tables, id)))
    })
}

pub fn deployments_in_use(tables: &MemoryTables) -> impl Iterator<Item = &Deployment> {
    tables.records::<Deployment>().filter(|deployment| deployment.is_in_use())
}

pub fn members(tables: &MemoryTables, environment: &EnvironmentName) -> RoaringBitmap {
    fleet::members(tables, environment).unwrap()
}

pub fn targets(tables: &MemoryTables) -> Vec<&Target> {
    tables.records().collect()
}

pub fn target_number(tables: &MemoryTables, name: &TargetName) -> Option<u32> {
    tables.find::<TargetByName>(&key(name.as_str())).map(|known| known.index)
}

pub fn connected_targets(tables: &MemoryTables) -> RoaringBitmap {
    fleet::connected(tables).unwrap()
}

pub fn lost_targets(tables: &MemoryTables) -> RoaringBitmap {
    fleet::lost(tables).unwrap()
}

/// The targets that are connected to `server`.
pub fn connected_to(tables: &MemoryTables, server: u64) -> RoaringBitmap {
    let own = tables.records::<Presence>().filter(|presence| presence.server == server);
    own.fold(RoaringBitmap::new(), |all, presence| all | presence.connected.bitmap(presence.chunk))
}

/// The action by which `server` reports that exactly `connected` are connected to it.
pub fn presence(tables: &MemoryTables, server: u64, connected: RoaringBitmap) -> FleetAction {
    let before = connected_to(tables, server);
    FleetAction::RecordPresence {
        server,
        connected: &connected - &before,
        disconnected: before - connected,
    }
}

/// The server that `action` is about, and the targets that are connected to that server afterward.
/// `before` returns the targets that were connected to a server before the action.
pub fn presence_after(
    action: &FleetAction,
    before: impl Fn(u64) -> RoaringBitmap,
) -> Option<(u64, RoaringBitmap)> {
    match action {
        FleetAction::RecordPresence { server, connected, disconnected } => {
            Some((*server, (before(*server) - disconnected) | connected))
        }
        _ => None,
    }
}

pub fn start(environment: EnvironmentName, release: ReleaseId, purpose: Purpose) -> RolloutAction {
    start_with(environment, release, purpose, None)
}

/// Like [`start`], with the answers that the first deploy after a restore needs.
pub fn start_with(
    environment: EnvironmentName,
    release: ReleaseId,
    purpose: Purpose,
    consent: Option<Consent>,
) -> RolloutAction {
    RolloutAction::Create {
        environment,
        release,
        purpose,
        why: None,
        if_plan: None,
        force: false,
        options: DeployOptions { consent, ..DeployOptions::default() },
    }
}

/// Adds the starting action to `next` if the rollout waits only for its plan.
pub fn with_plan(tables: &MemoryTables, rollout: &Rollout, mut next: Next) -> Next {
    if next.waits_for == Some(WaitReason::Blocked(BlockReason::Planning)) {
        next.action = Some(
            start_or_reject(tables, rollout, Digest::of(&rollout.id.0.to_le_bytes())).unwrap(),
        );
    }
    next
}

/// Whether an action begins a rollout, or ends it before it began.
pub fn begins(action: &RolloutAction) -> bool {
    matches!(action, RolloutAction::Start { .. } | RolloutAction::Reject { .. })
}

/// The rollout that an action is about.
pub fn rollout_of(action: &Action) -> Option<RolloutId> {
    let Action::Rollout(action) = action else { return None };
    Some(match action {
        RolloutAction::Create { .. }
        | RolloutAction::Reconfigure { .. }
        | RolloutAction::ApplyAccessory(_) => return None,
        RolloutAction::StartAccessories { rollout }
        | RolloutAction::Rehearse { rollout }
        | RolloutAction::EndHold { rollout }
        | RolloutAction::TakeSnapshots { rollout }
        | RolloutAction::Start { rollout, .. }
        | RolloutAction::Reject { rollout, .. }
        | RolloutAction::AssignTargets { rollout, .. }
        | RolloutAction::RecordElapsed { rollout, .. }
        | RolloutAction::RecordVerdict { rollout, .. }
        | RolloutAction::ReplaceCanary { rollout }
        | RolloutAction::Warn { rollout, .. }
        | RolloutAction::RecordNewErrors { rollout, .. }
        | RolloutAction::BeginRound { rollout, .. }
        | RolloutAction::Watch { rollout, .. }
        | RolloutAction::ShortenBake { rollout, .. }
        | RolloutAction::PassFix { rollout, .. }
        | RolloutAction::RevertTargets { rollout, .. }
        | RolloutAction::FinishRollback { rollout, .. }
        | RolloutAction::Pause { rollout, .. }
        | RolloutAction::Resume { rollout }
        | RolloutAction::Abort { rollout, .. }
        | RolloutAction::SkipBakes { rollout, .. }
        | RolloutAction::Promote { rollout, .. } => *rollout,
    })
}

fn subjects(applied: &Applied) -> impl Iterator<Item = &Subject> {
    applied
        .events
        .iter()
        .map(|event| &event.subject)
        .chain(&applied.outcome.created)
        .chain([&applied.outcome.subject])
}

/// The rollouts that a command changed.
pub fn changed_rollouts(applied: &Applied) -> BTreeSet<RolloutId> {
    let id = |subject: &Subject| if let Subject::Rollout(id) = subject { Some(*id) } else { None };
    subjects(applied).filter_map(id).collect()
}

/// The builds that a command changed.
pub fn changed_builds(applied: &Applied) -> BTreeSet<BuildId> {
    let id = |subject: &Subject| if let Subject::Build(id) = subject { Some(*id) } else { None };
    subjects(applied).filter_map(id).collect()
}

/// Every pipeline and its accessory in every environment, deployed or not.
pub fn possible_deployments(tables: &MemoryTables) -> Vec<DeploymentId> {
    let mut all = Vec::new();
    for Pipeline { name: owner, .. } in tables.records() {
        for pipeline in [owner, &owner.with_accessory(&name("db")).unwrap()] {
            let environments = tables.records::<Environment>();
            all.extend(environments.map(|one| DeploymentId::new(pipeline, &one.name)));
        }
    }
    all
}
