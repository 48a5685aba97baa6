//! Decides which version of a secret, if any, a build, a service, a server or a person gets. This
//! module only reads state.

use std::collections::{BTreeMap, BTreeSet};

use swell_pipeline_file::{SecretUse, Service};
use swell_records::{
    build::{Build, Cause},
    fleet::{Environment, is_member, target_of},
    rejection::{Rejection, RuleError},
    release::{Release, release_key},
    rollout::{Deployment, RolloutHead, deployment_key, deployments_with_accessories},
    secret::{
        Content, Purpose, ReleaseSecrets, SealedValue, Secret, SecretRejection, Version, VersionId,
        Withheld, scope::Consumer,
    },
    tables::{ReadTables, TablesError, key},
    task::{TaskRun, Trigger},
    token::Grant,
};
use swell_values::{
    ids::{EnvironmentName, ReleaseId, SecretName},
    secret::SecretId,
    subject::Subject,
};

use super::{
    lookup::{Candidates, Choice},
    passwords::Passwords,
};
use crate::authorization::access::{Permission, Resource, Rights, may_vouch};
use crate::source::branches::is_ref_at_commit;

/// A version of a secret that the consumer is allowed to get.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Granted {
    pub id: SecretId,
    pub version: Version,
}

impl From<Choice<'_>> for Granted {
    fn from(choice: Choice<'_>) -> Self {
        Self { id: choice.id.clone(), version: choice.version.clone() }
    }
}

impl Granted {
    /// The secret and the number of the version.
    pub fn version_id(&self) -> VersionId {
        VersionId { secret: self.id.clone(), number: self.version.number }
    }

    /// Reads the version's ciphertext, or its location in Vault.
    ///
    /// # Errors
    /// When the version has been revoked in the meantime.
    pub fn content<T: ReadTables>(&self, tables: &T) -> Result<Content, RuleError> {
        if let Some(reference) = &self.version.vault {
            return Ok(Content::Vault(reference.clone()));
        }
        let sealed: Option<SealedValue> =
            tables.get(&SealedValue::key_of(&self.id, self.version.number))?;
        Ok(Content::Sealed(
            sealed
                .ok_or_else(|| SecretRejection::NoVersion(self.id.clone(), self.version.number))?
                .bytes,
        ))
    }
}

/// Reads a secret that has at least one value.
///
/// # Errors
/// When there is no such secret.
pub fn existing<T: ReadTables>(tables: &T, id: &SecretId) -> Result<Secret, RuleError> {
    let secret =
        tables.get::<Secret>(&Secret::key_of(id))?.filter(|secret| !secret.entries.is_empty());
    secret.ok_or_else(|| Rejection::NotFound(Subject::Secret(id.clone())).into())
}

