//! Applies commands on secrets.

use swell_records::{
    event::{DataKey, EventKind},
    rejection::RuleError,
    secret::{
        Content, Entry, NewVersion, Scope, SealedValue, Secret, SecretAction, SecretRejection,
        Version,
    },
    tables::{Scan, Tables},
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName},
    secret::SecretId,
    subject::Subject,
};

use super::{
    access::{check_still_allowed, existing, gets_value_of, usages},
    contents,
};
use crate::context::{Context, Draft, invalid};

/// Maximum number of versions kept per entry, in addition to versions that are still in use. Older
/// versions are dropped and count as revoked.
pub(super) const VERSIONS_MAX: usize = 32;
/// Maximum number of entries per secret. Each environment with its own value needs one.
const ENTRIES_MAX: usize = 64;
/// Maximum total number of pipelines, branches and hosts in a scope, and maximum length of each
/// name in bytes.
const SCOPE_NAMES_MAX: usize = 256;
const SCOPE_NAME_BYTES_MAX: usize = 255;
/// Maximum number of versions in all secrets of one pipeline. A removed secret counts as one.
const PIPELINE_VERSIONS_MAX: usize = 2000;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &SecretAction,
) -> Result<Subject, RuleError> {
    let secret = match action {
        SecretAction::Set { id, environment, version, scope, why } => {
            let new =
                || Secret { id: id.clone(), entries: Vec::new(), last_version: 0, revision: 0 };
            let mut secret = context.tables.get(&Secret::key_of(id))?.unwrap_or_else(new);
            let place =
                find_or_add_entry(context, &mut secret, environment.as_ref(), version.is_some())?;
            let default = default_scope(id, &secret.entries[place]);
            if let Some(version) = version {
                check_room(context, id)?;
                add_version(context, &mut secret, place, version, why.as_ref())?;
            }
            if let Some(scope) = scope.as_deref().or(default.as_ref()) {
                let running = usages(context.tables, &secret)?;
                set_scope(context, id, &mut secret.entries[place], scope, why.as_ref())?;
                check_still_allowed(context.tables, &secret, running)?;
            }
            secret
        }
        SecretAction::Revoke { id, version, why } => revoke(context, id, *version, why.as_ref())?,
        SecretAction::Remove { id, environment, force } => {
            remove(context, id, environment.as_ref(), *force)?
        }
        SecretAction::RecordRead { id, version, user, why } => {
            existing(context.tables, id)?
                .version(*version)
                .ok_or_else(|| SecretRejection::NoVersion(id.clone(), *version))?;
            let event = context
                .event(Subject::Secret(id.clone()), EventKind::SecretRead)
                .data(DataKey::Version, version);
            event
                .data(
                    DataKey::Purpose,
                    user.as_ref().map_or_else(|| "reveal".to_owned(), Subject::to_string),
                )
                .why_given(why.as_ref());
            return Ok(Subject::Secret(id.clone()));
        }
        SecretAction::RecordContents { pipeline, found } => {
            return contents::record(context, pipeline, found);
        }
    };

    let subject = Subject::Secret(secret.id.clone());
    context.check_revision(&subject, secret.revision)?;
    context.tables.put(&Secret { revision: context.index, ..secret })?;
    Ok(subject)
}

/// Bounds what the owner of a pipeline can add to state.
fn check_room<T: Tables>(context: &Context<'_, T>, id: &SecretId) -> Result<(), RuleError> {
    let Some(pipeline) = &id.pipeline else { return Ok(()) };
    let mut versions = 0;
    context.tables.for_each(Scan::prefix(Secret::prefix(pipeline)), |secret: Secret| {
        versions += secret.entries.iter().flat_map(Entry::usable).count().max(1);
    })?;
    if versions < PIPELINE_VERSIONS_MAX {
        return Ok(());
    }
    Err(invalid(
        "value",
        format!("the secrets of {pipeline} have {versions} versions; revoke old ones first"),
    ))
}

