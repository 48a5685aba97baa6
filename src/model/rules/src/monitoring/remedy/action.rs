//! The command that carries out a remedy. With it, tests can follow advice to its end.

use swell_records::{
    accessory::ApplyAccessory,
    command::Action,
    data::{DataAction, Moment, RestoreRequest},
    domain::DomainAction,
    flag::{FlagAction, FlagEdit},
    fleet::{EnvironmentAction, FleetAction},
    pipeline::{Pipeline, PipelineAction},
    placement::{DataMove, PlacementAction},
    protection::ProtectionAction,
    remedy::DataRemedy,
    remedy::{Manage, Remedy, Repeat},
    restore::{Consent, RestoreAction},
    rollout::{DeployOptions, Deployment, Purpose, RolloutAction, default_goal},
    secret::SecretAction,
    tables::{ReadTables, TablesError, key},
    task::TaskAction,
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId};

use crate::artifact::release::default::default_release;

/// A placeholder for the text that a person gives where a command needs a reason.
const WHY: &str = "as the remedy says";

/// The command that the command line or the button of `remedy` proposes. `refused` is the command
/// that the remedy answers, if there is one.
///
/// `None` if the remedy is no command, if a person must first choose an argument, or if the API
/// would find no release to propose.
///
/// # Errors
/// When state cannot be read.
pub fn action<T: ReadTables>(
    tables: &T,
    remedy: &Remedy,
    refused: Option<&Action>,
) -> Result<Option<Action>, TablesError> {
    Ok(match remedy.clone() {
        Remedy::Deploy { deployment, release, consent } => {
            let release = match release {
                Some(release) => Some(release),
                None => newest_release(tables, &deployment.pipeline)?,
            };
            release.map(|release| {
                create(deployment.environment, release, Purpose::Deploy, Some(consent))
            })
        }
        Remedy::DeployFrom { deployment, from } => {
            let there = Deployment::load(tables, &DeploymentId::new(&deployment.pipeline, &from))?;
            let consent = Some(Consent::default());
            there
                .stable
                .map(|release| create(deployment.environment, release, Purpose::Deploy, consent))
        }
        Remedy::RollBack { deployment, to } => roll_back(tables, deployment, to)?,
        Remedy::Repeat(change) => match refused {
            Some(refused) => repeated(tables, &change, refused)?,
            None => None,
        },
        Remedy::Data(DataRemedy::AllowRevokedSecrets) => match refused {
            Some(Action::Data(DataAction::Restore(request))) => {
                let request = RestoreRequest { allows_revoked_secrets: true, ..request.clone() };
                Some(DataAction::Restore(request).into())
            }
            _ => None,
        },
        remedy => as_given(remedy),
    })
}