/// Grants all secrets in `wanted`, or fails with a list of all that are withheld. `wanted` maps
/// each name to whether its value must be text.
fn grant<T: ReadTables>(
    tables: &T,
    wanted: BTreeMap<&str, bool>,
    consumer: Consumer<'_>,
    is_pinned: impl Fn(&Choice<'_>) -> bool,
) -> Result<Vec<Granted>, RuleError> {
    let environment =
        if let Consumer::Service { environment, .. } = consumer { Some(environment) } else { None };
    let mut granted = Vec::new();
    let mut withheld = BTreeMap::new();
    for (name, needs_text) in wanted {
        let candidates = Candidates::load(tables, consumer.pipeline(), name)?;
        let absent = if candidates.is_empty() { Withheld::Missing } else { Withheld::Environment };
        let chosen = candidates.choose(environment, &is_pinned).ok_or(absent);
        let decided = chosen.and_then(|Choice { id, entry, version }| {
            entry.scope.check(consumer)?;
            if needs_text && !version.is_text {
                return Err(Withheld::Binary);
            }
            Ok(Granted { id: id.clone(), version: version.clone() })
        });
        match decided {
            Ok(one) => granted.push(one),
            Err(why) => drop(withheld.insert(name.to_owned(), why)),
        }
    }
    if withheld.is_empty() { Ok(granted) } else { Err(SecretRejection::Withheld(withheld).into()) }
}

/// Grants a server the current version of a secret's general value, which is the value that belongs
/// to no environment.
///
/// # Errors
/// When the secret is missing, or its scope does not allow `purpose`.
pub fn for_server<T: ReadTables>(
    tables: &T,
    name: &SecretName,
    purpose: &Purpose,
) -> Result<Granted, RuleError> {
    let mut granted =
        grant(tables, [(name.as_str(), false)].into(), Consumer::Server(purpose), |_| false)?;
    granted.pop().ok_or_else(|| no_entry(name).into())
}

/// Grants the secret's owner the version with `number`. Without a number, grants the current
/// version for `environment`.
///
/// # Errors
/// When there is no such version.
pub fn for_owner<T: ReadTables>(
    tables: &T,
    id: &SecretId,
    environment: Option<&EnvironmentName>,
    number: Option<u32>,
) -> Result<Granted, RuleError> {
    let secret = existing(tables, id)?;
    let candidates = Candidates::only(&secret);
    let version = match number {
        Some(number) => {
            secret.version(number).ok_or_else(|| SecretRejection::NoVersion(id.clone(), number))?
        }
        None => candidates.current(environment).ok_or_else(|| no_entry(&id.name))?.version,
    };
    Ok(Granted { id: id.clone(), version: version.clone() })
}

fn no_entry(name: &SecretName) -> SecretRejection {
    SecretRejection::Withheld([(name.to_string(), Withheld::Environment)].into())
}

/// Grants the live attempt of `build` the versions that were current when the attempt was assigned.
/// A fork's build gets no secrets.
///
/// # Errors
/// Lists all secrets that are missing or not allowed for this build.
pub fn for_build<T: ReadTables>(
    tables: &T,
    build: &Build,
    names: &[SecretName],
) -> Result<Vec<Granted>, RuleError> {
    if build.is_of_fork() {
        return Ok(Vec::new());
    }
    let Some(attempt) = build.live_attempt() else {
        return Ok(Vec::new());
    };
    let wanted = names.iter().map(|name| (name.as_str(), false)).collect();
    let git_ref = proven_ref(tables, build)?;
    let consumer = Consumer::Build { pipeline: &build.pipeline, git_ref };
    grant(tables, wanted, consumer, |choice| choice.version.created_at <= attempt.assigned_at)
}

/// Returns the build's ref if it can be trusted: either the servers themselves saw the ref at the
/// build's commit, or an administrator vouches for it. The check is needed because a build request
/// may claim any ref, and an import may also claim any commit.
pub(super) fn proven_ref<'b, T: ReadTables>(
    tables: &T,
    build: &'b Build,
) -> Result<Option<&'b str>, TablesError> {
    let is_proven = match build.cause {
        Cause::Push | Cause::Schedule(_) => true,
        Cause::Import => may_vouch(&build.by),
        Cause::Manual | Cause::Verify(_) => is_ref_at_commit(tables, build)?,
    };
    Ok((is_proven && !build.is_of_fork()).then_some(build.git_ref.as_str()))
}

/// The secrets that a release's services and tasks name. Each is mapped to whether it must be text,
/// which is the case if it is used as the value of a variable.
pub(super) fn named_by(release: &Release) -> BTreeMap<&str, bool> {
    let mut named = BTreeMap::<&str, bool>::new();
    let of_tasks = release.file.own_tasks().flat_map(|(_, task)| task.secrets.values());
    for used in
        release.file.service.values().flat_map(|service| service.secrets.values()).chain(of_tasks)
    {
        *named.entry(used.name()).or_default() |= matches!(used, SecretUse::Value(_));
    }
    named
}

pub(super) fn for_release<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    record: &ReleaseSecrets,
) -> Result<Vec<Granted>, RuleError> {
    grant_to_release(tables, release, record, environment, named_by(release))
}

