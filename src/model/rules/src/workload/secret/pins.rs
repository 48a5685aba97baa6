//! Pins secret versions when a release is rolled out to an environment, and records the ref that
//! the release comes from. The branch restrictions of secrets and of protected environments are
//! checked against that ref.

use swell_records::{
    build::Build,
    event::{DataKey, EventKind},
    rejection::RuleError,
    release::Release,
    rollout::{Deployment, RolloutHead},
    secret::ReleaseSecrets,
    tables::Tables,
};
use swell_values::{
    ids::{EnvironmentName, ReleaseId},
    subject::Subject,
};

use super::{
    access::{Granted, Replacement, given_to, proven_ref, replacements},
    versions::{Pins, decide},
};
use crate::{authorization::access::may_vouch, context::Context};

/// Records the ref that a new release is known to come from.
pub(crate) fn record_ref<T: Tables>(
    context: &mut Context<'_, T>,
    build: &Build,
    release: &Release,
) -> Result<(), RuleError> {
    let git_ref = proven_ref(context.tables, build)?.map(str::to_owned);
    Ok(context.tables.put(&ReleaseSecrets {
        release: release.id.clone(),
        git_ref,
        pins: Default::default(),
    })?)
}

/// Gives a reconfigured release the ref of `base`, unless a developer changed the settings.
/// Settings determine what runs just as code does, so such a release no longer counts as coming
/// from the ref.
pub(crate) fn inherit_ref<T: Tables>(
    context: &mut Context<'_, T>,
    base: &ReleaseId,
    release: &Release,
) -> Result<(), RuleError> {
    if !may_vouch(&context.principal) && context.release(base)?.file != release.file {
        return Ok(());
    }
    let git_ref = ReleaseSecrets::load(context.tables, base)?.git_ref;
    Ok(context.tables.put(&ReleaseSecrets {
        release: release.id.clone(),
        git_ref,
        pins: Default::default(),
    })?)
}

/// The versions that `release` has pinned in `environment`, with the right passwords.
pub(crate) fn pinned<T: Tables>(
    context: &Context<'_, T>,
    release: &ReleaseId,
    environment: &EnvironmentName,
) -> Result<Pins, RuleError> {
    let mut record = given_to(&*context.tables, release, environment)?;
    Ok(record.pins.remove(environment).unwrap_or_default())
}

/// Pins the versions that [`decide`] allows. One event per secret covers the reads of all targets.
pub(crate) fn pin<T: Tables>(
    context: &mut Context<'_, T>,
    release: &Release,
    rollout: &RolloutHead,
    deployment: &Deployment,
    kept: Pins,
) -> Result<(), RuleError> {
    let Some((record, granted)) =
        decide(context.tables, release, &rollout.environment, Some(deployment), kept)?
    else {
        return Ok(());
    };
    context.tables.put(&record)?;
    for Granted { id, version } in granted {
        let event = context
            .event(Subject::Secret(id), EventKind::SecretGranted)
            .data(DataKey::Version, version.number);
        event
            .data(DataKey::Release, &release.id)
            .data(DataKey::Environment, &rollout.environment)
            .data(DataKey::Rollout, rollout.id);
    }
    announce_replacements(context, rollout, &release.id)
}

/// Appends an event for each revoked version that `release` has pinned. The targets of `rollout`
/// get the current version instead.
pub(crate) fn announce_replacements<T: Tables>(
    context: &mut Context<'_, T>,
    rollout: &RolloutHead,
    release: &ReleaseId,
) -> Result<(), RuleError> {
    for Replacement { name, revoked, current } in
        replacements(context.tables, release, &rollout.environment)?
    {
        let event = context
            .event(Subject::Rollout(rollout.id), EventKind::RolloutSecretReplaced)
            .moved(revoked, current);
        event.data(DataKey::Secret, name).data(DataKey::Release, release);
    }
    Ok(())
}
