//! What a team owns and may use, and how ownership and grants follow renames and removals. Who may
//! ask for a change is decided in `access`.

use std::collections::BTreeSet;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    access::{Forbidden, Lack},
    event::{DataKey, EventKind},
    image::{ImageByName, StoredImage, find_stored, names_like},
    pipeline::{AllowedSources, Pipeline, Source},
    rejection::{Rejection, RuleError},
    release::Release,
    tables::{ReadTables, Record, Scan, Tables, TablesError, key},
    team::{Grant, GrantByScope, Owned, Ownership, Scope, Team, TeamRejection},
    token::grant::joined,
};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, PipelineName, TeamName},
    image::{Image, ImageName},
    principal::Principal,
    subject::Subject,
};

use crate::{
    authorization::{
        access::{Permission, Resource, Rights},
        promql,
    },
    context::Context,
};

/// Reads a team that must exist.
pub fn team<T: ReadTables>(tables: &T, name: &TeamName) -> Result<Team, RuleError> {
    Team::find(tables, name)?.ok_or_else(|| Rejection::NotFound(Subject::Team(name.clone())).into())
}

/// Reads the team of a pipeline.
pub(crate) fn team_of<T: ReadTables>(tables: &T, name: &PipelineName) -> Result<Team, RuleError> {
    let owned = Owned::Pipeline(name.clone());
    team(tables, &owned.team(tables)?.ok_or_else(|| Rejection::NotFound(owned.subject()))?)
}

/// The team for which a release of `pipeline` runs. What is made from the file of an earlier
/// release keeps the team of that `base`, so that a transfer changes nothing until the next build.
pub(crate) fn team_of_release<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    base: Option<&PipelineFile>,
) -> Result<TeamName, RuleError> {
    match base.and_then(|base| base.programs().next()) {
        Some(service) => Ok(service.team.clone()),
        None => Ok(team_of(tables, pipeline)?.name),
    }
}

/// The team for a new repository or pipeline whose creator names none: that of its hosted `source`,
/// or else the only team in which the creator may create it.
///
/// # Errors
/// When there are several such teams.
pub fn implied_team<T: ReadTables>(
    tables: &T,
    creator: &Principal,
    source: Option<&Source>,
) -> Result<TeamName, RuleError> {
    let rights = Rights::load(tables, creator)?;
    if let Some(Source::Hosted(repository)) = source {
        rights.check(tables, Permission::Read, &Resource::Repository(repository.clone()))?;
        return Ok(Owned::Repository(repository.clone()).team(tables)?.unwrap_or_default());
    }

    if !rights.allows(tables, Permission::ReadSite, &Resource::Site)? {
        let forbidden = Forbidden {
            permission: Permission::Create,
            subject: Subject::Cluster,
            environment: None,
            lack: Lack::Membership,
        };
        return Err(Rejection::Forbidden(Box::new(forbidden)).into());
    }

    let mut joined_team = None;
    let mut allowed = BTreeSet::new();
    for grant in rights.grants() {
        let Scope::Team(name) = &grant.scope else { continue };
        joined_team = Some(name);
        if rights.allows(tables, Permission::Create, &Resource::Team(name.clone()))? {
            allowed.insert(name);
        }
    }
    if allowed.len() > 1 {
        return Err(TeamRejection::TeamNeeded.into());
    }
    // Without any such team, the later refusal should name one that the creator knows.
    Ok(allowed.pop_first().or(joined_team).cloned().unwrap_or_default())
}

/// Hides a pipeline that the fleet runs and a restored state lacks, because its team is unknown.
pub(crate) fn reserve_lost<T: Tables>(
    tables: &mut T,
    name: &PipelineName,
) -> Result<(), TablesError> {
    let owned = Owned::Pipeline(name.owner());
    if tables.get::<Ownership>(&owned.key())?.is_some() {
        return Ok(());
    }
    tables.put(&Ownership { owned, team: None })
}

/// Rejects a pipeline whose team may not use `environment`.
pub(crate) fn check_environment<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    let team = team_of(tables, pipeline)?;
    if team.may_use(environment) {
        return Ok(());
    }
    let environment = environment.clone();
    Err(TeamRejection::EnvironmentNotAllowed { team: team.name, environment }.into())
}

/// Rejects a release with a gate in `environment` that could read the metrics of another team.
pub(crate) fn check_gates<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<(), RuleError> {
    for gate in release.file.deploy_to(environment).gates {
        let query = gate.query(&release.id, environment);
        if !promql::is_limited_to(&query, &release.id.pipeline) && Team::are_several(tables)? {
            return Err(TeamRejection::QueryNotAllowed(query).into());
        }
    }
    Ok(())
}

