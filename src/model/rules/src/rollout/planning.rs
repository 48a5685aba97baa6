//! Reads state to plan the rollout of a release to an environment. Both `swell plan` and the leader
//! that starts the rollout use this module.

use roaring::RoaringBitmap;
use swell_pipeline_file::{AnalysisMode, Deploy, Inconclusive, Order, Spread, Strategy};
use swell_records::{
    failing_requests::LastMinute,
    fleet::{
        Environment, ObservedSets, TargetAttributes, by_zone, chunk::chunk_numbers, connected,
        cordoned_of, members,
    },
    protection::ProtectionRejection,
    rejection::{InvalidValue, Rejection, RuleError},
    release::{Artifact, Release, release_key},
    rollout::{
        BlockReason, Deployment, Purpose, RolloutHead, Settings, Unsplit, deployment_key,
        plan::{Plan, PlanBasis, PlanError, PlannedWave},
        split::splittable,
    },
    tables::{ReadTables, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    ids::{DeploymentId, EnvironmentName, ReleaseId},
    subject::Subject,
    units::{Amount, BasisPoints, Millis, Timestamp},
};

use super::bakes::{self, Circumstances};
use super::plan::{PlanInput, PlanTarget, Timing, delivery_time, plan};
use super::quarantine;
use crate::{
    artifact::duplicates,
    authorization::policy::{freeze, policy_block, time_for},
    workload::{
        placement::{
            self,
            rollouts::{check_placeable, planned_targets, telling_targets},
        },
        port_leases,
        precedence::{self, Activity},
        secret::versions,
    },
};

/// A planned rollout, with everything that is known before it starts.
#[derive(Debug, Clone, PartialEq)]
pub struct PlannedRollout {
    pub plan: Plan,
    pub settings: Settings,
    /// The release that the environment runs now.
    pub stable: Option<ReleaseId>,
    /// What would block the rollout now.
    pub blocked: Option<BlockReason>,
    /// The targets whose agents are connected.
    pub connected: RoaringBitmap,
    /// The revisions of state that the plan was made from.
    pub basis: PlanBasis,
}

fn basis_of(environment: &Environment, deployment: Option<&Deployment>) -> PlanBasis {
    PlanBasis {
        environment: environment.revision,
        deployment: deployment.map_or(0, |deployment| deployment.revision),
    }
}

/// Whether `plan`, which was made from this basis, may still be started.
pub(crate) fn is_plan_current<T: ReadTables>(
    basis: &PlanBasis,
    tables: &T,
    plan: &Plan,
    environment: &Environment,
    members: &RoaringBitmap,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    if basis.deployment != deployment.revision {
        return Ok(false);
    }
    Ok(basis.environment == environment.revision || still_holds(tables, plan, members)?)
}

/// Whether `plan` still keeps the invariants although the environment has changed since it was
/// made. Its targets must be members that can be changed, and must still be in the zones and
/// regions by which the plan orders them.
///
/// Targets that have joined since do not matter. They follow later, like targets that join while
/// the rollout is running. Otherwise no plan would ever be up to date in a fleet where targets join
/// all the time, and no rollback could start.
fn still_holds<T: ReadTables>(
    tables: &T,
    plan: &Plan,
    members: &RoaringBitmap,
) -> Result<bool, TablesError> {
    let targets = plan.targets();
    if !targets.is_subset(members) || !cordoned_of(tables, &targets)?.is_empty() {
        return Ok(false);
    }
    let zones = by_zone(tables, &targets)?;
    let is_of_region = |wave: &PlannedWave| {
        let Some(region) = &wave.region else { return true };
        zones.iter().all(|(zone, there)| zone.region == *region || there.is_disjoint(&wave.targets))
    };
    Ok(plan.waves.iter().all(is_of_region) && (!plan.spread_zone || zones.values().eq(&plan.zones)))
}

impl PlannedRollout {
    /// The digest for `swell deploy --if-plan`. It covers the plan, the release that the
    /// environment runs, and the release to deploy.
    pub fn digest(&self, release: &ReleaseId) -> Digest {
        plan_digest(&self.plan, self.stable.as_ref(), release)
    }
}

/// Computes the digest of [`PlannedRollout::digest`] from its parts.
pub(crate) fn plan_digest(plan: &Plan, stable: Option<&ReleaseId>, release: &ReleaseId) -> Digest {
    let stable = stable.map_or(String::new(), ToString::to_string);
    Digest::of(format!("{} {stable} {release}", plan.digest()).as_bytes())
}

/// The input for a plan, after it has passed the checks that do not need the plan.
struct Plannable {
    environment: Environment,
    release: Release,
    deployment: Option<Deployment>,
    /// The deployment with the placement that the rollout will give it.
    placed: Deployment,
    /// The targets that will run a service and are not cordoned. At least one.
    targets: RoaringBitmap,
}

impl Plannable {
    /// Checks whether a plan can be made. Reads a few records for each 1,024 targets.
    fn of<T: ReadTables>(
        tables: &T,
        environment: &EnvironmentName,
        release: &ReleaseId,
        purpose: Purpose,
    ) -> Result<Self, RuleError> {
        let subject = Subject::Environment(environment.clone());
        let kept: Option<Environment> = tables.get(&key(environment.as_str()))?;
        let environment = kept.ok_or_else(|| Rejection::NotFound(subject.clone()))?;
        let kept: Option<Release> = tables.get(&release_key(release))?;
        let release = kept.ok_or_else(|| Rejection::NotFound(Subject::Release(release.clone())))?;
        let deployment: Option<Deployment> =
            tables.get(&deployment_key(&environment.name, &release.id.pipeline))?;
        check_requested_release(tables, &environment, &release, deployment.as_ref(), purpose)?;
        let members = members(tables, &environment.name)?;
        let targets = &members - cordoned_of(tables, &members)?;
        port_leases::refuse(
            tables,
            &port_leases::without_ports(tables, &targets, &environment.name, &release)?,
            &release,
        )?;
        if targets.is_empty() {
            return Err(Rejection::NoTargets(subject).into());
        }

        let new = || Deployment::new(environment.name.clone(), release.id.pipeline.clone());
        let mut placed = deployment.clone().unwrap_or_else(new);
        let placement = placement::place(tables, &placed, Some(&release.id))?;
        check_placeable(&environment, &placed, &placement, &release, purpose)?;
        let targets = planned_targets(&placement, &release, targets, purpose)?;
        placed.placement = placement;
        Ok(Self { environment, release, deployment, placed, targets })
    }
}

/// Rejects a rollout that cannot be planned, without planning it.
pub fn check_plannable<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    release: &ReleaseId,
    purpose: Purpose,
) -> Result<(), RuleError> {
    Plannable::of(tables, environment, release, purpose).map(drop)
}