/// Grants a release those of its secrets that are `wanted`.
fn grant_to_release<T: ReadTables>(
    tables: &T,
    release: &Release,
    record: &ReleaseSecrets,
    environment: &EnvironmentName,
    wanted: BTreeMap<&str, bool>,
) -> Result<Vec<Granted>, RuleError> {
    let record = with_passwords(tables, release, environment, record.clone())?;
    let consumer = Consumer::Service {
        pipeline: &release.id.pipeline,
        git_ref: record.git_ref.as_deref(),
        environment,
    };
    grant(tables, wanted, consumer, |choice| {
        choice.is(record.pinned(environment, choice.id.name.as_str()))
    })
}

/// `record`, with its pins in `environment` corrected for the passwords of the accessories.
pub(crate) fn with_passwords<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    mut record: ReleaseSecrets,
) -> Result<ReleaseSecrets, TablesError> {
    if release.file.accessory.is_empty() {
        return Ok(record);
    }
    let passwords = Passwords::of(tables, release, environment)?;
    for name in named_by(release).into_keys() {
        let candidates = Candidates::load(tables, Some(&release.id.pipeline), name)?;
        let pin = record.pinned(environment, name);
        let Some(chosen) = candidates.choose(Some(environment), |choice| choice.is(pin)) else {
            continue;
        };
        if passwords.accessory_of(chosen).is_some() {
            let given = passwords.correct(&candidates, chosen);
            let pins = record.pins.entry(environment.clone()).or_default();
            pins.retain(|id, _| id.name.as_str() != name);
            pins.insert(given.id.clone(), given.version.number);
        }
    }
    Ok(record)
}

/// The record of the release `id`, with the versions that new instances get in `environment`.
pub(crate) fn given_to<T: ReadTables>(
    tables: &T,
    id: &ReleaseId,
    environment: &EnvironmentName,
) -> Result<ReleaseSecrets, TablesError> {
    let record = ReleaseSecrets::load(tables, id)?;
    match tables.get::<Release>(&release_key(id))? {
        Some(release) => with_passwords(tables, &release, environment, record),
        None => Ok(record),
    }
}

/// The version of the secret `name` that a rotation would give the release `id`.
pub(crate) fn after_rotation<T: ReadTables>(
    tables: &T,
    id: &ReleaseId,
    environment: &EnvironmentName,
    name: &str,
) -> Result<Option<(SecretId, u32)>, TablesError> {
    let candidates = Candidates::load(tables, Some(&id.pipeline), name)?;
    let Some(mut current) = candidates.current(Some(environment)) else { return Ok(None) };
    if let Some(release) = tables.get::<Release>(&release_key(id))? {
        current = Passwords::of(tables, &release, environment)?.correct(&candidates, current);
    }
    Ok(Some((current.id.clone(), current.version.number)))
}

/// The releases that `deployment` assigns to any target now.
pub(super) fn assigned_releases<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<BTreeSet<ReleaseId>, TablesError> {
    let retained = deployment.retained.iter().filter_map(|(release, _)| release.clone());
    let mut releases: BTreeSet<ReleaseId> = retained.chain(deployment.stable.clone()).collect();
    releases.extend(deployment.recall.as_ref().map(|recall| recall.old.clone()));
    if let Some(head) =
        deployment.rollout.map(|id| tables.get::<RolloutHead>(&key(id.0))).transpose()?.flatten()
    {
        releases.extend(head.before_releases.into_iter().flatten().chain([head.release]));
    }
    Ok(releases)
}

/// Grants an `agent` the secret versions of the services of a release that are placed on its
/// target. None unless that target is a member of `environment` and the environment runs the
/// release. The number of records read does not depend on the size of the fleet.
///
/// # Errors
/// Lists all secrets that have been removed or forbidden since the rollout.
pub fn for_target<T: ReadTables>(
    tables: &T,
    agent: &Grant,
    environment: &EnvironmentName,
    id: &ReleaseId,
) -> Result<Option<Vec<Granted>>, RuleError> {
    let Some(index) = target_of(tables, agent)? else { return Ok(None) };
    let Some(deployment) = tables.get::<Deployment>(&deployment_key(environment, &id.pipeline))?
    else {
        return Ok(None);
    };
    if !is_member(tables, environment, index)?
        || !assigned_releases(tables, &deployment)?.contains(id)
    {
        return Ok(None);
    }

    let Some(release) = tables.get::<Release>(&release_key(id))? else { return Ok(None) };
    let services = release.file.service.iter();
    let placed = services
        .filter(|(name, settings)| deployment.placement.count_on(name, settings, index) > 0)
        .map(|(_, settings)| settings);
    named_in(tables, &release, &ReleaseSecrets::load(tables, id)?, environment, placed).map(Some)
}

