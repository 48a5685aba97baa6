//! Finds the deployments that a release is known to call.

use std::collections::BTreeSet;

use swell_records::{
    domain::{CallableService, INTERNAL_PORTS},
    release::{Release, release_key},
    tables::{ReadTables, Scan, TablesError, key},
    team::Owned,
};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId};

/// The most callees that are considered.
const CALLEES_MAX: usize = 20;

/// The deployments of `environment` that list the pipeline of `release` in `callers`, or whose
/// hosts are in its variables. For a deployment of another team it takes both. Otherwise that team
/// could make itself a callee and fail on purpose, or a caller could learn of its failures.
pub fn callees<T: ReadTables>(
    tables: &T,
    release: &ReleaseId,
    environment: &EnvironmentName,
) -> Result<Vec<DeploymentId>, TablesError> {
    let pipeline = &release.pipeline;
    let team_of = |name: &PipelineName| Owned::Pipeline(name.owner()).team(tables);
    let team = team_of(pipeline)?;

    let mut listing = BTreeSet::new();
    let scan = Scan::prefix(key(environment.as_str()));
    for callable in tables.scan::<CallableService>(&scan, INTERNAL_PORTS.into())? {
        if callable.exposure.callers.iter().any(|caller| caller.pipeline == *pipeline) {
            listing.insert(callable.service.pipeline);
        }
    }
    let release = tables.get::<Release>(&release_key(release))?;
    let named = release.iter().flat_map(|release| named_in_variables(release, environment));
    let named = BTreeSet::from_iter(named.take(CALLEES_MAX));

    let mut names = &listing & &named;
    for name in &listing ^ &named {
        if team_of(&name)? == team {
            names.insert(name);
        }
    }

    names.remove(pipeline);
    Ok(names.iter().take(CALLEES_MAX).map(|name| DeploymentId::new(name, environment)).collect())
}

/// The pipelines whose hosts the variables name, as `web.auth.production` or
/// `web.auth.swell.internal`.
fn named_in_variables(release: &Release, environment: &EnvironmentName) -> BTreeSet<PipelineName> {
    let file = &release.file;
    let shared = file.environment.get(environment).map(|settings| &settings.env);
    let variables = file.service.values().map(|service| &service.env).chain(shared);
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter);
    let hosts = variables.flat_map(|all| all.values()).flat_map(|it| it.split(is_separator));

    let pipeline_of = |host: &str| {
        let (_, rest) = host.split_once('.')?;
        let (pipeline, rest) = rest.split_once('.')?;
        let is_here =
            rest == "swell.internal" || rest.split('.').next() == Some(environment.as_str());
        if is_here { pipeline.parse().ok() } else { None }
    };
    hosts.filter_map(pipeline_of).collect()
}
