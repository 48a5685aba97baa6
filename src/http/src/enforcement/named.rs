//! Finds the resource that a request names in its path or its body. Decides nothing.

use std::{collections::BTreeMap, str::FromStr};

use axum::extract::{FromRequestParts as _, Query, Request};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    app::App,
    auth::access_rules::{On, Rule},
    history::archive,
    input::{self, At},
    problem::Problem,
};
use swell_records::{archive::ArchiveKind, build::Build, rejection::Rejection, rollout::Rollout};
use swell_rules::authorization::access::Resource;
use swell_values::{
    ids::{EnvironmentName, IdError},
    subject::Subject,
};

type Parameters = BTreeMap<String, String>;

/// What a request is about.
pub struct Named {
    pub subject: Subject,
    /// Narrows a pipeline or a release to one deployment.
    environment: Option<EnvironmentName>,
}

impl Named {
    const SITE: Self = Self { subject: Subject::Cluster, environment: None };

    /// Reads what `request` names, and returns the request for its handler. There is no name if the
    /// body lacks a valid one, which the handler explains better.
    pub async fn of(
        rule: &Rule,
        on: On,
        request: Request,
    ) -> Result<(Option<Self>, Request), Problem> {
        if matches!(on, On::Site | On::Filtered | On::Command) {
            return Ok((Some(Self::SITE), request));
        }

        let (mut head, body) = request.into_parts();
        let mut path = Parameters::new();
        if rule.path.contains('{') {
            path = At::<Parameters>::from_request_parts(&mut head, &()).await?.0;
        }
        let mut environment = None;
        if rule.path.starts_with("/v1/environments/") {
            environment = Some(parameter(&path, "name")?);
        }

        if on == On::Body {
            let bytes = input::whole_body(Request::from_parts(head.clone(), body), &()).await?;
            let body =
                serde_json::from_slice(&bytes).map_err(|error| input::unparsable_body(&error))?;
            let named = in_body(&body, environment);
            return Ok((named, Request::from_parts(head, bytes.into())));
        }

        if rule.path == "/v1/pipelines/{name}/logs" {
            let query = Query::<Parameters>::try_from_uri(&head.uri).ok();
            environment = query.and_then(|query| query.0.get("environment")?.parse().ok());
        }
        let named = Self { subject: in_path(&rule.path, &path)?, environment };
        Ok((Some(named), Request::from_parts(head, body)))
    }

    /// Looks the resource up in state, or else in the archive.
    pub async fn resource(&self, app: &App) -> Result<Resource, Problem> {
        let live = app.read_here(|view| Ok(Resource::of(view, &self.subject)?))?;
        match (live, &self.environment) {
            (Some(Resource::Pipeline(pipeline)), Some(environment)) => {
                Ok(Resource::deployment(environment, &pipeline))
            }
            (Some(resource), _) => Ok(resource),
            (None, _) => archived(app, &self.subject).await?.ok_or_else(|| self.not_found()),
        }
    }

    /// The answer both if the subject does not exist and if it is hidden.
    pub fn not_found(&self) -> Problem {
        Rejection::NotFound(self.subject.clone()).into()
    }
}

fn in_body(body: &Value, environment: Option<EnvironmentName>) -> Option<Named> {
    let subject = Subject::Pipeline(field(body, "pipeline")?);
    Some(Named { subject, environment: environment.or_else(|| field(body, "environment")) })
}

fn field<T: DeserializeOwned>(body: &Value, name: &str) -> Option<T> {
    T::deserialize(body.get(name)?).ok()
}

/// The subject of a path with this `pattern`. An unknown pattern is an error, so that a new kind of
/// resource is not served unchecked.
fn in_path(pattern: &str, path: &Parameters) -> Result<Subject, Problem> {
    let text = |name: &str| path.get(name).map_or("", String::as_str);
    let segments: Vec<&str> = pattern.split('/').skip(1).collect();

    Ok(match segments[..] {
        ["git", ..] => {
            let name = text("repository");
            Subject::Repository(parsed(name.strip_suffix(".git").unwrap_or(name))?)
        }
        [_, "teams", ..] => Subject::Team(parameter(path, "name")?),
        [_, "repositories", ..] => Subject::Repository(parameter(path, "name")?),
        [_, "pipelines", ..] => Subject::Pipeline(parameter(path, "name")?),
        [_, "builds", ..] => Subject::Build(parameter(path, "id")?),
        [_, "releases", ..] => Subject::Release(parameter(path, "id")?),
        [_, "rollouts", ..] => Subject::Rollout(parameter(path, "id")?),
        [_, "tasks", ..] => Subject::Task(parameter(path, "id")?),
        [_, "why", ..] if text("id").starts_with('b') => Subject::Build(parameter(path, "id")?),
        [_, "why", ..] => Subject::Rollout(parameter(path, "id")?),
        [_, "leftovers", ..] => parsed(&format!("{}/{}", text("kind"), text("name")))?,
        [_, "environments", _, "deployments", ..] => {
            Subject::Pipeline(parameter(path, "pipeline")?)
        }
        [_, "environments", _, "quarantine", ..] => Subject::Release(parameter(path, "release")?),
        _ => return Err(Problem::internal(format_args!("{pattern} names no known resource"))),
    })
}

fn parameter<T: FromStr<Err = IdError>>(path: &Parameters, name: &str) -> Result<T, Problem> {
    parsed(path.get(name).map_or("", String::as_str))
}

fn parsed<T: FromStr<Err = IdError>>(text: &str) -> Result<T, Problem> {
    T::from_str(text).map_err(|error| Problem::invalid(error.to_string(), "correct the name"))
}

async fn archived(app: &App, subject: &Subject) -> Result<Option<Resource>, Problem> {
    Ok(match subject {
        Subject::Build(id) => {
            let build = archive::find::<Build>(app, ArchiveKind::Builds, None, id.0).await?;
            build.map(|build| Resource::Pipeline(build.pipeline))
        }
        Subject::Rollout(id) => {
            let rollout = archive::find::<Rollout>(app, ArchiveKind::Rollouts, None, id.0).await?;
            rollout.map(|rollout| Resource::deployment(&rollout.environment, &rollout.pipeline))
        }
        _ => None,
    })
}
