//! Decides whether a release may enter an environment, and what its rollout still waits for.
//! Changes nothing.

use swell_records::{
    cluster::Cluster,
    fleet::{Environment, connected},
    health::HealthState,
    person::{IdentityProvider, Person},
    protection::{Clearance, Promotion, Protection, ProtectionRejection},
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{
        BlockReason, Deployment, Purpose, RolloutHead, RolloutState, deployment_key, deployments_of,
    },
    secret::{ReleaseSecrets, matches_branch},
    tables::{ReadTables, TablesError},
    team::ServiceAccountId,
};
use swell_values::{
    principal::Principal,
    units::{Millis, Timestamp},
};

use crate::{
    artifact::duplicates,
    authorization::{
        access::{Permission, Resource, Rights, may_vouch},
        cache_trust, ownership,
    },
    control_plane::compatibility,
    monitoring::health::DeploymentHealth,
};

/// Rejects a release that could never enter `environment`, even after waiting or with approvals.
/// Returns the requirements that a new rollout already meets.
///
/// # Errors
/// The requirement that the release does not meet.
pub fn check_entry<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    release: &Release,
    purpose: Purpose,
    is_forced: bool,
) -> Result<Clearance, RuleError> {
    let name = &environment.name;
    let protection = &environment.policy.protection;
    let id = &release.id;
    compatibility::check_release(tables, name, release)?;
    // `planning::check_release` already limits a rollback to releases that ran here.
    if purpose == Purpose::Rollback {
        return Ok(Clearance::default());
    }

    ownership::check_environment(tables, &id.pipeline, name)?;
    ownership::check_gates(tables, release, name)?;
    check_networks(environment, release)?;

    let deployments = deployments_of(tables, &id.pipeline)?;
    let here = deployments.iter().find(|deployment| deployment.environment == *name);
    let ran_here = here.is_some_and(|here| here.has_run(id));
    if !ran_here && !is_forced {
        for other in deployments.iter().filter(|other| other.environment != *name) {
            if let Some(release) = duplicates::quarantined_original(tables, other, release)? {
                let other = other.environment.clone();
                return Err(ProtectionRejection::QuarantinedElsewhere { release, other }.into());
            }
        }
    }

    let wants_approval = release.file.deploy.get(name).is_some_and(|deploy| deploy.approval);
    let mut clearance = Clearance {
        is_forced,
        wants_approval,
        authors: release.authors.clone(),
        ..Clearance::default()
    };
    for author in &release.authors.names {
        // One of the approvers could be the real author.
        if could_be_anyone(tables, author)? {
            clearance.authors.has_pusher = false;
        }
    }

    let stable = here
        .and_then(|here| here.stable.as_ref())
        .map(|id| tables.get::<Release>(&release_key(id)))
        .transpose()?
        .flatten();
    let same_build = stable.filter(|stable| stable.build == release.build);
    clearance.is_unchanged = same_build.as_ref().is_some_and(|stable| stable.file == release.file);

    let is_new_artifact = !ran_here && same_build.is_none();
    if protection.is_set() && is_new_artifact {
        check_origin(environment, release)?;
    }

    if !protection.branches.is_empty() && !clearance.is_unchanged {
        let proven = ReleaseSecrets::load(tables, id)?.git_ref;
        let git_ref = proven.or_else(|| vouched_ref(protection, release));
        if !git_ref.is_some_and(|git_ref| matches_branch(&protection.branches, &git_ref)) {
            let branches = protection.branches.iter().cloned().collect();
            return Err(ProtectionRejection::Branch {
                environment: name.clone(),
                release: id.clone(),
                branches,
            }
            .into());
        }
    }

    // An administrator's change of settings needs no promotion, because the settings are specific
    // to this environment and no other environment could test them. For an accessory, the
    // application's release has met the requirement.
    let is_exempt = ran_here
        || id.pipeline.is_accessory()
        || clearance.is_unchanged
        || same_build.is_some() && may_vouch(&release.by);
    if is_exempt {
        clearance.promotion.clone_from(&protection.promotion);
    }
    Ok(clearance)
}

/// Rejects a release that uses the host's network where private networks are required. The tasks of
/// a release without services have no other network to inherit.
fn check_networks(environment: &Environment, release: &Release) -> Result<(), ProtectionRejection> {
    let services = &release.file.service;
    let mut programs = services.iter().chain(&release.file.accessory);
    let on_host = programs.find(|(_, service)| !service.is_private());
    let is_private = on_host.is_none() && !services.is_empty();
    if is_private || !environment.policy.protection.private_networks {
        return Ok(());
    }
    Err(ProtectionRejection::HostNetwork {
        environment: environment.name.clone(),
        release: release.id.clone(),
        service: on_host.map(|(name, _)| name.to_string()),
    })
}