/// Returns the index of the entry for `environment`, adding the entry if necessary.
fn find_or_add_entry<T: Tables>(
    context: &Context<'_, T>,
    secret: &mut Secret,
    environment: Option<&EnvironmentName>,
    has_value: bool,
) -> Result<usize, RuleError> {
    if let Some(place) =
        secret.entries.iter().position(|entry| entry.environment.as_ref() == environment)
    {
        return Ok(place);
    }

    environment.map(|name| context.environment(name)).transpose()?;
    if !has_value {
        return Err(invalid(
            "value",
            "the secret has no value to keep; give a value, or name the environment that has one",
        ));
    }
    if secret.entries.len() >= ENTRIES_MAX {
        return Err(invalid(
            "environment",
            format!("a secret can have values for at most {ENTRIES_MAX} environments"),
        ));
    }

    // The new entry inherits the general entry's scope for services, so that services that had the
    // general value get this value instead.
    let general =
        secret.entry(None).map(|entry| entry.scope.clone()).filter(|scope| scope.services);
    let scope = Scope {
        builds: false,
        webhooks: false,
        hosts: Default::default(),
        ..general.unwrap_or_default()
    };
    secret.entries.push(Entry { environment: environment.cloned(), scope, versions: Vec::new() });
    Ok(secret.entries.len() - 1)
}

/// The scope for a pipeline's own value that has none yet: the services of that pipeline.
fn default_scope(id: &SecretId, entry: &Entry) -> Option<Scope> {
    let pipelines = [id.pipeline.clone()?].into();
    let is_new = entry.versions.is_empty() && entry.scope.pipelines.is_empty();
    is_new.then_some(Scope { pipelines, services: true, ..Scope::default() })
}

fn add_version<T: Tables>(
    context: &mut Context<'_, T>,
    secret: &mut Secret,
    place: usize,
    new: &NewVersion,
    why: Option<&String>,
) -> Result<(), RuleError> {
    let running = if secret.entries[place].versions.len() < VERSIONS_MAX {
        Vec::new()
    } else {
        usages(context.tables, secret)?
    };
    secret.last_version += 1;

    let id = &secret.id;
    let number = secret.last_version;
    let entry = &mut secret.entries[place];
    let vault = match &new.content {
        Content::Vault(reference) => Some(reference.clone()),
        Content::Sealed(bytes) => {
            context.tables.put(&SealedValue {
                id: id.clone(),
                version: number,
                bytes: bytes.clone(),
            })?;
            None
        }
    };

    let by = context.principal.clone();
    entry.versions.insert(
        0,
        Version {
            number,
            vault,
            is_text: new.is_text,
            by,
            created_at: context.at,
            revoked_at: None,
            contains: Default::default(),
        },
    );

    for old in entry.versions.split_off(entry.versions.len().min(VERSIONS_MAX)) {
        if running.iter().any(|usage| usage.version == Some(old.number)) {
            entry.versions.push(old);
        } else {
            context.tables.delete::<SealedValue>(&SealedValue::key_of(id, old.number))?;
        }
    }

    event_of(context, id, entry, EventKind::SecretVersionAdded)
        .data(DataKey::Version, number)
        .why_given(why);
    Ok(())
}

