//! Writes `swell.toml` from what a project declares. [`propose`] is a pure function of a [`View`]:
//! it runs none of the project's code, and writes nothing.
//!
//! - `providers`: one for each kind of project. The first that recognizes the project fills a draft
//! - `formats`: Compose files and env files, read as Compose reads them
//! - `declared`: what the project tells other platforms about production
//! - `address`: which variables hold the site's own address
//! - `address_rules`: whether a web server tells visitors by their address
//! - `draft`, `render` and `report`: the result, as data, as a file and as text for the user
//! - `variables` and `secrets`: which settings go into the file, and which must stay out of it
//! - `needs`: the secrets of a pipeline file, and the sources of their values
//! - `hazards`, `given_variables` and `file_edits`: what stops a launch, and what it adds to a file
//! - `known_images`: the volumes and variables of published images
//! - `stores`, `data`, `listening` and `versions`: databases, kept files, probes and images

mod address;
mod address_rules;
mod data;
mod declared;
mod draft;
mod file_edits;
mod formats;
mod given_variables;
mod hazards;
mod known_images;
mod listening;
mod needs;
mod procfile;
mod project;
mod providers;
mod render;
mod report;
mod request;
mod secrets;
mod stores;
#[cfg(test)]
mod tests;
mod text;
mod variables;
mod versions;

use swell_pipeline_file::PipelineFile;

pub use self::{
    address::lacks_host,
    formats::{Malformed, env_file::parse as parse_env_file},
    given_variables::GivenVariables,
    hazards::{Hazard, HazardKind, hazards, hazards_in_code},
    needs::{Need, needs, optional_secrets},
    project::View,
    providers::provider_names,
    report::Report,
    request::Request,
    secrets::{Source, replace_markers as compose, variable_for},
    text::{name_from, quote},
};
use self::{project::Project, providers::Miss};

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

    data::check_log_files(&mut draft);
    data::trust_media_volume(&mut draft);

    let environment = request.environment.as_deref().unwrap_or("production");
    let text = render::render(&draft, &request.branch, environment);
    if let Err(problems) = PipelineFile::parse(&text) {
        let first = problems.first().map(|problem| text::printable(&problem.message));
        return Err(Error::Invalid { origin: draft.origin, problem: first.unwrap_or_default() });
    }
    let mut report = Report::of(&draft, &request.repository, &request.folder, &request.file);
    report.launch = report::launch_advice(&draft, &hazards(&text, environment));
    Ok(Proposal { text, report })
}