/// Whether `name` could be a second name of some person. That is so for a service account. With an
/// identity provider, it is also so for a token that belongs to no account there.
pub(crate) fn could_be_anyone<T: ReadTables>(tables: &T, name: &str) -> Result<bool, TablesError> {
    if name.parse::<ServiceAccountId>().is_ok() {
        return Ok(true);
    }
    Ok(IdentityProvider::get(tables)?.is_some() && Person::get(tables, name)?.is_none())
}

/// Rejects an artifact that may contain more than its commit and what the environment has admitted.
fn check_origin(environment: &Environment, release: &Release) -> Result<(), ProtectionRejection> {
    if let Some(uploader) = &release.uploaded_by
        && !environment.policy.protection.uploaders.contains(&uploader.name)
    {
        return Err(ProtectionRejection::Upload {
            environment: environment.name.clone(),
            release: release.id.clone(),
            uploader: uploader.name.clone(),
        });
    }

    if !cache_trust::is_trusted(environment, &release.lineage) {
        return Err(ProtectionRejection::UntrustedCache {
            environment: environment.name.clone(),
            release: release.id.clone(),
            git_ref: release.git_ref.clone(),
        });
    }
    Ok(())
}

/// The ref that a named uploader gave for `release`, unless a developer has changed its settings.
fn vouched_ref(protection: &Protection, release: &Release) -> Option<String> {
    let uploader = release.uploaded_by.as_ref()?;
    let is_intact = release.reconfigured_by.iter().all(may_vouch);
    (is_intact && protection.uploaders.contains(&uploader.name)).then(|| release.git_ref.clone())
}

/// Makes the checks of [`check_entry`], and those that only a new rollout needs. `by` is the
/// requester, if known.
///
/// # Errors
/// The requirement that the release does not meet.
pub fn check_request<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    release: &Release,
    purpose: Purpose,
    is_forced: bool,
    by: Option<&Principal>,
    now: Timestamp,
) -> Result<Clearance, RuleError> {
    let mut clearance = check_entry(tables, environment, release, purpose, is_forced)?;
    let protection = &environment.policy.protection;
    if purpose == Purpose::Rollback || !protection.is_set() {
        return Ok(clearance);
    }

    // Whoever creates a pipeline controls the contents of its branches. An
    // operator or an approver must therefore admit its first deploy.
    let here: Option<Deployment> =
        tables.get(&deployment_key(&environment.name, &release.id.pipeline))?;
    if let Some(by) = by
        && protection.approvals == 0
        && !release.id.pipeline.is_accessory()
        && here.is_none_or(|here| here.stable.is_none())
    {
        let deployment = Resource::deployment(&environment.name, &release.id.pipeline);
        Rights::load(tables, by)?.check(tables, Permission::DeployFirst, &deployment)?;
    }
    if clearance.promotion.is_none()
        && promotion_left(tables, environment, release, now)? == Some(Millis(0))
    {
        clearance.promotion.clone_from(&protection.promotion);
    }
    Ok(clearance)
}

/// How much longer `release` must stay healthy in the environment from which `environment`
/// promotes. None while the release is not healthy there.
///
/// # Errors
/// When the release is not the stable release there. State does not record whether a replaced
/// release had been healthy.
pub fn promotion_left<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    release: &Release,
    now: Timestamp,
) -> Result<Option<Millis>, RuleError> {
    let Some(Promotion { from, healthy_for }) = &environment.policy.protection.promotion else {
        return Ok(Some(Millis(0)));
    };
    let id = &release.id;
    let refusal = || ProtectionRejection::NotPromoted {
        environment: environment.name.clone(),
        release: id.clone(),
        from: from.clone(),
    };
    let there: Option<Deployment> = tables.get(&deployment_key(from, &id.pipeline))?;
    let there = there
        .filter(|there| there.stable.as_ref() == Some(id) && !there.is_quarantined(id))
        .ok_or_else(refusal)?;

    // A time from a clock that had jumped ahead would hold the promotion up for as long as the
    // jump. Without another one, the release has to be deployed there again.
    let clock = Cluster::load(tables)?.clock;
    let deploys = there.history.iter().filter(|past| past.end == RolloutState::Deployed);
    let times = deploys.take_while(|past| past.release == *id).map(|past| past.at);
    let since = times.filter(|at| !clock.is_mistaken(*at)).last().ok_or_else(refusal)?;

    // The healthy time restarts when healing had to replace instances that hung.
    let healed = there.healing.as_ref().map(|healing| healing.at);
    let since = healed.filter(|at| !clock.is_mistaken(*at)).map_or(since, |at| at.max(since));
    let is_healthy = there.failing.is_none()
        && there.withdrawal().is_none()
        && DeploymentHealth::of(tables, &there, &connected(tables)?)?.state()
            == HealthState::Healthy;
    Ok(is_healthy.then(|| Millis(healthy_for.0.saturating_sub(now.since(since).0))))
}

