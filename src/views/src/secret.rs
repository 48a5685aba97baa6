//! Builds the views of secrets and their uses. No view holds a value.

use swell_api::access::secret::{SecretEntryView, SecretUsageView, SecretVersionView, SecretView};
use swell_records::{
    release::Release,
    rollout::{Deployment, Purpose, RolloutHead},
    secret::{Entry, Secret, Version},
    tables::{ReadTables, TablesError},
};
use swell_rules::{
    authorization::access::Visible,
    workload::secret::{
        access::{Replacement, Usage, replacements},
        versions::{SecretNote, notes},
    },
};
use swell_values::ids::{DeploymentId, EnvironmentName};

/// The part of `secret` that concerns visible pipelines. None if there is no such part.
pub fn visible_part(secret: &Secret, visible: &Visible) -> Option<Secret> {
    let mut part = secret.clone();
    match &secret.id.pipeline {
        Some(owner) if !visible.pipeline(owner) => return None,
        None if !visible.is_all() => part.entries.retain_mut(|entry| {
            entry.scope.pipelines.retain(|pipeline| visible.pipeline(pipeline));
            !entry.scope.pipelines.is_empty()
        }),
        _ => {}
    }
    (!part.entries.is_empty()).then_some(part)
}

/// The view of `secret`. Without `usages`, this is the short form used in lists.
pub fn secret_view(secret: Secret, usages: Option<Vec<Usage>>) -> SecretView {
    let versions_max = if usages.is_some() { usize::MAX } else { 1 };
    let version = |version: Version| SecretVersionView {
        number: version.number,
        vault: version.vault.map(|reference| reference.to_string()),
        by: version.by.to_string(),
        created_at: version.created_at.0,
        revoked_at: version.revoked_at.map(|at| at.0),
    };

    let entry = |entry: Entry| SecretEntryView {
        environment: entry.environment.map(|name| name.to_string()),
        scope: entry.scope.into(),
        versions: entry.versions.into_iter().take(versions_max).map(version).collect(),
    };
    let usage = |usage: Usage| SecretUsageView {
        pipeline: usage.release.pipeline.to_string(),
        environment: usage.environment.to_string(),
        release: usage.release.to_string(),
        version: usage.version,
        outdated: usage.is_outdated,
        held: usage.is_held,
    };

    let usages = usages.map(|usages| usages.into_iter().map(usage).collect());
    SecretView {
        name: secret.id.name.to_string(),
        pipeline: secret.id.pipeline.map(|name| name.to_string()),
        entries: secret.entries.into_iter().map(entry).collect(),
        usages,
    }
}

/// One sentence for each revoked secret version that is pinned by the release that `rollout` leads
/// to.
pub fn replaced_secrets<T: ReadTables>(
    tables: &T,
    rollout: &RolloutHead,
) -> Result<Vec<String>, TablesError> {
    let release = match &rollout.stable {
        Some(stable) if rollout.rollback_reason.is_some() => stable,
        _ => &rollout.release,
    };
    let sentence = |Replacement { name, revoked, current }| {
        format!(
            "version {revoked} of secret `{name}` is revoked: new instances of {release} get version {current}"
        )
    };
    Ok(replacements(tables, release, &rollout.environment)?.into_iter().map(sentence).collect())
}

/// One sentence for each secret that a rollout of `release` takes back to an older version, or
/// gives it with a password that does not work.
pub(crate) fn secret_warnings<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    purpose: Purpose,
    keeps_secrets: bool,
) -> Result<Vec<String>, TablesError> {
    let id = DeploymentId::new(&release.id.pipeline, environment);
    let notes = notes(tables, release, &Deployment::load(tables, &id)?, keeps_secrets)?;
    let remedy = match purpose {
        Purpose::Rollback if !keeps_secrets => ", unless you add --keep-secrets",
        Purpose::Rollback | Purpose::Deploy => "",
    };
    let sentence = |note| match note {
        SecretNote::GoesBack { name, from, to } => {
            format!("secret `{name}` goes back from version {from} to version {to}{remedy}")
        }
        SecretNote::LacksPassword { name, accessory } => {
            format!("no version of secret `{name}` contains the password that {accessory} has")
        }
    };
    Ok(notes.into_iter().map(sentence).collect())
}
