//! The secrets that a build asks for: those of its phases, and the logins of its checkout. Knows
//! nothing of their scopes or values.

use std::collections::BTreeSet;

use super::state::{Build, Phase};
use crate::{
    pipeline::{GitLogin, Pipeline},
    pipeline_file::PipelineFile,
};

/// The names of the secrets that `phase` asks for. A phase that does not run asks for none.
pub fn secrets_of_phase(file: &PipelineFile, phase: Phase) -> &[String] {
    let names = match phase {
        Phase::Build => file.build.run.as_ref().map(|_| &file.build.secrets),
        Phase::Test => file.test.as_ref().map(|test| &test.secrets),
        Phase::Package => file.package.as_ref().map(|package| &package.secrets),
        Phase::Checkout | Phase::Upload => None,
    };
    names.map(Vec::as_slice).unwrap_or_default()
}

/// The names of the secrets of all phases. Their values are inputs of which no digest is kept.
pub fn secrets_of(file: &PipelineFile) -> BTreeSet<&str> {
    Phase::ALL
        .into_iter()
        .flat_map(|phase| secrets_of_phase(file, phase))
        .map(String::as_str)
        .collect()
}

/// The logins with which `build` is checked out. A fork's pull request has only that of the
/// pipeline's own source.
pub fn logins_of(build: &Build, pipeline: &Pipeline) -> Vec<GitLogin> {
    if build.is_of_fork() {
        Vec::from_iter(pipeline.source_login().cloned())
    } else {
        pipeline.access.logins.clone()
    }
}