/// Grants the target of `run` the versions of the secrets that the task and its service name.
///
/// A command that a developer supplied by hand does not come from any branch. It therefore gets no
/// secret that is limited to branches, unless the developer is an operator of the environment.
///
/// # Errors
/// Lists all secrets that have been removed or forbidden since the rollout.
pub fn for_task<T: ReadTables>(tables: &T, run: &TaskRun) -> Result<Vec<Granted>, RuleError> {
    let release: Option<Release> = tables.get(&release_key(&run.release))?;
    let release =
        release.ok_or_else(|| Rejection::NotFound(Subject::Release(run.release.clone())))?;
    let deployment = Resource::deployment(&run.environment, &run.release.pipeline);
    let is_operator =
        Rights::load(tables, &run.by)?.allows(tables, Permission::UseBranchSecrets, &deployment)?;
    let mut record = ReleaseSecrets::load(tables, &release.id)?;
    if matches!(run.trigger, Trigger::Manual { .. }) && !is_operator {
        record.git_ref = None;
    }
    let service = release.file.task_as_service(&run.settings, &run.environment);
    named_in(tables, &release, &record, &run.environment, [&service].into_iter())
}

/// Grants the versions of those secrets of `release` that `services` name.
pub(crate) fn named_in<'s, T: ReadTables>(
    tables: &T,
    release: &Release,
    record: &ReleaseSecrets,
    environment: &EnvironmentName,
    services: impl Iterator<Item = &'s Service>,
) -> Result<Vec<Granted>, RuleError> {
    let names: BTreeSet<&str> =
        services.flat_map(|service| service.secrets.values()).map(SecretUse::name).collect();
    let mut wanted = named_by(release);
    wanted.retain(|name, _| names.contains(name));
    grant_to_release(tables, release, record, environment, wanted)
}

/// A revoked version that a release has pinned, and the version that the release gets instead.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Replacement {
    pub name: SecretName,
    pub revoked: u32,
    pub current: u32,
}

/// Lists the pinned versions that `release` no longer gets in `environment`, with their
/// replacements.
pub fn replacements<T: ReadTables>(
    tables: &T,
    release: &ReleaseId,
    environment: &EnvironmentName,
) -> Result<Vec<Replacement>, TablesError> {
    let mut found = Vec::new();
    for (id, pinned) in
        given_to(tables, release, environment)?.pins.remove(environment).unwrap_or_default()
    {
        let pin = Some((&id, pinned));
        let candidates = Candidates::load(tables, Some(&release.pipeline), id.name.as_str())?;
        if let Some(given) = candidates.choose(Some(environment), |choice| choice.is(pin))
            && !given.is(pin)
        {
            found.push(Replacement {
                name: id.name,
                revoked: pinned,
                current: given.version.number,
            });
        }
    }
    Ok(found)
}

/// A release that runs with a secret, or is about to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    pub environment: EnvironmentName,
    pub release: ReleaseId,
    /// None if the release still pins another secret of the same name.
    pub version: Option<u32>,
    /// Whether a new release would get a different version. False for a release that runs only on
    /// retained targets, because no rollout would change those targets.
    pub is_outdated: bool,
    /// Whether an accessory's password keeps the current version from the release.
    pub is_held: bool,
}