/// Rejects the address of a remote repository or image that `team` may not name. Servers fetch it
/// with the site's credentials.
pub fn check_source(team: &Team, address: &str) -> Result<(), RuleError> {
    if AllowedSources::Below(team.sources.clone()).contains(address) {
        return Ok(());
    }
    let address = address.to_owned();
    Err(TeamRejection::SourceNotAllowed { team: team.name.clone(), address }.into())
}

/// Whether `team` may name any remote repository, because it is the only team and has no list.
pub(crate) fn may_name_any_source<T: ReadTables>(
    tables: &T,
    team: &Team,
) -> Result<bool, TablesError> {
    Ok(team.sources.is_empty() && !Team::are_several(tables)?)
}

/// What the commits of `pipeline` may fetch with the site's credentials and roots: the
/// sources of its team, and its own source.
pub(crate) fn sources_of<T: ReadTables>(
    tables: &T,
    pipeline: &Pipeline,
) -> Result<AllowedSources, TablesError> {
    let mut prefixes = BTreeSet::new();
    if let Some(name) = Owned::Pipeline(pipeline.name.clone()).team(tables)?
        && let Some(team) = Team::find(tables, &name)?
    {
        if may_name_any_source(tables, &team)? {
            return Ok(AllowedSources::All);
        }
        prefixes = team.sources;
    }
    if let Source::Remote(address) = &pipeline.source {
        prefixes.insert(address.clone());
    }
    Ok(AllowedSources::Below(prefixes))
}

/// Reads the image with this digest or name, in any spelling, unless it is only for other teams
/// than `pipeline`'s.
pub fn image_for<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    name: &str,
) -> Result<Option<Image>, TablesError> {
    let Some(team) = Owned::Pipeline(pipeline.clone()).team(tables)? else { return Ok(None) };
    if name.parse::<Digest>().is_ok() {
        let Some(stored) = find_stored(tables, name)? else { return Ok(None) };
        return Ok(may_use_digest(tables, &team, &stored)?.then_some(stored.image));
    }

    let Ok(name) = name.parse::<ImageName>() else { return Ok(None) };
    let is_own = is_in_namespace(&name, &team);
    for named in names_like(tables, &name)? {
        // `TEAM/x` and `docker.io/TEAM/x` never stand in for each other within that team.
        let is_meant =
            is_in_namespace(&named.name, &team) == is_own || (!is_own && named.team.is_none());
        if is_meant && may_use_name(tables, &team, &named)? {
            return Ok(find_stored(tables, named.name.as_str())?.map(|stored| stored.image));
        }
    }
    Ok(None)
}

/// Whether `name` begins with `TEAM/`.
pub(crate) fn is_in_namespace(name: &ImageName, team: &TeamName) -> bool {
    name.as_str().split_once('/').is_some_and(|(first, _)| first == team.as_str())
}

fn may_use_name<T: ReadTables>(
    tables: &T,
    team: &TeamName,
    named: &ImageByName,
) -> Result<bool, TablesError> {
    match &named.team {
        Some(owner) => Ok(owner == team),
        None if named.is_restricted => is_source_of(tables, team, &named.name),
        None => Ok(true),
    }
}