/// Plans a rollout of `release` to `environment`. Changes nothing.
pub fn planned<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    release: &ReleaseId,
    purpose: Purpose,
) -> Result<PlannedRollout, RuleError> {
    planned_for_traffic(tables, environment, release, purpose, None)
}

/// Like [`planned`], with bakes that fit the `recent` requests of the last minute. The waves and
/// the digest do not depend on those.
pub fn planned_for_traffic<T: ReadTables>(
    tables: &T,
    environment: &EnvironmentName,
    release: &ReleaseId,
    purpose: Purpose,
    recent: Option<LastMinute>,
) -> Result<PlannedRollout, RuleError> {
    let Plannable { environment, release, deployment, placed, targets } =
        Plannable::of(tables, environment, release, purpose)?;
    let connected = connected(tables)?;
    let telling = telling_targets(tables, &placed, &release, &targets)?;
    let targets = plan_targets(tables, &placed.id(), &targets, &connected, &telling)?;
    let deploy = release.file.deploy_to(&environment.name);
    let stable = deployment.as_ref().and_then(|deployment| deployment.stable.clone());
    let shape = plan_shape(&deploy, &environment, purpose, targets.len() as u32);
    let input = PlanInput { rollout_seed: release.id.number, targets, ..shape };
    let mut plan = plan(&input)
        .map_err(|error| refused(&Subject::Environment(environment.name.clone()), error))?;
    let mut settings =
        planned_settings(tables, &release, &environment, deployment.as_ref(), purpose, &plan)?;
    let circumstances = Circumstances {
        environment: &environment,
        deployment: deployment.as_ref(),
        deploy: &deploy,
        has_workers: release.file.service.values().any(|service| !service.speaks_http()),
        recent,
    };
    bakes::plan_steps(tables, &mut plan, &input, &mut settings, &circumstances)?;

    let frozen = freeze(&environment, time_for(tables, &environment)?);
    let blocked = if purpose == Purpose::Deploy {
        frozen.or_else(|| precedence::waits_for(deployment.as_ref()?, Activity::Deploy)?.blocked)
    } else {
        None
    };
    let basis = basis_of(&environment, deployment.as_ref());
    Ok(PlannedRollout { plan, settings, stable, blocked, connected, basis })
}

