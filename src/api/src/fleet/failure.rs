//! The API's views of failures that targets reported.

use serde::{Deserialize, Serialize};
use swell_records::fleet::observation::TargetFailure;
use utoipa::ToSchema;

/// Failure of a target.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FailedTargetView {
    /// Name of the target.
    pub target: String,
    /// Whether the target failed while being reverted.
    pub reverting: bool,
    /// Time of the failure.
    pub at: u64,
    /// Failure as the target reported it.
    #[serde(flatten)]
    pub failure: TargetFailureView,
}

/// Failure as a target reported it.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TargetFailureView {
    /// Name of the service, if one failed.
    pub service: Option<String>,
    /// Sentence that says what failed and why.
    pub reason: String,
    /// Advice on fixing the failure.
    pub hint: String,
    /// How the process ended, such as `exit 3`.
    pub exit: Option<String>,
    /// Result of the last probe.
    pub probe: Option<String>,
    /// End of the output, at most 4 KiB. Empty unless the caller may read the output of services.
    pub output: String,
    /// Digest of up to 64 KiB of output, for `/v1/blobs/{digest}`.
    pub output_blob: Option<String>,
}

impl From<TargetFailure> for TargetFailureView {
    fn from(failure: TargetFailure) -> Self {
        Self {
            service: failure.service.map(|name| name.to_string()),
            reason: failure.reason,
            hint: failure.hint,
            exit: failure.exit,
            probe: failure.probe,
            output: failure.output,
            output_blob: failure.output_blob.map(|digest| digest.to_string()),
        }
    }
}