/// The number of people who must approve a deploy. If the pusher is unknown, one more approval is
/// needed, because one of the approvers could be the pusher.
pub fn approvals_needed(protection: &Protection, clearance: &Clearance) -> u32 {
    match protection.approvals.max(clearance.wants_approval.into()) {
        _ if clearance.is_unchanged => 0,
        needed @ 1.. if !clearance.authors.has_pusher => needed + 1,
        needed => needed,
    }
}

/// The number of approvals that `rollout` lacks. An approval does not count if its author is no
/// longer an approver.
pub fn approvals_missing(protection: &Protection, rollout: &RolloutHead) -> u32 {
    let counted =
        rollout.clearance.approvals.iter().filter(|given| is_approver(protection, &given.by.name));
    let needed = if rollout.purpose == Purpose::Deploy {
        approvals_needed(protection, &rollout.clearance)
    } else {
        0
    };
    needed.saturating_sub(counted.count() as u32)
}

fn is_approver(protection: &Protection, name: &str) -> bool {
    protection.approvers.is_empty() || protection.approvers.contains(name)
}

/// Refuses a person who may not approve `rollout` now.
///
/// # Errors
/// The reason, with what is needed.
pub fn check_approver(
    environment: &Environment,
    rollout: &RolloutHead,
    by: &Principal,
) -> Result<(), ProtectionRejection> {
    let protection = &environment.policy.protection;
    let name = by.name.clone();
    let id = rollout.id;
    if rollout.state != RolloutState::Blocked || approvals_missing(protection, rollout) == 0 {
        return Err(ProtectionRejection::NotAwaited(id, "an approval".to_owned()));
    }
    if rollout.clearance.authors.names.contains(&name) {
        return Err(ProtectionRejection::OwnRelease { name, rollout: id });
    }

    if !is_approver(protection, &name) {
        let approvers =
            protection.approvers.difference(&rollout.clearance.authors.names).cloned().collect();
        return Err(ProtectionRejection::NotApprover {
            name,
            environment: environment.name.clone(),
            approvers,
        });
    }

    if rollout.clearance.approvals.iter().any(|given| given.by.name == name) {
        return Err(ProtectionRejection::ApprovedAlready { name, rollout: id });
    }
    Ok(())
}

/// The requirement of `environment` that `rollout` still waits for.
pub fn unmet_demand(environment: &Environment, rollout: &RolloutHead) -> Option<BlockReason> {
    let protection = &environment.policy.protection;
    let promotion = protection
        .promotion
        .as_ref()
        .filter(|promotion| rollout.clearance.promotion.as_ref() != Some(promotion));
    match (promotion, approvals_missing(protection, rollout)) {
        _ if rollout.purpose == Purpose::Rollback => None,
        (Some(promotion), _) => Some(BlockReason::Promotion(promotion.clone())),
        (None, 0) => None,
        (None, missing) => {
            let Clearance { authors, approvals, .. } = &*rollout.clearance;
            let is_left = |name: &&String| {
                !authors.names.contains(*name)
                    && !approvals.iter().any(|given| given.by.name == **name)
            };
            let approvers = (!protection.approvers.is_empty())
                .then(|| protection.approvers.iter().filter(is_left).cloned().collect());
            Some(BlockReason::Approval { missing, approvers, is_pusher_known: authors.has_pusher })
        }
    }
}

/// The freeze of `environment` at `now`, which is either a manual freeze or a freeze window.
pub fn freeze(environment: &Environment, now: Timestamp) -> Option<BlockReason> {
    let open = environment.policy.freeze_windows.iter().filter(|window| window.freezes(now));
    let window = open.max_by_key(|window| window.period.until).map(|window| BlockReason::Window {
        name: window.name.clone(),
        until: window.period.until,
    });
    environment.frozen.clone().map(BlockReason::Frozen).or(window)
}

/// The current time according to state. Returns zero without reading state if `environment` has
/// neither freeze windows nor a promotion requirement.
pub fn time_for<T: ReadTables>(
    tables: &T,
    environment: &Environment,
) -> Result<Timestamp, TablesError> {
    let is_needed = !environment.policy.freeze_windows.is_empty()
        || environment.policy.protection.promotion.is_some();
    Ok(if is_needed { Cluster::load(tables)?.clock.real() } else { Timestamp(0) })
}

/// The demand or the freeze of `environment` that keeps the deploy `rollout` from starting.
pub fn policy_block(
    environment: &Environment,
    rollout: &RolloutHead,
    now: Timestamp,
) -> Option<BlockReason> {
    let frozen =
        if rollout.clearance.freeze_override.is_none() { freeze(environment, now) } else { None };
    unmet_demand(environment, rollout).or(frozen)
}
