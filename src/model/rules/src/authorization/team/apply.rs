//! Applies the commands on teams. Removing a team and transferring a repository are rare, and read
//! all pipelines.

use std::collections::BTreeSet;

use swell_records::{
    domain::DomainName,
    event::EventKind,
    fleet::Environment,
    image::{ImageByName, StoredImage},
    pipeline::{Address, Pipeline, Source},
    rejection::{Rejection, RuleError},
    repository::Repository,
    rollout::deployments_with_accessories,
    tables::{ReadTables, Record, SCAN_RECORDS_MAX, Scan, Tables, TablesError, key},
    team::{
        Allowance, Grant, Grantee, Owned, Ownership, Scope, ServiceAccount, Team, TeamAction,
        TeamRejection, TeamRole,
    },
    token::grant::joined,
};
use swell_values::{ids::TeamName, image::ImageName, subject::Subject};

use super::members::{self, check_count};
use crate::{
    authorization::ownership,
    context::{Context, invalid},
};

/// The most domains, or sources, that a team can be allowed.
const LISTED_MAX: usize = 256;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &TeamAction,
) -> Result<Subject, RuleError> {
    match action {
        TeamAction::Create { name, owners, allow } => create(context, name, owners, allow),
        TeamAction::Edit { name, allow, deny } => edit(context, name, allow, deny),
        TeamAction::Remove { name } => remove(context, name),
        TeamAction::Transfer { owned, to } => transfer(context, owned, to),
        TeamAction::Grant(grant) => members::grant(context, grant),
        TeamAction::Revoke { grantee, scope, role } => {
            members::revoke(context, grantee, scope, *role)
        }
        TeamAction::CreateServiceAccount { id, role } => {
            members::create_account(context, id, *role)
        }
        TeamAction::RemoveServiceAccount { id } => members::remove_account(context, id),
    }
}

/// The existing pipelines and repositories of a team. Reads the ownership of all.
pub fn owned_by<T: ReadTables>(tables: &T, team: &TeamName) -> Result<Vec<Owned>, TablesError> {
    let mut names = Vec::new();
    tables.for_each(Scan::all(), |ownership: Ownership| {
        if ownership.team.as_ref() == Some(team) {
            names.push(ownership.owned);
        }
    })?;

    let mut existing = Vec::new();
    for owned in names {
        let exists = match &owned {
            Owned::Pipeline(name) => tables.get::<Pipeline>(&key(name.as_str()))?.is_some(),
            Owned::Repository(name) => tables.get::<Repository>(&key(name.as_str()))?.is_some(),
        };
        if exists {
            existing.push(owned);
        }
    }
    Ok(existing)
}

fn create<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TeamName,
    owners: &[Grantee],
    allow: &Allowance,
) -> Result<Subject, RuleError> {
    let subject = Subject::Team(name.clone());
    if Team::find(context.tables, name)?.is_some() {
        return Err(Rejection::Exists(subject).into());
    }
    context.tables.put(&Team::new(name.clone()))?;
    context.event(subject.clone(), EventKind::TeamCreated);
    context.created.push(subject);

    for grantee in owners.iter().cloned() {
        let scope = Scope::Team(name.clone());
        let grant = Grant { grantee, scope, role: TeamRole::Owner, environments: None };
        members::grant(context, &grant)?;
    }
    edit(context, name, allow, &Allowance::default())
}

fn edit<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TeamName,
    allow: &Allowance,
    deny: &Allowance,
) -> Result<Subject, RuleError> {
    let before = ownership::team(context.tables, name)?;
    let mut team = before.clone();
    withdraw(context, &mut team, deny)?;
    extend(context, &mut team, allow)?;

    let subject = Subject::Team(name.clone());
    context.edited(&subject, EventKind::TeamEdited, settings(&before), settings(&team));
    context.tables.put(&team)?;
    Ok(subject)
}

/// Takes `deny` from a team. An entry that the team lacks is refused, since a misspelled name must
/// not look like success.
fn withdraw<T: Tables>(
    context: &Context<'_, T>,
    team: &mut Team,
    deny: &Allowance,
) -> Result<(), RuleError> {
    if team.environments.is_none() && !deny.environments.is_empty() {
        let all: Vec<Environment> = context.tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?;
        team.environments = Some(all.into_iter().map(|environment| environment.name).collect());
    }
    if let Some(listed) = &mut team.environments {
        take(&team.name, listed, &deny.environments)?;
    }
    if deny.all_environments {
        team.environments = Some(BTreeSet::new());
    }
    take(&team.name, &mut team.domains, &deny.domains)?;
    take(&team.name, &mut team.sources, &deny.sources)
}

fn take<E: Ord + ToString>(
    team: &TeamName,
    listed: &mut BTreeSet<E>,
    denied: &BTreeSet<E>,
) -> Result<(), RuleError> {
    for entry in denied {
        if !listed.remove(entry) {
            let entry = entry.to_string();
            return Err(TeamRejection::NotListed { team: team.clone(), entry }.into());
        }
    }
    Ok(())
}