/// Like [`check_release`], for a person's request. Returns the release whose quarantine gives way.
pub(crate) fn check_requested_release<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    release: &Release,
    deployment: Option<&Deployment>,
    purpose: Purpose,
) -> Result<Option<ReleaseId>, RuleError> {
    if let Some(deployment) = deployment
        && let Some(cleared) = quarantine::giving_way_to(tables, deployment, release)?
    {
        let mut without = deployment.clone();
        without.quarantined.retain(|quarantined| quarantined.release != cleared);
        check_release(tables, environment, release, Some(&without), purpose)?;
        return Ok(Some(cleared));
    }
    check_release(tables, environment, release, deployment, purpose)?;
    Ok(None)
}

/// Rejects a release that cannot be deployed to the environment, regardless of its targets. Such a
/// release is quarantined, has lost its artifact, is too large, or is not a valid destination for a
/// rollback.
pub(crate) fn check_release<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    release: &Release,
    deployment: Option<&Deployment>,
    purpose: Purpose,
) -> Result<(), RuleError> {
    let quarantined = deployment.and_then(|deployment| {
        deployment.quarantined.iter().find(|kept| kept.release == release.id)
    });
    if let Some(quarantined) = quarantined
        && is_enforced(Check::Quarantine)
    {
        let release = release.id.clone();
        let rollout = quarantined.rollout;
        return Err(Rejection::Quarantined {
            release,
            environment: Subject::Environment(environment.name.clone()),
            rollout,
        }
        .into());
    }

    if let Some(deployment) = deployment
        && is_enforced(Check::Quarantine)
        && let Some(original) = duplicates::quarantined_original(tables, deployment, release)?
    {
        let environment = environment.name.clone();
        let release = release.id.clone();
        return Err(ProtectionRejection::QuarantinedCopy { environment, release, original }.into());
    }

    if purpose == Purpose::Rollback {
        check_goes_back(environment, release, deployment)?;
        if let Some(deployment) = deployment {
            duplicates::check_rollback(tables, deployment, release)?;
        }
    }
    release.file.check_size_in(&environment.name).map_err(InvalidValue::TooLarge)?;
    for digest in release.artifacts() {
        if tables
            .get::<Artifact>(&key(digest.hex().as_str()))?
            .is_none_or(|artifact| artifact.deleted_at.is_some())
        {
            return Err(Rejection::ArtifactDeleted(release.id.clone()).into());
        }
    }
    versions::decide(tables, release, &environment.name, deployment, Default::default()).map(drop)
}

/// Checks the destination of a rollback. A rollback skips the gates that guard a deploy, so it may
/// lead only to a release that ran in the environment before. If the environment has neither a
/// protection nor a freeze, any older release is allowed too.
fn check_goes_back(
    environment: &Environment,
    release: &Release,
    deployment: Option<&Deployment>,
) -> Result<(), Rejection> {
    let nothing = || Rejection::NoFormerRelease(Subject::Environment(environment.name.clone()));
    let deployment = deployment.ok_or_else(nothing)?;
    let stable = deployment.stable.as_ref().ok_or_else(nothing)?;
    let policy = &environment.policy;
    let is_open = !policy.protection.is_set()
        && policy.freeze_windows.is_empty()
        && environment.frozen.is_none()
        && !release.id.pipeline.is_accessory();
    let environment = Subject::Environment(environment.name.clone());
    let id = release.id.clone();
    if *stable == id && deployment.rollout.is_none() {
        return Err(Rejection::AlreadyDeployed { environment, release: id });
    }
    if deployment.has_run(&id) || is_open && id.number <= stable.number {
        return Ok(());
    }
    Err(Rejection::NeverRan { environment, release: id })
}

