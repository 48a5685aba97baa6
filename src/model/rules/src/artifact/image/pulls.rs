//! Decides whether servers pull an image that a pipeline names and the cluster lacks, and from
//! where. A commit chooses only the name; administrators choose all hosts.

use swell_records::{
    cluster::{Cluster, Level},
    event::{DataKey, EventKind},
    image::ImageByName,
    registry::{Registries, Registry},
    rejection::RuleError,
    tables::{ReadTables, Tables, key},
    team::Team,
};
use swell_values::{
    ids::{PipelineName, TeamName},
    image::{Image, ImageName, Reference, Version},
    subject::Subject,
};

use super::quota;
use crate::{
    authorization::ownership::{image_for, is_in_namespace, is_source_of, team_of},
    context::{Context, invalid},
};

/// What a pipeline gets for the name of an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Availability {
    Stored(Box<Image>),
    Pullable(PullPlan),
    Missing(NotPulled),
}

/// Why an image is not pulled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NotPulled {
    /// The name is a bare digest, or no registry can have it.
    NoReference,
    /// The name begins with the pipeline's team. A stranger may own that name on Docker Hub.
    OwnName(TeamName),
    /// The registry with this host is not allowed.
    NoRegistry(String),
    /// The registry is not for all teams, and the team's sources lack this address.
    NoSource { team: TeamName, address: String },
    /// The cluster keeps as many images for the team as it may.
    Quota(TeamName),
    /// The content store is at its high water mark.
    StoreFull,
}

/// How to pull one image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PullPlan {
    /// The name under which the image is kept.
    pub name: ImageName,
    pub version: Version,
    /// The registries to try in order, each with the image's repository there.
    pub places: Vec<(Registry, String)>,
    /// Whether the image is only for teams whose sources contain it.
    pub is_restricted: bool,
}

/// Finds the image `name` for `pipeline`, or else decides whether to pull it.
///
/// # Errors
/// When the pipeline does not exist, or state cannot be read.
pub fn availability<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    name: &ImageName,
) -> Result<Availability, RuleError> {
    if let Some(image) = image_for(tables, pipeline, name.as_str())? {
        return Ok(Availability::Stored(Box::new(image)));
    }
    let plan = match plan_for(tables, pipeline, name)? {
        Ok(plan) => plan,
        Err(why) => return Ok(Availability::Missing(why)),
    };

    if Cluster::load(tables)?.content_level == Level::High {
        return Ok(Availability::Missing(NotPulled::StoreFull));
    }
    let team = team_of(tables, pipeline)?.name;
    if quota::is_reached(tables, &team)? {
        return Ok(Availability::Missing(NotPulled::Quota(team)));
    }
    Ok(Availability::Pullable(plan))
}

/// Plans the pull of `name` if `pipeline` may have it pulled, even if the cluster has it.
///
/// # Errors
/// When the pipeline does not exist, or state cannot be read.
pub fn plan_for<T: ReadTables>(
    tables: &T,
    pipeline: &PipelineName,
    name: &ImageName,
) -> Result<Result<PullPlan, NotPulled>, RuleError> {
    let team = team_of(tables, pipeline)?.name;
    if is_in_namespace(name, &team) {
        return Ok(Err(NotPulled::OwnName(team)));
    }

    let planned = plan(tables, name)?;
    let is_restricted = planned.as_ref().is_ok_and(|plan| plan.is_restricted);
    if is_restricted && !is_source_of(tables, &team, name)? {
        let address = name.reference().map(|it| it.address());
        return Ok(Err(NotPulled::NoSource { team, address: address.unwrap_or_default() }));
    }
    Ok(planned)
}

/// Plans the pull of `name`, without asking for whom.
pub fn plan<T: ReadTables>(
    tables: &T,
    name: &ImageName,
) -> Result<Result<PullPlan, NotPulled>, RuleError> {
    let Some(reference) = name.reference() else { return Ok(Err(NotPulled::NoReference)) };
    let allowed = Registries::load(tables)?.allowed;
    let Some(registry) = allowed.get(&reference.registry) else {
        return Ok(Err(NotPulled::NoRegistry(reference.registry)));
    };

    let mut places = Vec::new();
    for mirror in &registry.mirrors {
        let (host, repository) = match mirror.split_once('/') {
            Some((host, path)) => (host, format!("{path}/{}", reference.repository)),
            None => (mirror.as_str(), reference.repository.clone()),
        };
        let unlisted = Registry { host: host.to_owned(), ..Registry::default() };
        places.push((allowed.get(host).cloned().unwrap_or(unlisted), repository));
    }
    places.push((registry.clone(), reference.repository.clone()));

    Ok(Ok(PullPlan {
        name: kept_name(tables, name, &reference)?,
        version: reference.version,
        places,
        is_restricted: !registry.is_for_all_teams,
    }))
}

/// The familiar name, unless that would belong to a team.
fn kept_name<T: ReadTables>(
    tables: &T,
    name: &ImageName,
    reference: &Reference,
) -> Result<ImageName, RuleError> {
    let familiar = name.familiar();
    let first = familiar.as_str().split_once('/').and_then(|(first, _)| first.parse().ok());
    let Some(team): Option<TeamName> = first else { return Ok(familiar) };
    if Team::find(tables, &team)?.is_none() {
        return Ok(familiar);
    }
    reference.to_string().parse().map_err(|_| invalid("name", "it is too long with its registry"))
}

/// Keeps an image that was pulled for `pipeline`. Does nothing if the name has an image by now.
pub(super) fn record<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    name: &ImageName,
    image: &Image,
) -> Result<Subject, RuleError> {
    let plan = match availability(context.tables, pipeline, name)? {
        Availability::Stored(_) => return Ok(Subject::Image(name.to_string())),
        Availability::Pullable(plan) => plan,
        Availability::Missing(_) => return Err(invalid("image", "its pull is no longer allowed")),
    };

    let subject = Subject::Image(plan.name.to_string());
    let team = team_of(context.tables, pipeline)?.name;
    let named = ImageByName {
        name: plan.name,
        digest: image.digest,
        team: None,
        is_restricted: plan.is_restricted,
    };
    match context.tables.get::<ImageByName>(&key(named.name.as_str()))? {
        // The registry was opened to all teams after another team's pull.
        Some(former) if former.team.is_none() => {
            context.tables.put(&ImageByName { digest: former.digest, ..named })?;
            return Ok(subject);
        }
        Some(_) => return Err(invalid("image", "its name belongs to a team")),
        None => super::apply::store(context, &named, image, Some(team))?,
    }

    let event = context.event(subject.clone(), EventKind::ImagePulled);
    event.data(DataKey::Image, image.digest).data(DataKey::Pipeline, pipeline);
    Ok(subject)
}
