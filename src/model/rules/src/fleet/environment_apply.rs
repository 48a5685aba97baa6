//! Applies commands on environments: create, edit, freeze, unfreeze and clear a quarantine.

use std::collections::BTreeMap;

use swell_records::{
    event::{DataKey, EventKind},
    fleet::{Environment, EnvironmentAction, EnvironmentEdit, Freeze, PolicyLimits, selected},
    protection::Sharing,
    rejection::{Rejection, RuleError},
    rollout::Deployment,
    tables::{Tables, key},
    token::grant::joined,
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName},
    subject::Subject,
    units::{Amount, BasisPoints},
};

use super::environment_changes::{remove, rename, set_members, undeploy};
use crate::{
    authorization::shared_targets,
    context::{Context, invalid},
    rollout::apply::{catch_up, passwords, reconfigure, restart, traffic},
    workload::{
        labels::check_labels,
        placement::{self, departures},
        secret::lifecycle::remove_values_of,
    },
};

/// The most environments with which one environment may share its targets.
const SHARED_MAX: usize = 64;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &EnvironmentAction,
) -> Result<Subject, RuleError> {
    match action {
        EnvironmentAction::Create { name, selector, policy } => {
            create(context, name, selector, policy)
        }
        EnvironmentAction::Edit { name, edit: wanted } => edit(context, name, wanted),
        EnvironmentAction::Rename { name, to } => rename(context, name, to),
        EnvironmentAction::Remove { name, .. } => remove(context, name),
        EnvironmentAction::Undeploy { name, pipeline, why } => {
            undeploy(context, name, pipeline, why.as_ref())
        }
        EnvironmentAction::Freeze { name, why } => {
            let freeze = Freeze { why: why.clone(), by: context.principal.clone(), at: context.at };
            set_frozen(context, name, Some(freeze))
        }
        EnvironmentAction::Unfreeze { name } => set_frozen(context, name, None),
        EnvironmentAction::Restart { name, pipeline, target, why } => {
            restart::request(context, name, pipeline, target.as_ref(), why.as_ref())
        }
        EnvironmentAction::Heal { name, pipeline, targets } => {
            restart::heal(context, name, pipeline, targets)
        }
        EnvironmentAction::MoveInstances { name, pipeline } => {
            move_instances(context, name, pipeline)
        }
        EnvironmentAction::AdoptPassword { name, pipeline, secret, version, why } => {
            let accessory = DeploymentId::new(pipeline, name);
            passwords::adopt(context, &accessory, secret, *version, why.as_ref())
        }
        EnvironmentAction::AdvanceRestart { name, pipeline, overdue } => {
            restart::advance(context, name, pipeline, overdue)
        }
        EnvironmentAction::CatchUp { name, pipeline, targets, given_up } => {
            catch_up(context, name, pipeline, targets, given_up)
        }
        EnvironmentAction::RotateSecret { name, pipeline, secret, why } => {
            reconfigure::rotate(context, name, pipeline, secret, why.as_ref())
        }
        EnvironmentAction::StartRotation { name, pipeline } => {
            reconfigure::start_rotation(context, name, pipeline)
        }
        EnvironmentAction::StopWarmRelease { name, pipeline, rollout } => {
            traffic::stop_warm_release(context, name, pipeline, *rollout)
        }
        EnvironmentAction::WatchFlags { name, pipeline, revision, step } => {
            crate::workload::flag::watch::apply(context, name, pipeline, *revision, *step)
        }
        EnvironmentAction::RecordFailingRequests { name, pipeline, failing } => {
            traffic::record_failing_requests(context, name, pipeline, *failing)
        }
        EnvironmentAction::ClearQuarantine { name, release } => {
            let mut environment = context.environment(name)?;
            let subject = Subject::Environment(name.clone());
            context.check_revision(&subject, environment.revision)?;
            let mut deployment: Deployment = context.deployment(name, &release.pipeline)?;
            let before = deployment.quarantined.len();
            deployment.quarantined.retain(|quarantined| quarantined.release != *release);
            if deployment.quarantined.len() == before {
                return Err(Rejection::NotFound(Subject::Release(release.clone())).into());
            }

            // After an undeploy, the deployment's record was kept only for its quarantines. Delete
            // it with the last one.
            if deployment.quarantined.is_empty()
                && deployment.history.is_empty()
                && deployment.placement.data.is_empty()
                && !deployment.is_detached()
                && deployment.hold.is_none()
                && deployment.fence.is_empty()
                && deployment.open_rollouts().next().is_none()
            {
                context.delete_deployment(&deployment)?;
            } else {
                context.put_deployment(&mut deployment)?;
            }

            environment.revision = context.index;
            context.tables.put(&environment)?;
            context
                .event(subject.clone(), EventKind::EnvironmentQuarantineCleared)
                .data(DataKey::Release, release);
            Ok(subject)
        }
    }
}

fn create<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    selector: &BTreeMap<String, String>,
    policy: &PolicyLimits,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(name.clone());
    if context.tables.get::<Environment>(&key(name.as_str()))?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }

    let mut environment = Environment {
        name: name.clone(),
        selector: selector.clone(),
        target_count: 0,
        leaving: Default::default(),
        frozen: None,
        policy: policy.clone(),
        first_name: None,
        created_at: context.at,
        revision: context.index,
    };

    check(&environment)?;
    remove_values_of(context, name)?;
    let members = selected(context.tables, selector)?;
    set_members(context, &mut environment, &members)?;
    context
        .event(subject.clone(), EventKind::EnvironmentCreated)
        .data(DataKey::Targets, members.len());
    context.tables.put(&environment)?;
    context.created.push(subject.clone());
    Ok(subject)
}