/// The state of `targets` that a plan depends on.
fn plan_targets<T: ReadTables>(
    tables: &T,
    deployment: &DeploymentId,
    targets: &RoaringBitmap,
    connected: &RoaringBitmap,
    telling: &RoaringBitmap,
) -> Result<Vec<PlanTarget>, TablesError> {
    let observed = ObservedSets::of(tables, deployment, targets)?;
    let mut planned = Vec::with_capacity(targets.len() as usize);
    for chunk in chunk_numbers(targets) {
        let Some(attributes) = tables.get::<TargetAttributes>(&key(chunk))? else { continue };
        for (zone, there) in attributes.zones.iter() {
            planned.extend((there.bitmap(chunk) & targets).into_iter().map(|index| PlanTarget {
                index,
                region: zone.region.clone(),
                zone: zone.name.clone(),
                serves_healthy: observed.serving.contains(index) && telling.contains(index),
                connected: connected.contains(index),
            }));
        }
    }
    Ok(planned)
}

/// The plan's input without its targets, within the limits of the environment's policy. A rollback
/// has one wave, since its release was judged before.
pub(crate) fn plan_shape(
    deploy: &Deploy,
    environment: &Environment,
    purpose: Purpose,
    total: u32,
) -> PlanInput {
    let all = Amount::Share(BasisPoints::ALL);
    let mut waves = deploy.waves.clone();
    let mut strategy = deploy.strategy;
    let mut policy_wave = None;
    if purpose == Purpose::Rollback {
        waves = vec![all];
        strategy = Strategy::Rolling;
    } else if let Some(most) = environment.policy.max_first_wave {
        let first = match waves.first() {
            Some(first) if strategy == Strategy::Canary => *first,
            _ => all,
        };
        if first.rounded_up(total) > most.rounded_up(total) {
            policy_wave = Some(most);
            // The strategy becomes a canary, so that the policy's first wave is judged before the
            // other targets change.
            strategy = Strategy::Canary;
        }
    }

    PlanInput {
        rollout_seed: 0,
        targets: Vec::new(),
        strategy,
        policy_wave,
        waves,
        max_unavailable: if purpose == Purpose::Rollback {
            deploy.rollback.max_unavailable
        } else {
            deploy.max_unavailable
        },
        max_failures: deploy.max_failures,
        spread_zone: deploy.spread == Spread::Zone,
        by_region: deploy.order != Order::Any && purpose == Purpose::Deploy,
        region_order: deploy.order.names().to_vec(),
    }
}

/// The releases that targets may be running now: the stable release and the release of the running
/// rollout.
fn releases_there<T: ReadTables>(
    tables: &T,
    deployment: Option<&Deployment>,
) -> Result<Vec<Release>, TablesError> {
    let Some(deployment) = deployment else { return Ok(Vec::new()) };
    let rollout: Option<RolloutHead> =
        deployment.rollout.map(|id| tables.get(&key(id.0))).transpose()?.flatten();
    let mut releases = Vec::new();
    for id in deployment.stable.iter().chain(rollout.as_ref().map(|rollout| &rollout.release)) {
        releases.extend(tables.get::<Release>(&release_key(id))?);
    }
    Ok(releases)
}

/// The settings of a rollout with `plan`. They equal [`settings`], plus time to deliver the
/// artifact if the pipeline file sets no deadline.
pub(crate) fn planned_settings<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &Environment,
    deployment: Option<&Deployment>,
    purpose: Purpose,
    plan: &Plan,
) -> Result<Settings, TablesError> {
    let mut settings = settings(tables, release, environment, deployment, purpose, plan.total)?;
    let deploy = release.file.deploy_to(&environment.name);
    if deploy.deadline.is_none() {
        let stable = deployment.and_then(|deployment| deployment.stable.as_ref());
        let timing = Timing::of(&release.file, &deploy).within(&settings, stable);
        let artifact: Option<Artifact> = tables.get(&key(release.artifact.hex().as_str()))?;
        let size = artifact.map(|artifact| artifact.size).unwrap_or_default();
        settings.batch_deadline.0 += delivery_time(size, plan, timing.batched).0;
    }
    Ok(settings)
}

