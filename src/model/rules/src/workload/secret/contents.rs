//! Keeps track of which secrets contain the password of an accessory. Rules never see a value, so
//! a server compares the values that this module lists, and records what it finds.

use std::{cmp::Reverse, collections::BTreeSet};

use swell_records::{
    rejection::RuleError,
    rollout::{Deployment, deployments_of, deployments_with_accessories},
    secret::{Entry, ReleaseSecrets, Secret, VersionId},
    tables::{ReadTables, Scan, Tables, TablesError},
};
use swell_values::{
    ids::{DeploymentId, PipelineName, SecretName},
    subject::Subject,
};

use super::{
    access::Granted, following::Follower, lookup::Candidates, passwords::for_each_running,
};
use crate::context::Context;

/// Maximum number of versions that one comparison opens.
const COMPARED_MAX: usize = 512;
/// Maximum number of passwords that are recorded for one version. Those are several only if a
/// password was set again with the same value.
const CONTAINED_MAX: usize = 64;

/// The versions that the services of a pipeline could get.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The names of the secrets that its accessories run with.
    pub passwords: BTreeSet<SecretName>,
    /// The newest first. Empty if there are no passwords.
    pub versions: Vec<Granted>,
}

/// Lists what to compare for `pipeline`. A rollback may return to a release that names a secret
/// which no running release names, so all of the pipeline's secrets for services are included.
pub fn comparison<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Comparison, TablesError> {
    let mut comparison = Comparison::default();
    let deployments = deployments_with_accessories(tables, pipeline)?;
    for accessory in deployments.iter().filter(|it| it.pipeline.is_accessory()) {
        for_each_running(tables, accessory, |running| {
            comparison.passwords.insert(running.id.name.clone());
        })?;
    }
    if comparison.passwords.is_empty() {
        return Ok(comparison);
    }

    for secret in secrets_of(tables, pipeline)? {
        let is_given = |it: &&Entry| it.scope.services && it.scope.pipelines.contains(pipeline);
        let versions = secret.entries.iter().filter(is_given).flat_map(Entry::usable);
        for version in versions.filter(|version| version.is_text) {
            comparison.versions.push(Granted { id: secret.id.clone(), version: version.clone() });
        }
    }
    // Passwords come first, so that the limit never leaves them out.
    comparison.versions.sort_by_key(|Granted { id, version }| {
        Reverse((comparison.passwords.contains(&id.name), version.created_at))
    });
    comparison.versions.truncate(COMPARED_MAX);
    Ok(comparison)
}

/// The pipeline's own secrets, and the shared ones that it may use.
fn secrets_of<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
) -> Result<Vec<Secret>, TablesError> {
    let mut secrets = Vec::new();
    for scan in [Scan::prefix(Secret::prefix(pipeline)), Secret::shared()] {
        tables.for_each(scan, |secret: Secret| {
            if secret.entries.iter().any(|entry| entry.scope.pipelines.contains(pipeline)) {
                secrets.push(secret);
            }
        })?;
    }
    Ok(secrets)
}

/// Records that the first version of each pair contains the second. A version that has been removed
/// in the meantime is skipped.
pub(super) fn record<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    found: &[(VersionId, VersionId)],
) -> Result<Subject, RuleError> {
    // A URL that is set after its password was applied is what the application has waited for.
    let mut followers = Vec::new();
    for deployment in deployments_of(context.tables, pipeline)? {
        followers.push(Follower::before(context.tables, deployment.id())?);
    }

    for (whole, password) in found {
        let Some(mut secret) = context.tables.get::<Secret>(&Secret::key_of(&whole.secret))? else {
            continue;
        };
        let mut versions = secret.entries.iter_mut().flat_map(|entry| &mut entry.versions);
        if let Some(version) = versions.find(|version| version.number == whole.number)
            && version.contains.len() < CONTAINED_MAX
        {
            version.contains.insert(password.clone());
            context.tables.put(&secret)?;
        }
    }

    for follower in followers {
        follower.follow(context)?;
    }
    Ok(Subject::Pipeline(pipeline.clone()))
}

/// The secrets that a change of an accessory's password concerns.
#[derive(Debug)]
pub struct PasswordChange {
    /// The version that the accessory runs with.
    pub running: Granted,
    /// The unrevoked versions for its environment. The first is the current one.
    pub versions: Vec<Granted>,
    /// The current versions of the other secrets that contain any version of the password.
    pub containing: Vec<Granted>,
}

/// Reads what a change of the password `name` concerns. None if `accessory` does not run with it.
pub fn password_change<T: ReadTables>(
    tables: &T,
    accessory: &DeploymentId,
    name: &str,
) -> Result<Option<PasswordChange>, TablesError> {
    let Some(stable) = Deployment::load(tables, accessory)?.stable else { return Ok(None) };
    let record = ReleaseSecrets::load(tables, &stable)?;
    let pipeline = accessory.pipeline.owner();
    let environment = Some(&accessory.environment);

    let candidates = Candidates::load(tables, Some(&pipeline), name)?;
    let Some(pin) = record.pinned(&accessory.environment, name) else { return Ok(None) };
    let Some(running) = candidates.choose(environment, |choice| choice.is(Some(pin))) else {
        return Ok(None);
    };
    let versions = candidates.choices(environment).into_iter().map(Granted::from).collect();

    let names =
        BTreeSet::from_iter(secrets_of(tables, &pipeline)?.into_iter().map(|it| it.id.name));
    let is_password = |part: &VersionId| {
        part.secret.name.as_str() == name
            && part.secret.pipeline.as_ref().is_none_or(|owner| *owner == pipeline)
    };
    let mut containing = Vec::new();
    for other in names.iter().filter(|other| other.as_str() != name) {
        let candidates = Candidates::load(tables, Some(&pipeline), other.as_str())?;
        let current = candidates.current(environment);
        let current = current.filter(|current| current.version.contains.iter().any(is_password));
        containing.extend(current.map(Granted::from));
    }
    Ok(Some(PasswordChange { running: running.into(), versions, containing }))
}
