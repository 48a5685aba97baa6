//! Decides which versions of secrets a rollout would pin. This module writes nothing, so rollout
//! plans use it too.

use std::collections::BTreeMap;

use swell_records::{
    rejection::RuleError,
    release::Release,
    rollout::{Deployment, RolloutState},
    secret::ReleaseSecrets,
    tables::ReadTables,
};
use swell_values::{ids::EnvironmentName, secret::SecretId};

use super::access::{Granted, assigned_releases, for_release, named_by};

/// A version number for each secret.
pub(crate) type Pins = BTreeMap<SecretId, u32>;

/// Decides the versions for a rollout of `release`, or fails with a list of all secrets that the
/// release would lack. None if the release needs no secret.
///
/// A release that has not run here gets the versions in `kept` unless they are revoked, and
/// otherwise the current ones.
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
        Some(deployment) => {
            deployment
                .history
                .iter()
                .any(|past| past.release == release.id && past.end == RolloutState::Deployed)
                || assigned_releases(tables, deployment)?.contains(&release.id)
        }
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
    Ok(Some((record, granted)))
}