/// Lists the releases that pin `secret` and are either running or waiting for their rollout. Only
/// pipelines in the secret's scopes are searched. The order is that in which to try a new value.
pub fn usages<T: ReadTables>(tables: &T, secret: &Secret) -> Result<Vec<Usage>, TablesError> {
    let mut found = Vec::new();
    for pipeline in
        secret.entries.iter().flat_map(|entry| &entry.scope.pipelines).collect::<BTreeSet<_>>()
    {
        let name = secret.id.name.as_str();
        let candidates = Candidates::load(tables, Some(pipeline), name)?;
        for deployment in
            deployments_with_accessories(tables, pipeline)?.iter().map(Deployment::as_recorded)
        {
            let environment = &deployment.environment;
            let current = candidates.current(Some(environment));
            let mut coming = BTreeSet::new();
            for id in deployment.open_rollouts() {
                coming.extend(tables.get::<RolloutHead>(&key(id.0))?.map(|head| head.release));
            }

            let mut releases = assigned_releases(tables, &deployment)?;
            releases.extend(coming.iter().cloned());
            for release in releases {
                let record = given_to(tables, &release, environment)?;
                let pin = record.pinned(environment, name);
                let Some((pinned, number)) = pin else { continue };
                let version = (*pinned == secret.id).then_some(number);
                if version.is_none() && current.is_none_or(|current| *current.id != secret.id) {
                    continue;
                }

                let counts = deployment.rollout.is_some()
                    || deployment.stable.as_ref() == Some(&release)
                    || coming.contains(&release);
                let rotated = after_rotation(tables, &release, environment, name)?;
                let is_outdated = counts && rotated != Some((pinned.clone(), number));
                let is_held = rotated != current.map(|it| (it.id.clone(), it.version.number));
                let stage = Stage::of(tables, &release, environment)?;
                found.push((
                    stage,
                    Usage {
                        environment: environment.clone(),
                        release,
                        version,
                        is_outdated,
                        is_held,
                    },
                ));
            }
        }
    }

    found.sort_by_key(|(stage, _)| *stage);
    Ok(found.into_iter().map(|(_, usage)| usage).collect())
}

/// How late an environment gets a change. Staging sorts before production.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Stage {
    is_protected: bool,
    /// The length of the chain of environments that it follows.
    depth: usize,
}

impl Stage {
    fn of<T: ReadTables>(
        tables: &T,
        release: &ReleaseId,
        name: &EnvironmentName,
    ) -> Result<Self, TablesError> {
        let environment: Option<Environment> = tables.get(&key(name.as_str()))?;
        let is_protected = environment.is_some_and(|found| found.policy.protection.is_set());

        let release: Option<Release> = tables.get(&release_key(release))?;
        let depth = release.map_or(0, |Release { file, .. }| {
            let followed = |name: &EnvironmentName| file.deploy_to(name).follows;
            std::iter::successors(followed(name), followed).take(file.deploy.len()).count()
        });
        Ok(Self { is_protected, depth })
    }
}

/// Whether the release of `usage` gets the value that is specific to `environment`, rather than the
/// general value.
pub(super) fn gets_value_of(secret: &Secret, usage: &Usage, environment: &EnvironmentName) -> bool {
    let candidates = Candidates::only(secret);
    let chosen = candidates
        .choose(Some(&usage.environment), |choice| Some(choice.version.number) == usage.version);
    chosen.is_some_and(|chosen| chosen.entry.environment.as_ref() == Some(environment))
}

/// Refuses a change to `secret` that would deny it to a `running` release. A failed rollout could
/// no longer return to such a release.
pub(super) fn check_still_allowed<T: ReadTables>(
    tables: &T,
    secret: &Secret,
    running: Vec<Usage>,
) -> Result<(), RuleError> {
    let candidates = Candidates::only(secret);
    for Usage { environment, release, version, .. } in running {
        let Some(pinned) = version else { continue };
        let git_ref = ReleaseSecrets::load(tables, &release)?.git_ref;
        let consumer = Consumer::Service {
            pipeline: &release.pipeline,
            git_ref: git_ref.as_deref(),
            environment: &environment,
        };
        let chosen =
            candidates.choose(Some(&environment), |choice| choice.version.number == pinned);
        if chosen.is_some_and(|chosen| chosen.entry.scope.check(consumer).is_err()) {
            return Err(SecretRejection::InUse {
                name: secret.id.clone(),
                pipeline: release.pipeline,
                environment,
            }
            .into());
        }
    }
    Ok(())
}
