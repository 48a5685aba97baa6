//! Creates the releases and rollouts of accessories: for a deploy that needs them, or at a person's
//! request. From there on they are rollouts like any other.

use swell_records::{
    accessory::{AccessoryRejection, ApplyAccessory},
    event::{DataKey, EventKind},
    protection::ProtectionRejection,
    rejection::{InvalidValue, RefusedStep, Rejection, RuleError},
    release::Release,
    rollout::{Deployment, Purpose, RolloutHead, RolloutState, StartReason, reason::given},
    secret::ReleaseSecrets,
    tables::Tables,
    task::{TaskHistory, TaskState},
};
use swell_values::{
    ids::{ReleaseId, RolloutId, ServiceName},
    principal::Principal,
    subject::Subject,
    units::Millis,
};

use super::{
    create::{Request, create},
    start::cancel,
    steps::{illegal, open, save_head},
};
use crate::{
    artifact::release::uses,
    authorization::policy::{check_entry, promotion_left},
    context::Context,
    control_plane::{archive::apply::remove_release, detachment},
    rollout::planning::blocked,
    workload::accessory::{
        self, Standing,
        readiness::{self, Readiness},
        refusals::check_data,
    },
};

/// Starts the accessories that the deploy `id` lacks, if nothing else blocks that deploy.
pub(super) fn start_missing<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
) -> Result<Subject, RuleError> {
    let deploy = open(context, id, RefusedStep::Start)?;
    if deploy.state != RolloutState::Blocked {
        return Err(illegal(&deploy, RefusedStep::Start));
    }

    let environment = context.environment(&deploy.environment)?;
    let owner = context.deployment(&deploy.environment, &deploy.pipeline)?;
    if blocked(&environment, Some(&owner), &deploy, context.at).is_some() {
        return Err(Rejection::PlanOutdated(Subject::Rollout(id)).into());
    }

    match start_all(context, &deploy) {
        Ok(()) => save_head(context, deploy.head),
        Err(RuleError::Rejected(rejection)) => cancel(context, deploy, rejection),
        Err(error) => Err(error),
    }
}

fn start_all<T: Tables>(
    context: &mut Context<'_, T>,
    deploy: &RolloutHead,
) -> Result<(), RuleError> {
    let Readiness::Missing(names) = readiness::of(context.tables, deploy)? else { return Ok(()) };
    let source = context.release(&deploy.release)?;

    for name in names {
        let accessory = accessory::deployment_of(context.tables, &deploy.deployment_id(), &name)?;
        check_data(context.tables, &accessory, &name, &source)?;
        let release = derive(context, &source, &accessory, &name)?;
        detachment::rules::check_automatic(context.tables, &accessory, &release)?;

        store(context, &source, &release)?;
        let reason = StartReason::NeededBy(deploy.id);
        let request = request(&accessory, &release.id, reason, deploy.by.clone());
        if let Err(error) = roll_out(context, &source, request) {
            // The command still succeeds, by canceling the deploy, so nothing else undoes this.
            remove_release(context.tables, &release.id)?;
            return Err(error);
        }
    }
    Ok(())
}

/// Gives an accessory its definition and the current versions of its secrets.
pub(super) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    wanted: &ApplyAccessory,
) -> Result<Subject, RuleError> {
    let name = &wanted.accessory;
    let accessory = accessory::deployment_of(context.tables, &wanted.deployment, name)?;
    let source = source(context, wanted, &accessory)?;
    let release = derive(context, &source, &accessory, name)?;

    check_idle(context, &accessory)?;
    let standing = accessory::standing(context.tables, &accessory, &source.file)?;
    if standing == Standing::Current && !wanted.force {
        return Err(AccessoryRejection::Unchanged(accessory.id()).into());
    }
    if matches!(&standing, Standing::Pending(changes) if !changes.secrets.is_empty()) {
        check_owner_can_follow(context, &accessory)?;
    }
    if !wanted.consent.allows_empty_data {
        check_data(context.tables, &accessory, name, &source)?;
    }

    store(context, &source, &release)?;
    detachment::rules::admit_deploy(context, &accessory.environment, &release.id, wanted.consent)?;

    let reason = StartReason::Requested(given(wanted.why.as_ref()));
    let is_forced = wanted.force && reason.why().is_some();
    let request = request(&accessory, &release.id, reason, context.principal.clone());
    let allows_data_loss = context.allows_data_loss;
    roll_out(context, &source, Request { is_forced, allows_data_loss, ..request })
}

