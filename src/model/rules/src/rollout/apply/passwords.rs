//! Keeps secrets from going back in a rollback, and changes the password of a running accessory.
//! `workload::secret::passwords` decides which versions an application gets.

use swell_records::{
    event::{DataKey, EventKind},
    fleet::members,
    rejection::{Rejection, RuleError},
    release::Release,
    rollout::Deployment,
    secret::{ReleaseSecrets, VersionId},
    tables::{ReadTables, Tables},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, ReleaseId, SecretName},
    subject::Subject,
};

use super::{restart, traffic};
use crate::{
    context::{Context, invalid},
    workload::{
        data_at_risk,
        precedence::{self, Activity},
        secret::{
            access::given_to,
            contents::password_change,
            following::Follower,
            versions::{self, Pins},
        },
    },
};

/// Gives the release of a rollback that is being requested the versions that must not go back, and
/// returns them. The checks of the rollback then see the release as it would run.
pub(super) fn keep_secrets<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    id: &ReleaseId,
    keeps_secrets: bool,
) -> Result<Pins, RuleError> {
    let mut deployment = context.deployment(environment, &id.pipeline)?;
    let release: Release = context.release(id)?;
    let kept = versions::kept_by_rollback(context.tables, &deployment, keeps_secrets)?;
    let record = versions::keeping(context.tables, &release, environment, &kept)?;
    if record == ReleaseSecrets::load(context.tables, id)? {
        return Ok(kept);
    }

    if record != given_to(context.tables, id, environment)? {
        check_not_rolling_out(context, &deployment, id)?;
        // Warm instances hold the versions that were pinned, so they must not get users back.
        if deployment.split.as_ref().is_some_and(|split| split.old == *id) {
            traffic::drop_old_release(context, &mut deployment);
            context.put_deployment(&mut deployment)?;
        }
    }
    context.tables.put(&record)?;
    Ok(kept)
}

/// Refuses to change the versions of a release that some targets have already moved to.
fn check_not_rolling_out<T: Tables>(
    context: &Context<'_, T>,
    deployment: &Deployment,
    release: &ReleaseId,
) -> Result<(), RuleError> {
    for id in [deployment.rollout, deployment.rollback].into_iter().flatten() {
        if context.rollout_head(id)?.release == *release {
            let subject = Subject::Release(release.clone());
            return Err(Rejection::Held { subject, holder: Subject::Rollout(id) }.into());
        }
    }
    Ok(())
}

/// Refuses to begin a change of the password of `accessory`, unless the application could be
/// restarted with it at once.
///
/// # Errors
/// When either has a running rollout, or the restart would discard a database file.
pub fn check_password_change<T: ReadTables>(
    tables: &T,
    accessory: &DeploymentId,
) -> Result<(), RuleError> {
    let database = Deployment::load(tables, accessory)?;
    precedence::check(&database, Activity::Rotation)?;

    let application = Deployment::load(tables, &accessory.owner())?;
    precedence::check(&application, Activity::Restart)?;
    data_at_risk::check_restart(tables, &application, &members(tables, &accessory.environment)?)
}

/// Records that the database of `accessory` now has `version` of `secret` as its password, and
/// restarts the application.
///
/// The old password has stopped working by now. So this waits for nothing in the application, and
/// leaves the database running: the connections that are open keep serving until the restart.
pub(crate) fn adopt<T: Tables>(
    context: &mut Context<'_, T>,
    accessory: &DeploymentId,
    secret: &SecretName,
    version: u32,
    why: Option<&String>,
) -> Result<Subject, RuleError> {
    let database = Deployment::load(context.tables, accessory)?;
    let change = password_change(context.tables, accessory, secret.as_str())?;
    let unused = || invalid("secret", format!("no accessory {accessory} runs with `{secret}`"));
    if !accessory.pipeline.is_accessory() {
        return Err(unused());
    }
    let (stable, change) = database.stable.as_ref().zip(change).ok_or_else(unused)?;
    // An open rollout has pinned versions of its own, which would replace this one.
    precedence::check(&database, Activity::Rotation)?;
    let Some(current) = change.versions.first().filter(|it| it.version.number == version) else {
        let why =
            format!("`{secret}` has a newer version than {version}; change the password again");
        return Err(invalid("version", why));
    };

    let follower = Follower::before(context.tables, accessory.owner())?;
    let password = current.version_id();
    let containing = change.containing.iter().filter(|it| it.version.contains.contains(&password));
    for adopted in containing.chain([current]) {
        repin(context, stable, &accessory.environment, adopted.version_id(), why)?;
    }
    follower.follow(context)?;
    restart::renew_setting(context, &accessory.owner())?;
    Ok(Subject::Environment(accessory.environment.clone()))
}

/// Makes `release` pin `version`, if it pins another version of that name.
fn repin<T: Tables>(
    context: &mut Context<'_, T>,
    release: &ReleaseId,
    environment: &EnvironmentName,
    VersionId { secret, number }: VersionId,
    why: Option<&String>,
) -> Result<(), RuleError> {
    let mut record = ReleaseSecrets::load(context.tables, release)?;
    if record.pinned(environment, secret.name.as_str()).is_none_or(|pin| pin == (&secret, number)) {
        return Ok(());
    }
    let pins = record.pins.entry(environment.clone()).or_default();
    pins.retain(|other, _| other.name != secret.name);
    pins.insert(secret.clone(), number);
    context.tables.put(&record)?;

    let event = context.event(Subject::Secret(secret), EventKind::SecretGranted);
    event.data(DataKey::Version, number).data(DataKey::Release, release);
    event.data(DataKey::Environment, environment).why_given(why);
    Ok(())
}
