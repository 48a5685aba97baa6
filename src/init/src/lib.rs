//! Writes `swell.toml` from what a project declares. [`propose`] is a pure function of a [`View`]:
//! it runs none of the project's code, and writes nothing.
//!
//! - `providers`: one for each kind of project. The first that recognizes the project fills a draft
//! - `formats`: Compose files and env files, read as Compose reads them
//! - `app`: the steps that all providers of a single application share
//! - `draft`, `render` and `report`: the result, as data, as a file and as text for the user
//! - `variables` and `secrets`: which settings go into the file, and which must stay out of it
//! - `needs`: the secrets of a pipeline file, and the sources of their values
//! - `stores`, `data`, `listening` and `versions`: databases, kept files, probes and images

mod app;
mod data;
mod draft;
mod formats;
mod listening;
mod needs;
mod procfile;
mod project;
mod providers;
mod render;
mod report;
mod secrets;
mod stores;
#[cfg(test)]
mod tests;
mod text;
mod variables;
mod versions;

use swell_pipeline_file::PipelineFile;

pub use self::{
    formats::{Malformed, env_file::parse as parse_env_file},
    needs::{Need, needs},
    project::View,
    providers::provider_names,
    report::Report,
    secrets::{Source, replace_markers as compose, variable_for},
    text::{name_from, quote},
    variables::lacks_host,
};
use self::{project::Project, providers::Miss};

/// What the user asked for.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// The project's directory, relative to the repository's root. Empty for the root itself.
    pub folder: String,
    /// The path of the pipeline file, relative to the repository's root.
    pub file: String,
    /// The name of the repository's directory, from which the report derives names.
    pub repository: String,
    /// The branch to deploy.
    pub branch: String,
    /// One of [`provider_names`]. None tries all of them in order.
    pub provider: Option<String>,
    /// The environment to deploy to. None means production.
    pub environment: Option<String>,
    /// The host that users will type, for an application that lists the hosts it accepts.
    pub domain: Option<String>,
}

/// A valid pipeline file, and what the user should know about it.
#[derive(Debug, Clone)]
pub struct Proposal {
    pub text: String,
    pub report: Report,
}

/// Failure to propose a pipeline file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The provider that the user chose does not apply.
    #[error("failed to use the provider `{provider}`: {why}")]
    NotRecognized { provider: String, why: String },
    /// A file of the project cannot be read.
    #[error(transparent)]
    Malformed(Malformed),
    /// The project declares something that a pipeline file cannot hold, such as too many variables.
    #[error("failed to convert {origin}: {problem}")]
    Invalid { origin: String, problem: String },
}

/// Proposes a pipeline file for the project in `request.folder`.
pub fn propose(view: &dyn View, request: &Request) -> Result<Proposal, Error> {
    let project = Project::new(view, &request.folder);
    let chosen = request.provider.as_deref();
    let mut draft = providers::draft(&project, chosen).map_err(|miss| {
        let provider = chosen.unwrap_or_default().to_owned();
        match miss {
            Miss::Malformed(malformed) => Error::Malformed(malformed),
            Miss::Unusable(why) | Miss::Guarded(why) => Error::NotRecognized { provider, why },
            Miss::Absent => {
                Error::NotRecognized { provider, why: "the project has none of its files".into() }
            }
        }
    })?;

    if let Some(domain) = &request.domain {
        variables::allow_domain(&mut draft, domain);
    }
    data::check_log_files(&mut draft);

    let environment = request.environment.as_deref().unwrap_or("production");
    let text = render::render(&draft, &request.branch, environment);
    if let Err(problems) = PipelineFile::parse(&text) {
        let first = problems.first().map(|problem| text::printable(&problem.message));
        return Err(Error::Invalid { origin: draft.origin, problem: first.unwrap_or_default() });
    }
    Ok(Proposal {
        text,
        report: Report::of(&draft, &request.repository, &request.folder, &request.file),
    })
}
