//! The format of error responses.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::remedy::RemedyView;

/// An error, as `application/problem+json`.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = Problem)]
pub struct ProblemView {
    /// Type of the problem: `urn:groundswell:problem:` followed by the code.
    #[serde(rename = "type")]
    pub kind: String,
    /// Reason phrase of the HTTP status.
    pub title: String,
    /// Status code of the HTTP response.
    pub status: u16,
    /// Description of what failed and why.
    pub detail: String,
    /// Stable error code that programs can match on.
    pub code: String,
    /// Advice on how to fix the error.
    pub hint: String,
    /// The same advice as data, with the best remedy first. Empty for most errors that are not
    /// refusals of a command.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<RemedyView>,
    /// Whether the same request may succeed later. Retry it with the same `Idempotency-Key`.
    pub retryable: bool,
    /// Possible values of a missing field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<String>,
    /// Holder of the lock that the request needs, such as `rollout/r7`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub holder: Option<String>,
    /// Resource that the error is about, such as `pipeline/shop`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// Cursor to continue from, if the request's cursor is too old.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}
