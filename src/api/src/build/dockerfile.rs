//! The API's view of a Dockerfile build: its steps, and the image that it made.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_pipeline_file::{BuiltImage, PipelineFile};
use swell_records::build::{
    Attempt,
    steps::{StepRecord, StepState},
};
use utoipa::ToSchema;

use crate::open::Open;

/// Step of a Dockerfile.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BuildStepView {
    /// Position among the steps of all stages, from 1.
    pub number: u32,
    /// Name of the step's stage. It may be empty.
    pub stage: String,
    /// The instruction, shortened to one line.
    pub text: String,
    /// State of the step.
    #[schema(value_type = StepState)]
    pub state: Open<StepState>,
    /// Time at which the step started.
    pub started_at: u64,
    /// Time that the step took. Null until it has ended.
    pub duration_ms: Option<u64>,
}

impl BuildStepView {
    pub(super) fn of(attempt: &Attempt, step: &StepRecord) -> Self {
        // A runner that is lost reports no end for its step.
        let is_abandoned = step.state == StepState::Running && attempt.end.is_some();
        Self {
            number: step.number,
            stage: step.stage.clone(),
            text: step.text.clone(),
            state: Open::Known(if is_abandoned { StepState::Stopped } else { step.state }),
            started_at: step.started_at.0,
            duration_ms: step.took.map(|took| took.0),
        }
    }
}

/// Image that was built from a Dockerfile.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BuiltImageView {
    /// Digest of the image's configuration.
    pub digest: String,
    /// Number of layers, including those of the base image.
    pub layers: u32,
    /// Compressed size of all layers.
    pub size_bytes: u64,
    /// Digests of the images that the Dockerfile named, by name.
    pub bases: BTreeMap<String, String>,
}

impl BuiltImageView {
    /// The images among `products`, by the name of their service.
    pub(super) fn of_services(products: &BTreeMap<String, BuiltImage>) -> BTreeMap<String, Self> {
        let images =
            products.iter().filter(|(name, _)| PipelineFile::service_of_files(name).is_none());
        images.map(|(name, built)| (name.clone(), Self::of(built))).collect()
    }

    pub(super) fn of(built: &BuiltImage) -> Self {
        let bases = built.bases.iter().map(|(name, digest)| (name.to_string(), digest.to_string()));
        Self {
            digest: built.image.digest.to_string(),
            layers: built.image.layers.len() as u32,
            size_bytes: built.image.layers.iter().map(|layer| layer.size).sum(),
            bases: bases.collect(),
        }
    }
}
