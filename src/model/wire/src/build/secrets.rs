//! Lists the secrets that a build asks for: the secrets of its phases, and the logins for its
//! checkout. This module does not deal with their scopes or values.

use std::collections::BTreeSet;

use swell_pipeline_file::PipelineFile;
use swell_records::{
    build::{Build, Phase},
    pipeline::{GitLogin, Pipeline},
};

/// The names of the secrets that `phase` asks for. A phase that does not run asks for none.
pub fn secrets_of_phase(file: &PipelineFile, phase: Phase) -> &[String] {
    let names = match phase {
        Phase::Build if file.builds_images() => Some(&file.build.secrets),
        Phase::Build => file.build.run.as_ref().map(|_| &file.build.secrets),
        Phase::Test => file.test.as_ref().map(|test| &test.secrets),
        Phase::Package => file.package.as_ref().map(|package| &package.secrets),
        Phase::Checkout | Phase::Upload => None,
    };
    names.map(Vec::as_slice).unwrap_or_default()
}

/// The names of the secrets of all phases. Their values are build inputs, but no digest of the
/// values is stored.
pub fn secrets_of(file: &PipelineFile) -> BTreeSet<&str> {
    Phase::ALL
        .into_iter()
        .flat_map(|phase| secrets_of_phase(file, phase))
        .map(String::as_str)
        .collect()
}

/// The logins used to check out `build`. A fork's pull request gets only the login for the
/// pipeline's own source.
pub fn logins_of(build: &Build, pipeline: &Pipeline) -> Vec<GitLogin> {
    if build.is_of_fork() {
        Vec::from_iter(pipeline.source_login().cloned())
    } else {
        pipeline.access.logins.clone()
    }
}
