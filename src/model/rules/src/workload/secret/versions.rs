//! Decides which versions of secrets a rollout would pin. This module writes nothing, so rollout
//! plans use it too.

use std::collections::BTreeMap;

use swell_records::{
    rejection::RuleError,
    release::{Release, release_key},
    rollout::{Deployment, RolloutState},
    secret::ReleaseSecrets,
    tables::{ReadTables, TablesError},
};
use swell_values::{
    ids::{EnvironmentName, PipelineName, SecretName},
    secret::SecretId,
};

use super::{
    access::{Granted, assigned_releases, for_release, given_to, named_by, with_passwords},
    lookup::Candidates,
    passwords::Passwords,
};

/// A version number for each secret.
pub(crate) type Pins = BTreeMap<SecretId, u32>;

/// Decides the versions for a rollout of `release`, or fails with a list of all secrets that the
/// release would lack. None if the release needs no secret.
///
/// A release that has not run here gets the versions in `kept` unless they are revoked, and
/// otherwise the current ones. Every release gets the passwords that its accessories have.
pub(crate) fn decide<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    deployment: Option<&Deployment>,
    kept: Pins,
) -> Result<Option<(ReleaseSecrets, Vec<Granted>)>, RuleError> {
    if named_by(release).is_empty() {
        return Ok(None);
    }
    let mut record = ReleaseSecrets::load(tables, &release.id)?;
    let has_run = match deployment {
        Some(deployment) => has_run(tables, release, deployment)?,
        None => false,
    };

    // Discard the old pins, because an earlier rollout may have failed due to a wrong value.
    if !has_run {
        record.pins.insert(environment.clone(), kept);
    }

    let granted = for_release(tables, release, environment, &record)?;
    let pins = granted.iter().map(|one| (one.id.clone(), one.version.number)).collect();
    if !has_run || !record.pins.contains_key(environment) {
        record.pins.insert(environment.clone(), pins);
    }
    Ok(Some((with_passwords(tables, release, environment, record)?, granted)))
}

/// The versions that a rollback of `deployment` leaves as they are, whatever its release pinned.
///
/// Those are all that the stable release has, if a person asks for that. An accessory with data
/// always keeps them, because a database has its passwords in its files, which do not go back.
pub(crate) fn kept_by_rollback<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    keeps_secrets: bool,
) -> Result<Pins, TablesError> {
    let Some(stable) = &deployment.stable else { return Ok(Pins::new()) };
    let has_data = |release: Release| release.file.service.values().any(|it| !it.data.is_empty());
    let is_database = deployment.pipeline.is_accessory()
        && tables.get(&release_key(stable))?.is_some_and(has_data);
    if !keeps_secrets && !is_database {
        return Ok(Pins::new());
    }
    let mut record = given_to(tables, stable, &deployment.environment)?;
    Ok(record.pins.remove(&deployment.environment).unwrap_or_default())
}

/// The record of `release`, with the versions in `kept` in place of those that it has pinned.
pub(crate) fn keeping<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    kept: &Pins,
) -> Result<ReleaseSecrets, TablesError> {
    let mut record = ReleaseSecrets::load(tables, &release.id)?;
    let named = named_by(release);
    for (id, number) in kept.iter().filter(|(id, _)| named.contains_key(id.name.as_str())) {
        let pins = record.pins.entry(environment.clone()).or_default();
        pins.retain(|other, _| other.name != id.name);
        pins.insert(id.clone(), *number);
    }
    with_passwords(tables, release, environment, record)
}

/// What a person should know about a secret before a rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretNote {
    /// The release gets an older version than the stable one has.
    GoesBack { name: SecretName, from: u32, to: u32 },
    /// No version of the secret contains the password that the accessory has.
    LacksPassword { name: SecretName, accessory: PipelineName },
}

/// The notes for a rollout of `release` to `deployment`. `keeps_secrets` is the rollback's option.
pub fn notes<T: ReadTables>(
    tables: &T,
    release: &Release,
    deployment: &Deployment,
    keeps_secrets: bool,
) -> Result<Vec<SecretNote>, TablesError> {
    let environment = &deployment.environment;
    let Some(stable) = &deployment.stable else { return Ok(Vec::new()) };
    let running = given_to(tables, stable, environment)?;
    let kept = kept_by_rollback(tables, deployment, keeps_secrets)?;
    let mut record = keeping(tables, release, environment, &kept)?;
    if !has_run(tables, release, deployment)? {
        record.pins.insert(environment.clone(), kept);
    }
    let passwords = Passwords::of(tables, release, environment)?;

    let mut notes = Vec::new();
    for name in named_by(release).into_keys() {
        let candidates = Candidates::load(tables, Some(&release.id.pipeline), name)?;
        let choose = |record: &ReleaseSecrets| {
            let pin = record.pinned(environment, name);
            candidates.choose(Some(environment), |choice| choice.is(pin))
        };
        let Some(given) = choose(&record).map(|it| passwords.correct(&candidates, it)) else {
            continue;
        };
        let name = given.id.name.clone();

        if !passwords.fits(given)
            && let Some(accessory) = passwords.accessory_of(given)
        {
            notes.push(SecretNote::LacksPassword { name, accessory: accessory.clone() });
        } else if running.pinned(environment, name.as_str()).is_some()
            && let Some(now) = choose(&running)
            && (given.version.created_at, given.version.number)
                < (now.version.created_at, now.version.number)
        {
            let from = now.version.number;
            let to = given.version.number;
            notes.push(SecretNote::GoesBack { name, from, to });
        }
    }
    Ok(notes)
}

/// Whether `release` has run in `deployment`, or is running. It then keeps its pins.
fn has_run<T: ReadTables>(
    tables: &T,
    release: &Release,
    deployment: &Deployment,
) -> Result<bool, TablesError> {
    let mut deployed = deployment.history.iter().filter(|past| past.end == RolloutState::Deployed);
    Ok(deployed.any(|past| past.release == release.id)
        || assigned_releases(tables, deployment)?.contains(&release.id))
}