fn extend<T: Tables>(
    context: &Context<'_, T>,
    team: &mut Team,
    allow: &Allowance,
) -> Result<(), RuleError> {
    if allow.all_environments {
        team.environments = None;
    }
    for name in &allow.environments {
        context.environment(name)?;
        if let Some(listed) = &mut team.environments {
            listed.insert(name.clone());
        }
    }

    for text in &allow.domains {
        let parsed = text.parse::<DomainName>().ok();
        let Some(host) = parsed.filter(|name| name.pattern().fixed() == name.as_str()) else {
            let why = "write a host such as `pay.example.com`; it includes all names below it";
            return Err(invalid("domain", why));
        };
        team.domains.insert(host.to_string());
    }
    for text in &allow.sources {
        let is_registry = !text.contains('@') && text.parse::<ImageName>().is_ok();
        if !is_registry && text.parse::<Address>().is_err() {
            let why = "write the beginning of an address without credentials, such as \
                       `https://git.example/payments` or `registry.example/payments`";
            return Err(invalid("source", why));
        }
        team.sources.insert(text.clone());
    }
    check_count("domains of a team", team.domains.len(), LISTED_MAX)?;
    check_count("sources of a team", team.sources.len(), LISTED_MAX)
}

/// The settings as events show them.
fn settings(team: &Team) -> [(&'static str, String); 3] {
    [
        ("environments", team.environments.as_ref().map_or_else(|| "*".to_owned(), joined)),
        ("domains", joined(&team.domains)),
        ("sources", joined(&team.sources)),
    ]
}

fn remove<T: Tables>(context: &mut Context<'_, T>, name: &TeamName) -> Result<Subject, RuleError> {
    let team = ownership::team(context.tables, name)?;
    if name.is_default() {
        return Err(TeamRejection::DefaultTeam.into());
    }
    check_empty(context.tables, name)?;

    let own = Scan::prefix(team.key());
    for account in context.tables.scan::<ServiceAccount>(&own, SCAN_RECORDS_MAX)? {
        members::remove_account(context, &account.id)?;
    }
    for grant in Grant::on(context.tables, &Scope::Team(name.clone()))? {
        ownership::remove_grant(context, &grant)?;
    }

    // A later team of this name inherits neither the history of pipelines nor images.
    ownership::edit_all(context.tables, |former: &mut Ownership| {
        former.team.take_if(|team| *team == *name).is_some()
    })?;
    ownership::edit_all(context.tables, |image: &mut StoredImage| {
        image.teams.as_mut().is_some_and(|teams| teams.remove(name))
    })?;

    context.tables.delete::<Team>(&team.key())?;
    let subject = Subject::Team(team.name);
    context.event(subject.clone(), EventKind::TeamRemoved);
    Ok(subject)
}

fn check_empty<T: ReadTables>(tables: &T, team: &TeamName) -> Result<(), RuleError> {
    let mut left = owned_by(tables, team)?.first().map(Owned::subject);
    tables.for_each(Scan::all(), |image: ImageByName| {
        if left.is_none() && image.team.as_ref() == Some(team) {
            left = Some(Subject::Image(image.name.to_string()));
        }
    })?;
    match left {
        Some(owned) => Err(TeamRejection::NotEmpty { team: team.clone(), owned }.into()),
        None => Ok(()),
    }
}

fn transfer<T: Tables>(
    context: &mut Context<'_, T>,
    named: &Owned,
    to: &TeamName,
) -> Result<Subject, RuleError> {
    ownership::team(context.tables, to)?;
    let record: Option<Ownership> = context.tables.get(&named.key())?;
    let from = record.ok_or_else(|| Rejection::NotFound(named.subject()))?.team;
    if from.as_ref() == Some(to) {
        return Ok(named.subject());
    }

    for owned in moving_with(context.tables, named)? {
        if owned.team(context.tables)? != from {
            continue;
        }
        context.tables.put(&Ownership { owned: owned.clone(), team: Some(to.clone()) })?;
        context.event(owned.subject(), EventKind::OwnershipTransferred).moved(joined(&from), to);

        let Owned::Pipeline(pipeline) = &owned else { continue };
        ownership::follow_pipeline(context, pipeline, None)?;
        for deployment in deployments_with_accessories(context.tables, pipeline)? {
            if deployment.is_in_use() {
                ownership::check_environment(context.tables, pipeline, &deployment.environment)?;
            }
        }
    }
    Ok(named.subject())
}

/// A repository moves with its pipelines. A pipeline takes along a repository that only it builds.
fn moving_with<T: ReadTables>(tables: &T, named: &Owned) -> Result<Vec<Owned>, TablesError> {
    let mut moving = vec![named.clone()];
    match named {
        Owned::Repository(name) => {
            let pipelines = Pipeline::of_repository(tables, name)?;
            moving.extend(pipelines.into_iter().map(|pipeline| Owned::Pipeline(pipeline.name)));
        }
        Owned::Pipeline(name) => {
            let pipeline: Option<Pipeline> = tables.get(&key(name.as_str()))?;
            if let Some(Source::Hosted(repository)) = pipeline.map(|pipeline| pipeline.source)
                && Pipeline::of_repository(tables, &repository)?.len() == 1
            {
                moving.push(Owned::Repository(repository));
            }
        }
    }
    Ok(moving)
}