fn set_scope<T: Tables>(
    context: &mut Context<'_, T>,
    id: &SecretId,
    entry: &mut Entry,
    scope: &Scope,
    why: Option<&String>,
) -> Result<(), RuleError> {
    let is_word = |text: &str| {
        (1..=SCOPE_NAME_BYTES_MAX).contains(&text.len())
            && !text.contains(|c: char| c == ' ' || c.is_control())
    };
    let has_other_uses = scope.builds || scope.webhooks || !scope.hosts.is_empty();
    let is_too_large =
        scope.pipelines.len() + scope.branches.len() + scope.hosts.len() > SCOPE_NAMES_MAX;
    let mistakes = [
        (
            id.pipeline.as_ref().is_some_and(|own| scope.pipelines.iter().any(|one| one != own)),
            "only a shared secret can be used by other pipelines",
        ),
        (
            is_too_large,
            "the scope names too many pipelines, branches and hosts; divide them among several \
             secrets",
        ),
        (
            !scope.branches.iter().all(|branch| {
                is_word(branch) && !branch.strip_suffix('*').unwrap_or(branch).contains('*')
            }),
            "write branches as `main` or `release/*`",
        ),
        (
            scope.branches.iter().any(|branch| swell_records::build::is_fork_ref(branch)),
            "name only branches, or tags as `refs/tags/v*`: strangers can write other refs",
        ),
        (
            !scope.hosts.iter().all(|host| is_word(host) && !host.contains(['/', '@', '*'])),
            "write hosts as `git.example` or `git.example:8443`",
        ),
        (
            entry.environment.is_some() && has_other_uses,
            "a value that is set for one environment can be used only by services",
        ),
        (
            scope.pipelines.is_empty() == (scope.services || has_other_uses),
            "name the pipelines, and also what they use the secret for: builds, services, \
             webhooks or a host",
        ),
    ];

    if let Some((_, mistake)) = mistakes.iter().find(|(is_made, _)| *is_made) {
        return Err(invalid("scope", *mistake));
    }
    if entry.scope != *scope {
        event_of(context, id, entry, EventKind::SecretEdited)
            .moved(&entry.scope, scope)
            .why_given(why);
        entry.scope = scope.clone();
    }
    Ok(())
}

fn revoke<T: Tables>(
    context: &mut Context<'_, T>,
    id: &SecretId,
    number: u32,
    why: Option<&String>,
) -> Result<Secret, RuleError> {
    let mut secret = existing(context.tables, id)?;
    let running = usages(context.tables, &secret)?;
    let found = (secret.entries.iter_mut()).find_map(|entry| {
        entry.versions.iter_mut().enumerate().find(|(_, version)| version.number == number)
    });
    let (place, version) = found.ok_or_else(|| SecretRejection::NoVersion(id.clone(), number))?;
    if place == 0 {
        return Err(SecretRejection::Current(id.clone(), number).into());
    }

    if version.revoked_at.is_none() {
        // It may be the only password that opens the database.
        let mut users = running.into_iter().filter(|usage| usage.version == Some(number));
        if let Some(usage) = users.find(|usage| usage.release.pipeline.is_accessory()) {
            let accessory = DeploymentId::new(&usage.release.pipeline, &usage.environment);
            let name = id.clone();
            return Err(SecretRejection::OfAccessory { name, version: number, accessory }.into());
        }
        version.revoked_at = Some(context.at);
        context.tables.delete::<SealedValue>(&SealedValue::key_of(id, number))?;
        context
            .event(Subject::Secret(id.clone()), EventKind::SecretVersionRevoked)
            .data(DataKey::Version, number)
            .why_given(why);
    }
    Ok(secret)
}

pub(super) fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    id: &SecretId,
    only: Option<&EnvironmentName>,
    force: bool,
) -> Result<Secret, RuleError> {
    let secret = existing(context.tables, id)?;
    if only.is_some() && secret.entry(only).is_none() {
        return Err(invalid(
            "environment",
            "the secret has no separate value for this environment",
        ));
    }

    let used = usages(context.tables, &secret)?
        .into_iter()
        .filter(|usage| usage.version.is_some())
        .find(|usage| only.is_none_or(|only| gets_value_of(&secret, usage, only)));
    if let Some(usage) = used
        && !force
    {
        return Err(SecretRejection::InUse {
            name: id.clone(),
            pipeline: usage.release.pipeline,
            environment: usage.environment,
        }
        .into());
    }

    let (removed, entries): (Vec<Entry>, Vec<Entry>) = secret
        .entries
        .into_iter()
        .partition(|entry| only.is_none() || entry.environment.as_ref() == only);
    for entry in &removed {
        for version in entry.usable() {
            context.tables.delete::<SealedValue>(&SealedValue::key_of(id, version.number))?;
        }
        event_of(context, id, entry, EventKind::SecretRemoved).data(DataKey::Forced, force);
    }
    Ok(Secret { entries, ..secret })
}

fn event_of<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    id: &SecretId,
    entry: &Entry,
    kind: EventKind,
) -> &'c mut Draft {
    let event = context.event(Subject::Secret(id.clone()), kind);
    match &entry.environment {
        Some(environment) => event.data(DataKey::Environment, environment),
        None => event,
    }
}