/// The settings of a rollout to `total` targets: those of the pipeline file, within the limits of
/// the environment's policy.
pub(crate) fn settings<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &Environment,
    deployment: Option<&Deployment>,
    purpose: Purpose,
    total: u32,
) -> Result<Settings, TablesError> {
    let deploy = &release.file.deploy_to(&environment.name);
    let present = releases_there(tables, deployment)?;
    let canary = plan_shape(deploy, environment, purpose, total).strategy == Strategy::Canary;
    let detachment = deployment.and_then(|deployment| deployment.detached.as_ref());
    let in_place = release.file.starts_in_place()
        || detachment.is_some_and(|kept| kept.services.values().any(|one| one.starts_in_place))
        || present.iter().any(|present| present.file.starts_in_place());
    let rolling = deploy.strategy == Strategy::Rolling && purpose == Purpose::Deploy;
    let bake = match purpose {
        Purpose::Rollback => Millis(0),
        Purpose::Deploy => deploy.bake.max(environment.policy.min_bake.unwrap_or_default()),
    };
    let rollback_max_unavailable = deploy.rollback.max_unavailable.rounded_down(total).max(1);
    let deadline_of = |release: &Release| {
        Timing::of(&release.file, &release.file.deploy_to(&environment.name)).batch_deadline
    };
    let own = Timing::of(&release.file, deploy).batch_deadline;
    let slowest = present.iter().map(deadline_of).fold(own, Millis::max);
    let stable = deployment.and_then(|deployment| deployment.stable.as_ref());

    let unsplit = match present.iter().find(|present| Some(&present.id) == stable) {
        _ if purpose == Purpose::Rollback => Some(Unsplit::Rollback),
        None if detachment.is_some() => Some(Unsplit::Detached),
        None => Some(Unsplit::FirstDeploy),
        Some(stable) if stable.id == release.id => Some(Unsplit::SameRelease),
        Some(_) if rolling => Some(Unsplit::Rolling),
        Some(stable) => splittable(&stable.file, &release.file).err(),
    };

    let graces = release.file.service.values().map(|service| service.health.first_start_grace().0);
    let first_start_ms =
        if unsplit == Some(Unsplit::FirstDeploy) { graces.max().unwrap_or(0) } else { 0 };

    let mut analysis = deploy.analysis.unwrap_or_default();
    if environment.policy.pause_inconclusive {
        analysis.mode = AnalysisMode::Enforce;
        analysis.inconclusive = Inconclusive::Pause;
    }

    Ok(Settings {
        canary,
        in_place,
        batched: in_place || rolling,
        bake,
        // If the file sets no deadline, use the default deadline of the slowest release involved,
        // so that the old release has time to stop and the new one to start.
        batch_deadline: deploy.deadline.unwrap_or(Millis(slowest.0 + first_start_ms)),
        rollback_deadline: slowest,
        rollback_max_unavailable,
        irreversible: deploy.irreversible,
        unsplit,
        analysis,
        checks_regions: purpose == Purpose::Deploy && !deploy.order.names().is_empty(),
        fit: None,
        ends_by_evidence: false,
    })
}

/// Returns the reason that blocks a rollout, if any. Nothing blocks a rollback, because it ignores
/// freezes and preempts the running rollout.
pub fn blocked(
    environment: &Environment,
    deployment: Option<&Deployment>,
    rollout: &RolloutHead,
    now: Timestamp,
) -> Option<BlockReason> {
    if rollout.purpose == Purpose::Rollback {
        return None;
    }
    let is_urgent = rollout.clearance.bakes_skipped.is_some();
    let activity = if is_urgent { Activity::UrgentDeploy } else { Activity::Deploy };
    policy_block(environment, rollout, now)
        .or_else(|| precedence::waits_for(deployment?, activity)?.blocked)
}

fn refused(subject: &Subject, error: PlanError) -> Rejection {
    Rejection::Invalid { what: format!("plan for {subject}"), why: error.to_string() }
}