/// The command for a remedy that has all its arguments, and so needs no state.
fn as_given(remedy: Remedy) -> Option<Action> {
    let why = Some(WHY.to_owned());
    Some(match remedy {
        Remedy::ApplyAccessory { accessory, release, force, consent } => {
            let deployment = accessory.owner();
            let accessory = accessory.pipeline.accessory()?;
            let apply =
                ApplyAccessory { deployment, accessory, release, force, consent, why: None };
            RolloutAction::ApplyAccessory(Box::new(apply)).into()
        }
        Remedy::DeployUnrehearsed { deployment, release } => RolloutAction::Create {
            environment: deployment.environment,
            release,
            purpose: Purpose::Deploy,
            why,
            if_plan: None,
            force: false,
            options: DeployOptions {
                skips_rehearsal: true,
                consent: Some(Consent::default()),
                ..DeployOptions::default()
            },
        }
        .into(),
        Remedy::Undeploy(DeploymentId { pipeline, environment }) => {
            EnvironmentAction::Undeploy { name: environment, pipeline, why: None }.into()
        }
        Remedy::Scale { deployment, service, instances } => PlacementAction::Scale {
            deployment,
            instances: [(service, instances)].into(),
            why: None,
        }
        .into(),
        Remedy::MoveData { deployment, service, from, to, data } => {
            let request = DataMove { deployment, service, from, to: to?, data, why: None };
            PlacementAction::Move(request).into()
        }
        Remedy::Data(DataRemedy::Snapshot(volume)) => {
            DataAction::TakeSnapshot { volume: volume.key }.into()
        }
        Remedy::Data(DataRemedy::Restore { volume, to }) => DataAction::Restore(RestoreRequest {
            volume: volume.key,
            moment: Moment::Newest,
            to: Some(to?),
            allows_revoked_secrets: false,
            why: None,
        })
        .into(),
        Remedy::Data(DataRemedy::RestoreBefore { volume, rollout }) => {
            DataAction::Restore(RestoreRequest {
                volume: volume.key,
                moment: Moment::Before(rollout),
                to: None,
                allows_revoked_secrets: false,
                why: None,
            })
            .into()
        }
        Remedy::Data(DataRemedy::Move { volume, to }) => {
            DataAction::Move { volume: volume.key, to: to?, why: None }.into()
        }
        Remedy::Data(DataRemedy::Cancel(volume)) => {
            DataAction::Cancel { volume: volume.key }.into()
        }
        Remedy::Data(DataRemedy::RemoveSnapshot { volume, snapshot }) => {
            DataAction::Remove { volume: volume.key, snapshot: Some(snapshot), why: None }.into()
        }
        Remedy::Abort(rollout) => RolloutAction::Abort { rollout, why: None }.into(),
        Remedy::Resume(rollout) => RolloutAction::Resume { rollout }.into(),
        Remedy::Promote { rollout, force } => {
            RolloutAction::Promote { rollout, force, why: if force { why } else { None } }.into()
        }
        Remedy::SkipBakes(rollout) => {
            RolloutAction::SkipBakes { rollout, force: false, why }.into()
        }
        Remedy::SkipRehearsal(rollout) => {
            RolloutAction::Promote { rollout, force: false, why }.into()
        }
        Remedy::AcceptPlan(rollout) => {
            RolloutAction::Promote { rollout, force: false, why: None }.into()
        }
        Remedy::EndMaintenance(deployment) => DomainAction::EndMaintenance { deployment }.into(),
        Remedy::UndoFlag { deployment: DeploymentId { pipeline, environment }, flag } => {
            FlagAction { environment, pipeline, name: flag, edit: FlagEdit::Undo, why: None }.into()
        }
        Remedy::Approve(rollout) => ProtectionAction::Approve { rollout, why: None }.into(),
        Remedy::OverrideFreeze(rollout) => {
            ProtectionAction::OverrideFreeze { rollout, why: WHY.into() }.into()
        }
        Remedy::ClearQuarantine { environment, release } => {
            EnvironmentAction::ClearQuarantine { name: environment, release }.into()
        }
        Remedy::Unfreeze(name) => EnvironmentAction::Unfreeze { name }.into(),
        Remedy::LiftHold(DeploymentId { pipeline, environment }) => {
            ProtectionAction::LiftHold { environment, pipeline }.into()
        }
        Remedy::Cordon(name) => FleetAction::Cordon { name, why: WHY.into() }.into(),
        Remedy::Uncordon(name) => FleetAction::Uncordon { name }.into(),
        Remedy::Admit(name) => FleetAction::Admit { name }.into(),
        Remedy::Drain { target, allow_outage } => {
            FleetAction::Drain { name: target, why: None, allow_outage }.into()
        }
        Remedy::Label { labels, .. } if labels.is_empty() => return None,
        Remedy::Label { target, labels } => {
            let labels = labels.into_iter().map(|(name, value)| (name, Some(value))).collect();
            FleetAction::Relabel { name: target, labels, allow_outage: false }.into()
        }
        Remedy::RemoveTarget(name) => FleetAction::Remove { name }.into(),
        Remedy::CancelTask(id) => TaskAction::Cancel { id, why: None }.into(),
        Remedy::ResolveTask { task, decision } => {
            TaskAction::Resolve { id: task, decision: decision?, why: WHY.into() }.into()
        }
        Remedy::ResumeAccess => RestoreAction::ResumeAccess.into(),

        Remedy::Manage(Manage::RemovePipeline(name)) => PipelineAction::Remove { name }.into(),
        Remedy::Manage(Manage::RemoveDomain(name)) => {
            DomainAction::Remove { name: name.parse().ok()? }.into()
        }
        Remedy::Manage(Manage::RemoveWindow { environment, window }) => {
            ProtectionAction::RemoveWindow { environment, name: window, why }.into()
        }
        Remedy::Manage(Manage::RevokeSecret { name, version }) => {
            SecretAction::Revoke { id: name, version, why: None }.into()
        }

        Remedy::Manage(_)
        | Remedy::Data(_)
        | Remedy::Look(_)
        | Remedy::Wait(_)
        | Remedy::Step(_) => return None,
        // `action` handles these, because they read state.
        Remedy::Deploy { .. }
        | Remedy::DeployFrom { .. }
        | Remedy::RollBack { .. }
        | Remedy::Repeat(_) => return None,
    })
}