/// Refuses to restart an accessory during its own rollout, or under a migration.
fn check_idle<T: Tables>(
    context: &Context<'_, T>,
    accessory: &Deployment,
) -> Result<(), RuleError> {
    let owner = accessory.id().owner();
    let tasks = TaskHistory::load(context.tables, &owner.pipeline, &owner.environment)?;
    let mut runs = tasks.open_runs(context.tables)?.into_iter();
    let migration = runs.find(|run| run.is_migration() && run.state == TaskState::Running);

    let holder = match (accessory.running_rollout(), migration) {
        (Some(rollout), _) => Subject::Rollout(rollout),
        (None, Some(run)) => Subject::Task(run.id),
        (None, None) => return Ok(()),
    };
    Err(Rejection::Held { subject: Subject::Pipeline(accessory.pipeline.clone()), holder }.into())
}

/// Refuses new secrets while a rollout of the application runs. That rollout would hold up the
/// restart with the new password, and could give users back to instances that have the old one.
fn check_owner_can_follow<T: Tables>(
    context: &Context<'_, T>,
    accessory: &Deployment,
) -> Result<(), RuleError> {
    let owner = Deployment::load(context.tables, &accessory.id().owner())?;
    let Some(rollout) = owner.running_rollout() else { return Ok(()) };
    let subject = Subject::Pipeline(accessory.pipeline.clone());
    Err(Rejection::Held { subject, holder: Subject::Rollout(rollout) }.into())
}

/// The release of the application from which a person wants the definition.
fn source<T: Tables>(
    context: &Context<'_, T>,
    wanted: &ApplyAccessory,
    accessory: &Deployment,
) -> Result<Release, RuleError> {
    let owner = context.deployment(&wanted.deployment.environment, &wanted.deployment.pipeline)?;
    let source = match &wanted.release {
        Some(id) if id.pipeline == owner.pipeline => Some(context.release(id)?),
        Some(_) => None,
        None if owner.is_detached() && !accessory::awaits_owner(context.tables, accessory)? => {
            accessory::defining_release(context.tables, &owner.as_recorded())?
        }
        None => accessory::defining_release(context.tables, &owner)?,
    };
    let Some(source) = source else {
        if wanted.release.is_none() {
            detachment::check_attached(context.tables, &owner.environment, &owner.pipeline)?;
        }
        return Err(InvalidValue::DefiningReleaseNeeded(owner.pipeline).into());
    };

    // An accessory's release exists in one environment, so its source needs the promotion.
    let environment = context.environment(&owner.environment)?;
    if let Some(promotion) = &environment.policy.protection.promotion {
        let clearance = check_entry(context.tables, &environment, &source, Purpose::Deploy, true)?;
        if clearance.promotion.is_none()
            && promotion_left(context.tables, &environment, &source, context.steady)?
                != Some(Millis(0))
        {
            let from = promotion.from.clone();
            let environment = owner.environment;
            let release = source.id;
            return Err(ProtectionRejection::NotPromoted { environment, release, from }.into());
        }
    }
    Ok(source)
}

/// The release of an accessory, with the files and the origin of `source`. It has the number of the
/// rollout that is created next, which no removal or restore ever uses again.
fn derive<T: Tables>(
    context: &Context<'_, T>,
    source: &Release,
    accessory: &Deployment,
    name: &ServiceName,
) -> Result<Release, RuleError> {
    let Some(file) = source.file.of_accessory(name, &accessory.environment) else {
        let release = source.id.clone();
        return Err(AccessoryRejection::Undefined { release, name: name.clone() }.into());
    };

    let number = context.cluster.next_rollout;
    let id = ReleaseId { pipeline: accessory.pipeline.clone(), number };
    Ok(Release { id, file, created_at: context.at, ..source.clone() })
}

fn store<T: Tables>(
    context: &mut Context<'_, T>,
    source: &Release,
    release: &Release,
) -> Result<(), RuleError> {
    let git_ref = ReleaseSecrets::load(context.tables, &source.id)?.git_ref;
    let secrets = ReleaseSecrets { release: release.id.clone(), git_ref, pins: Default::default() };
    context.tables.put(&secrets)?;
    context.tables.put(release)?;
    Ok(uses::add_release(context.tables, release)?)
}

fn request<'a>(
    accessory: &'a Deployment,
    release: &'a ReleaseId,
    reason: StartReason,
    by: Principal,
) -> Request<'a> {
    Request {
        environment: &accessory.environment,
        release,
        purpose: Purpose::Deploy,
        reason,
        if_plan: None,
        is_forced: false,
        allows_data_loss: false,
        by,
        kept_secrets: Default::default(),
    }
}

fn roll_out<T: Tables>(
    context: &mut Context<'_, T>,
    source: &Release,
    request: Request<'_>,
) -> Result<Subject, RuleError> {
    let release = Subject::Release(request.release.clone());
    let rollout = create(context, request)?;

    let event = context.event(release, EventKind::ReleaseCreated);
    event.data(DataKey::Release, &source.id).data(DataKey::Artifact, source.artifact);
    Ok(rollout)
}