fn may_use_digest<T: ReadTables>(
    tables: &T,
    team: &TeamName,
    stored: &StoredImage,
) -> Result<bool, TablesError> {
    if stored.teams.as_ref().is_none_or(|teams| teams.contains(team)) {
        return Ok(true);
    }
    for address in &stored.sources {
        if has_source(tables, team, address)? {
            return Ok(true);
        }
    }
    for name in &stored.names {
        if let Some(named) = tables.get::<ImageByName>(&key(name.as_str()))?
            && may_use_name(tables, team, &named)?
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the sources of `team` contain the repository of the image `name`.
pub(crate) fn is_source_of<T: ReadTables>(
    tables: &T,
    team: &TeamName,
    name: &ImageName,
) -> Result<bool, TablesError> {
    let Some(reference) = name.reference() else { return Ok(false) };
    has_source(tables, team, &reference.address())
}

fn has_source<T: ReadTables>(
    tables: &T,
    team: &TeamName,
    address: &str,
) -> Result<bool, TablesError> {
    let Some(team) = Team::find(tables, team)? else { return Ok(false) };
    Ok(may_name_any_source(tables, &team)? || check_source(&team, address).is_ok())
}

/// Gives a name to a team, unless another team has or had it.
pub(crate) fn claim<T: Tables>(
    tables: &mut T,
    owned: Owned,
    claimant: Option<&TeamName>,
) -> Result<(), RuleError> {
    let team = Some(team(tables, &claimant.cloned().unwrap_or_default())?.name);
    match tables.get::<Ownership>(&owned.key())?.map(|former| former.team) {
        Some(None) => Err(TeamRejection::NameWithoutTeam(owned.subject()).into()),
        Some(former) if former != team => Err(TeamRejection::NameTaken(owned.subject()).into()),
        _ => Ok(tables.put(&Ownership { owned, team })?),
    }
}

/// Lets an administrator use a name without a team, unless the site has teams to choose from.
pub(crate) fn adopt<T: Tables>(
    context: &mut Context<'_, T>,
    owned: Owned,
) -> Result<(), TablesError> {
    if owned.team(context.tables)?.is_none()
        && !Team::are_several(context.tables)?
        && Rights::load(context.tables, &context.principal)?.is_administrator()
    {
        context.tables.put(&Ownership { owned, team: Some(TeamName::default()) })?;
    }
    Ok(())
}

/// Gives the new name of something to the team of its former name.
pub(crate) fn rename<T: Tables>(tables: &mut T, from: &Owned, to: Owned) -> Result<(), RuleError> {
    let team = from.team(tables)?;
    claim(tables, to, team.as_ref())
}

/// Ends the grants on a pipeline, or moves them to its new name.
pub(crate) fn follow_pipeline<T: Tables>(
    context: &mut Context<'_, T>,
    name: &PipelineName,
    renamed: Option<&PipelineName>,
) -> Result<(), TablesError> {
    for grant in Grant::on(context.tables, &Scope::Pipeline(name.clone()))? {
        remove_grant(context, &grant)?;
        if let Some(to) = renamed {
            add_grant(context, &Grant { scope: Scope::Pipeline(to.clone()), ..grant })?;
        }
    }
    Ok(())
}

/// Renames or removes an environment in all teams and grants, so that a later environment of that
/// name inherits nothing. Reads every team and grant.
pub(crate) fn follow_environment<T: Tables>(
    tables: &mut T,
    name: &EnvironmentName,
    renamed: Option<&EnvironmentName>,
) -> Result<(), TablesError> {
    let follow = |listed: &mut Option<BTreeSet<EnvironmentName>>| {
        let Some(listed) = listed else { return false };
        let was_listed = listed.remove(name);
        if was_listed {
            listed.extend(renamed.cloned());
        }
        was_listed
    };
    edit_all(tables, |team: &mut Team| follow(&mut team.environments))?;
    edit_all(tables, |grant: &mut Grant| follow(&mut grant.environments))?;
    edit_all(tables, |listed: &mut GrantByScope| follow(&mut listed.0.environments))
}

/// Passes every record of a table to `edit`, and writes those for which it returns true.
pub(crate) fn edit_all<R: Record, T: Tables>(
    tables: &mut T,
    edit: impl Fn(&mut R) -> bool,
) -> Result<(), TablesError> {
    let mut edited = Vec::new();
    tables.for_each(Scan::all(), |mut record: R| {
        if edit(&mut record) {
            edited.push(record);
        }
    })?;
    edited.iter().try_for_each(|record| tables.put(record))
}

pub(crate) fn add_grant<T: Tables>(
    context: &mut Context<'_, T>,
    grant: &Grant,
) -> Result<(), TablesError> {
    announce(context, grant, EventKind::GrantAdded);
    context.tables.put(grant)?;
    context.tables.put(&GrantByScope(grant.clone()))
}

pub(crate) fn remove_grant<T: Tables>(
    context: &mut Context<'_, T>,
    grant: &Grant,
) -> Result<(), TablesError> {
    announce(context, grant, EventKind::GrantRemoved);
    context.tables.delete::<Grant>(&grant.key())?;
    context.tables.delete::<GrantByScope>(&GrantByScope(grant.clone()).key())
}

fn announce<T: Tables>(context: &mut Context<'_, T>, grant: &Grant, kind: EventKind) {
    let event = context.event(grant.scope.subject(), kind);
    event.data(DataKey::Holder, &grant.grantee).data(DataKey::Role, grant.role);
    if let Some(environments) = &grant.environments {
        event.data(DataKey::Terms, joined(environments));
    }
}