fn check(environment: &Environment) -> Result<(), RuleError> {
    if matches!(environment.policy.max_first_wave, Some(Amount::Count(0))) {
        return Err(invalid("max_first_wave", "the first wave must have at least one target"));
    }
    check_labels(&environment.selector)
}

/// Edits an environment. A new policy applies only to rollouts that start afterward.
fn edit<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    edit: &EnvironmentEdit,
) -> Result<Subject, RuleError> {
    let before = context.environment(name)?;
    let subject = Subject::Environment(name.clone());
    context.check_revision(&subject, before.revision)?;
    let policy = PolicyLimits {
        pause_inconclusive: edit.pause_inconclusive.unwrap_or(before.policy.pause_inconclusive),
        forbid_recording: edit.forbid_recording.unwrap_or(before.policy.forbid_recording),
        min_bake: edit.min_bake.or(before.policy.min_bake).filter(|least| least.0 > 0),
        max_first_wave: edit
            .max_first_wave
            .or(before.policy.max_first_wave)
            .filter(|most| *most != Amount::Share(BasisPoints::ALL)),
        shares_with: edited_sharing(&before, edit)?,
        ..before.policy.clone()
    };

    let selector = edit.selector.as_ref().unwrap_or(&before.selector).clone();
    let mut after = Environment { selector, policy, revision: context.index, ..before.clone() };
    check(&after)?;
    if after.selector != before.selector {
        let members = selected(context.tables, &after.selector)?;
        set_members(context, &mut after, &members)?;
    }
    if context.edited(&subject, EventKind::EnvironmentEdited, settings(&before), settings(&after)) {
        context.tables.put(&after)?;
    }

    if after.selector != before.selector {
        let mut checks = Vec::new();
        if !edit.allow_outage {
            checks = placement::outage::OutageCheck::of_leaving(context.tables, &after)?;
        }
        departures::settle(context, name)?;
        for check in checks {
            check.finish(context.tables)?;
        }
    }
    if edit.shares_with.values().any(|is_allowed| !is_allowed) {
        shared_targets::check_members(context.tables, &after)?;
    }
    Ok(subject)
}

/// The other environment need not exist, because it cannot be created on shared targets before it
/// has the permission.
fn edited_sharing(
    before: &Environment,
    edit: &EnvironmentEdit,
) -> Result<BTreeMap<EnvironmentName, Sharing>, RuleError> {
    let mut shares_with = before.policy.shares_with.clone();
    for (other, is_allowed) in &edit.shares_with {
        if *is_allowed {
            shares_with.insert(other.clone(), Sharing::Allowed);
        } else if shares_with.remove(other).is_none() {
            return Err(invalid("shares_with", format!("{other} has no permission to end")));
        }
    }

    let is_too_long = shares_with.len() > SHARED_MAX.max(before.policy.shares_with.len());
    if is_too_long || edit.shares_with.get(&before.name) == Some(&true) {
        return Err(invalid("shares_with", format!("name up to {SHARED_MAX} other environments")));
    }
    Ok(shares_with)
}

/// The settings as events show them.
fn settings(Environment { selector, policy, .. }: &Environment) -> [(&'static str, String); 6] {
    let shares_with = policy.shares_with.iter().map(|(other, sharing)| match sharing {
        Sharing::Allowed => other.to_string(),
        Sharing::Unconfirmed => format!("{other} (unconfirmed)"),
    });
    [
        ("shares_with", joined(shares_with)),
        ("selector", format!("{selector:?}")),
        ("pause_inconclusive", policy.pause_inconclusive.to_string()),
        ("forbid_recording", policy.forbid_recording.to_string()),
        ("min_bake", policy.min_bake.unwrap_or_default().to_string()),
        (
            "max_first_wave",
            policy.max_first_wave.unwrap_or(Amount::Share(BasisPoints::ALL)).to_string(),
        ),
    ]
}

fn set_frozen<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    freeze: Option<Freeze>,
) -> Result<Subject, RuleError> {
    let mut environment = context.environment(name)?;
    let subject = Subject::Environment(name.clone());
    context.check_revision(&subject, environment.revision)?;
    match &freeze {
        Some(freeze) if freeze.why.trim().is_empty() => {
            return Err(invalid("why", "a freeze needs a reason that is not blank"));
        }
        Some(freeze) => {
            context.event(subject.clone(), EventKind::EnvironmentFrozen).why(&freeze.why)
        }
        None => context.event(subject.clone(), EventKind::EnvironmentUnfrozen),
    };
    environment.frozen = freeze;
    environment.revision = context.index;
    context.tables.put(&environment)?;
    Ok(subject)
}

fn move_instances<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    pipeline: &PipelineName,
) -> Result<Subject, RuleError> {
    let mut deployment = context.deployment(name, pipeline)?;
    // The pipeline may have been undeployed since the leader decided.
    if !deployment.placement.services.is_empty() {
        placement::update::deployment(context, &mut deployment)?;
    }
    Ok(Subject::Environment(name.clone()))
}
