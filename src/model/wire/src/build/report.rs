//! The reports that a runner sends about an attempt, and the command that each report becomes. A
//! runner executes code that anybody can push, so its reports are untrusted.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_pipeline_file::{Diagnostic, FILE_BYTES_MAX, PipelineFile};
use swell_records::{
    build::{
        AttemptEnd, BuildAction, BuildFailure, LossReason, Phase, PhaseRecord, facts::AttemptFacts,
    },
    rejection::Rejection,
    release::StoredArtifact,
};
use swell_values::{digest::Digest, image::ImageName};

use super::assignment::AttemptKey;

/// Maximum size of an encoded report, in bytes. It allows for a pipeline file plus the report's
/// other fields.
pub const REPORT_BYTES_MAX: usize = FILE_BYTES_MAX + (64 << 10);

/// Maximum size, in bytes, of each text field of a report that is written to the Raft log.
const TEXT_BYTES_MAX: usize = 8 << 10;

/// A runner's report on one attempt.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttemptReport {
    /// The runner has accepted the attempt.
    Acknowledged {
        /// Reason why the attempt's phases run without isolation. None if they are isolated.
        unisolated: Option<String>,
    },
    /// A phase began or ended.
    Phase(PhaseRecord),
    /// The attempt's findings, such as test results and outbound connections.
    Facts(Box<AttemptFacts>),
    /// The artifact and its manifest are uploaded.
    Succeeded {
        artifact: StoredArtifact,
        /// Text of the pipeline file. The server parses the text itself, because the rules rely on
        /// the checks that parsing makes.
        file: String,
        log: Option<Digest>,
    },
    /// The attempt ended without an artifact.
    Ended { end: AttemptEnd, log: Option<Digest> },
}

impl AttemptReport {
    /// Converts this report into the action that records it, truncating texts to their limit.
    ///
    /// # Errors
    /// When the pipeline file is invalid.
    pub fn into_action(self, (build, attempt): AttemptKey) -> Result<BuildAction, Rejection> {
        Ok(match self {
            Self::Acknowledged { mut unisolated } => {
                unisolated.iter_mut().for_each(cut);
                BuildAction::Acknowledge { build, attempt, unisolated }
            }
            Self::Phase(phase) => BuildAction::RecordPhase { build, attempt, phase },
            Self::Facts(mut facts) => {
                facts.bound();
                BuildAction::RecordFacts { build, attempt, facts }
            }
            Self::Succeeded { artifact, file, log } => {
                let file = match PipelineFile::parse(&file) {
                    Ok(file) => Box::new(file),
                    Err(found) => {
                        let end = AttemptEnd::Failed(failure_of_file(found)?);
                        return Ok(BuildAction::EndAttempt { build, attempt, end, log });
                    }
                };
                BuildAction::Succeed { build, attempt, artifact, file, log }
            }
            Self::Ended { mut end, log } => {
                match &mut end {
                    AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure) => {
                        [&mut failure.reason, &mut failure.hint, &mut failure.output]
                            .into_iter()
                            .for_each(cut);
                    }
                    AttemptEnd::Lost(LossReason::Reported(text)) => cut(text),
                    AttemptEnd::Lost(_) | AttemptEnd::Succeeded | AttemptEnd::Canceled => {}
                }
                BuildAction::EndAttempt { build, attempt, end, log }
            }
        })
    }
}

/// Fails the build if its release would be too large, which a runner of version 0.2.0 does not
/// check. No honest runner reports a file with any other problem, so that report is rejected.
fn failure_of_file(found: Vec<Diagnostic>) -> Result<BuildFailure, Rejection> {
    match found.into_iter().next() {
        Some(Diagnostic { code: "too_large", message: reason, help: Some(hint), .. }) => {
            Ok(BuildFailure { phase: Phase::Package, reason, hint, output: String::new() })
        }
        first => {
            let why = first.map(|first| first.message).unwrap_or_default();
            Err(Rejection::Invalid { what: "pipeline file".into(), why })
        }
    }
}

fn cut(text: &mut String) {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
}

/// The image that a runner says it has built. A server answers with the layers that it lacks, and
/// records the image if there are none.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageClaim {
    /// The OCI configuration, as JSON.
    pub configuration: String,
    /// The layers from the bottom up.
    pub layers: Vec<ClaimedLayer>,
    /// The images that the Dockerfile named, with their digests.
    pub bases: BTreeMap<ImageName, Digest>,
    /// The name of the product. Empty for the image of `[build]`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
}

impl ImageClaim {
    /// Maximum size of an encoded claim, in bytes.
    pub const BYTES_MAX: usize = 128 << 10;
}

/// A layer of an [`ImageClaim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimedLayer {
    /// Digest of the stored bytes.
    pub digest: Digest,
    /// Digest of the uncompressed tar archive.
    pub diff_id: Digest,
}

/// Kind of object that a runner uploads for an attempt. Each kind has its own size limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum UploadKind {
    Artifact,
    Manifest,
    /// The attempt's failed test cases.
    Tests,
    Log,
    /// A layer of the image that the attempt built.
    Layer,
}

impl UploadKind {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}