/// The refused command with `change`. `None` if that command has no such option.
fn repeated<T: ReadTables>(
    tables: &T,
    change: &Repeat,
    refused: &Action,
) -> Result<Option<Action>, TablesError> {
    let allows_data_loss =
        matches!(refused, Action::AllowDataLoss(_)) || matches!(change, Repeat::AllowDataLoss(_));
    let mut action = refused.plain().clone();

    match (change, &mut action) {
        (Repeat::IfStillWanted | Repeat::Queue | Repeat::AllowDataLoss(_), _) => {}
        (
            Repeat::AllowOutage,
            Action::Fleet(
                FleetAction::Drain { allow_outage, .. } | FleetAction::Relabel { allow_outage, .. },
            ),
        ) => *allow_outage = true,
        (Repeat::AllowOutage, Action::Environment(EnvironmentAction::Edit { edit, .. })) => {
            edit.allow_outage = true;
        }
        (Repeat::AllowEmptyData | Repeat::AllowOlder | Repeat::Migration(_), action) => {
            let Some(consent) = consent_of(action) else { return Ok(None) };
            consent.allows_empty_data |= *change == Repeat::AllowEmptyData;
            consent.allows_older |= *change == Repeat::AllowOlder;
            if let Repeat::Migration(choice) = change {
                consent.migration = Some(*choice);
            }
        }
        (
            Repeat::ForceDeploy,
            Action::Rollout(RolloutAction::Create { purpose: Purpose::Deploy, force, why, .. }),
        ) => {
            *force = true;
            *why = Some(WHY.into());
        }
        (Repeat::ForceDeploy, Action::Rollout(RolloutAction::ApplyAccessory(apply))) => {
            apply.force = true;
            apply.why = Some(WHY.into());
        }
        (Repeat::ForceApply, Action::Rollout(RolloutAction::ApplyAccessory(apply))) => {
            apply.force = true
        }
        (Repeat::WithDefiningRelease, Action::Rollout(RolloutAction::ApplyAccessory(apply))) => {
            let newest = newest_release(tables, &apply.deployment.pipeline)?;
            if newest == apply.release {
                return Ok(None);
            }
            apply.release = newest;
        }
        (
            Repeat::WithoutRelease,
            Action::Rollout(RolloutAction::Create { environment, release, .. }),
        ) => {
            return roll_back(tables, DeploymentId::new(&release.pipeline, environment), None);
        }
        (Repeat::WithNewPlan, Action::Rollout(RolloutAction::Create { if_plan, .. })) => {
            *if_plan = None
        }
        (Repeat::WithReason, action) => {
            let Some(why) = reason_of(action) else { return Ok(None) };
            *why = Some(WHY.into());
        }
        _ => return Ok(None),
    }
    Ok(Some(Action::with_data_loss(action, allows_data_loss)))
}

/// The answers that `action` gives to the questions after a restore, if it can give any.
fn consent_of(action: &mut Action) -> Option<&mut Consent> {
    match action {
        Action::Rollout(RolloutAction::Create { purpose: Purpose::Deploy, options, .. }) => {
            Some(options.consent.get_or_insert_default())
        }
        Action::Rollout(RolloutAction::ApplyAccessory(apply)) => Some(&mut apply.consent),
        _ => None,
    }
}

/// The reason of a command that can be refused for the lack of one.
fn reason_of(action: &mut Action) -> Option<&mut Option<String>> {
    match action {
        Action::Rollout(
            RolloutAction::Create { why, .. }
            | RolloutAction::Reconfigure { why, .. }
            | RolloutAction::SkipBakes { why, .. },
        )
        | Action::Environment(EnvironmentAction::Remove { why, .. })
        | Action::Protection(
            ProtectionAction::Protect { why, .. }
            | ProtectionAction::AddWindow { why, .. }
            | ProtectionAction::RemoveWindow { why, .. },
        ) => Some(why),
        Action::Environment(EnvironmentAction::Edit { edit, .. }) => Some(&mut edit.why),
        _ => None,
    }
}

fn roll_back<T: ReadTables>(
    tables: &T,
    deployment: DeploymentId,
    to: Option<ReleaseId>,
) -> Result<Option<Action>, TablesError> {
    let goal = match to {
        Some(to) => Some(to),
        None => default_goal(tables, &Deployment::load(tables, &deployment)?)?,
    };
    Ok(goal.map(|goal| create(deployment.environment, goal, Purpose::Rollback, None)))
}

fn create(
    environment: EnvironmentName,
    release: ReleaseId,
    purpose: Purpose,
    consent: Option<Consent>,
) -> Action {
    let options = DeployOptions { consent, ..DeployOptions::default() };
    RolloutAction::Create {
        environment,
        release,
        purpose,
        why: None,
        if_plan: None,
        force: false,
        options,
    }
    .into()
}

/// The release that a deploy takes if none is named.
fn newest_release<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Option<ReleaseId>, TablesError> {
    let Some(pipeline) = tables.get::<Pipeline>(&key(pipeline.as_str()))? else { return Ok(None) };
    Ok(default_release(tables, &pipeline)?.map(|release| release.id))
}

#[cfg(test)]
mod tests;
