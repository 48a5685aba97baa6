//! The API's errors as RFC 9457 problems, each with a stable code and a hint. Also maps internal
//! errors to HTTP statuses.

use std::ops::Deref;

use axum::{
    Json,
    response::{IntoResponse, Response},
};
use hyper::{
    StatusCode,
    header::{CONTENT_TYPE, HeaderValue, RETRY_AFTER},
};
use serde::Serialize;

use swell_api::{problem::ProblemView, remedy};
use swell_artifacts::store::StoreError;
use swell_records::{
    data::DataRejection,
    rejection::{Rejection, RuleError},
    remedy::Remedy,
    server::ServerRejection,
    tables::TablesError,
};
use swell_repositories::ResolveError;
use swell_wire::interfaces::{ProposeError, SecretError};

/// An error response. It is boxed so that results stay small.
#[derive(Debug, Clone, Serialize)]
#[serde(transparent)]
pub struct Problem(Box<ProblemView>);

impl Deref for Problem {
    type Target = ProblemView;

    fn deref(&self) -> &ProblemView {
        &self.0
    }
}

impl Problem {
    /// Creates a problem with the given status and code.
    pub fn new(
        status: StatusCode,
        code: &str,
        detail: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        Self(Box::new(ProblemView {
            kind: format!("urn:groundswell:problem:{code}"),
            title: status.canonical_reason().unwrap_or("Problem").to_owned(),
            status: status.as_u16(),
            detail: detail.into(),
            code: code.to_owned(),
            hint: hint.into(),
            remedies: Vec::new(),
            retryable: false,
            choices: Vec::new(),
            holder: None,
            subject: None,
            cursor: None,
        }))
    }

    /// The error for an invalid value in the request.
    pub fn invalid(detail: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, "invalid", detail, hint)
    }

    /// The error for a request that matches the OpenAPI schema but is semantically invalid.
    pub fn unprocessable(detail: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::new(StatusCode::UNPROCESSABLE_ENTITY, "invalid", detail, hint)
    }

    /// The error for a request that needs a deployment of a pipeline that has none.
    pub fn not_deployed(detail: impl Into<String>, remedy: Remedy) -> Self {
        Self::new(StatusCode::CONFLICT, "not_deployed", detail, "").remedies(&[remedy])
    }

    /// An internal error of this server. The cause is logged and not sent to the client.
    pub fn internal(cause: impl std::fmt::Display) -> Self {
        tracing::error!(%cause, "request failed");
        let hint = "see the server's log for the cause; `swell doctor` checks for common problems";
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "internal",
            "the server failed to handle the request",
            hint,
        )
    }

    /// Marks the problem as retryable.
    pub fn retryable(mut self) -> Self {
        self.0.retryable = true;
        self
    }

    /// Sets the remedies, and the hint that says the same in words.
    pub fn remedies(mut self, remedies: &[Remedy]) -> Self {
        self.0.hint = remedy::hint(remedies);
        self.0.remedies = remedy::views(remedies);
        self
    }

    /// Adds possible values of a missing field.
    pub fn choices(mut self, choices: impl IntoIterator<Item = String>) -> Self {
        self.0.choices = choices.into_iter().collect();
        self
    }

    /// Adds the cursor to continue from.
    pub fn cursor(mut self, cursor: impl ToString) -> Self {
        self.0.cursor = Some(cursor.to_string());
        self
    }

    /// Sets whether the problem is retryable.
    pub fn retryable_if(mut self, retryable: bool) -> Self {
        self.0.retryable = retryable;
        self
    }

    /// The HTTP status.
    pub fn status_code(&self) -> StatusCode {
        StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let status = self.status_code();
        let retry_later = self.retryable && status.is_server_error();
        let mut response = (status, Json(self)).into_response();
        response
            .headers_mut()
            .insert(CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        if retry_later {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

/// The HTTP status of a rejected command.
fn status_of(rejection: &Rejection) -> StatusCode {
    match rejection {
        Rejection::NotFound(_) | Rejection::Server(ServerRejection::Unknown(_)) => {
            StatusCode::NOT_FOUND
        }
        Rejection::Data(rejection) if matches!(**rejection, DataRejection::NoVolume(_)) => {
            StatusCode::NOT_FOUND
        }
        Rejection::Invalid { .. }
        | Rejection::InvalidValue(_)
        | Rejection::NoFreePorts { .. }
        | Rejection::FixedPortInRange { .. }
        | Rejection::AlreadyDeployed { .. }
        | Rejection::NeverRan { .. }
        | Rejection::NeedsBuild(_)
        | Rejection::Archive(_)
        | Rejection::IdempotencyKeyReused => StatusCode::UNPROCESSABLE_ENTITY,
        Rejection::Protection(rejection) if rejection.is_about_person() => StatusCode::FORBIDDEN,
        Rejection::Forbidden(_) => StatusCode::FORBIDDEN,
        Rejection::Team(rejection) => match rejection.code() {
            "team_not_allowed" => StatusCode::FORBIDDEN,
            "not_found" => StatusCode::NOT_FOUND,
            "invalid" => StatusCode::UNPROCESSABLE_ENTITY,
            _ => StatusCode::CONFLICT,
        },
        Rejection::RevisionChanged { .. } => StatusCode::PRECONDITION_FAILED,
        Rejection::SignIn(_) => StatusCode::FORBIDDEN,
        Rejection::ArtifactDeleted(_) => StatusCode::GONE,
        Rejection::Exists(_)
        | Rejection::TokenRevoked(_)
        | Rejection::Identity(_)
        | Rejection::Secret(_)
        | Rejection::Task(_)
        | Rejection::Placement(_)
        | Rejection::Accessory(_)
        | Rejection::Data(_)
        | Rejection::Clone(_)
        | Rejection::Domain(_)
        | Rejection::Restore(_)
        | Rejection::Protection(_)
        | Rejection::Illegal { .. }
        | Rejection::RunnerInUse(_)
        | Rejection::GatewayConnected(_)
        | Rejection::StaleEpoch { .. }
        | Rejection::Server(_)
        | Rejection::StaleAttempt(..)
        | Rejection::RefMoved { .. }
        | Rejection::ProtectedBranch { .. }
        | Rejection::Held { .. }
        | Rejection::Restarting { .. }
        | Rejection::AwaitsUpgrade { .. }
        | Rejection::NewerRelease { .. }
        | Rejection::Quarantined { .. }
        | Rejection::NoFormerRelease(_)
        | Rejection::NoTargets(_)
        | Rejection::PlanChanged { .. }
        | Rejection::PlanOutdated(_)
        | Rejection::ConcurrencyReached { .. }
        | Rejection::ClockUnsteady
        | Rejection::TooManyUnavailable { .. }
        | Rejection::TooManyOpenBuilds { .. }
        | Rejection::TooManyRecords { .. }
        | Rejection::Frozen(_)
        | Rejection::FrozenByWindow { .. }
        | Rejection::NeedsForce { .. }
        | Rejection::NotStable { .. }
        | Rejection::AddressInUse { .. }
        | Rejection::AgentConnected(_)
        | Rejection::InUse { .. }
        | Rejection::CleaningUp(_)
        | Rejection::NotDeployed { .. }
        | Rejection::NotCordoned(_)
        | Rejection::TargetRemoved(_)
        | Rejection::RemovedBeforeRestore(_)
        | Rejection::NotRemoved(_)
        | Rejection::Needed { .. } => StatusCode::CONFLICT,
    }
}

impl From<Rejection> for Problem {
    fn from(rejection: Rejection) -> Self {
        let mut problem = Problem::new(
            status_of(&rejection),
            rejection.code(),
            rejection.to_string(),
            remedy::hint_for(&rejection),
        );
        problem.0.remedies = remedy::views(&rejection.remedies());
        problem.0.retryable = rejection.retryable();
        match &rejection {
            Rejection::Held { holder, .. } => problem.0.holder = Some(holder.to_string()),
            Rejection::NotFound(subject) => problem.0.subject = Some(subject.to_string()),
            _ => {}
        }
        problem
    }
}

impl From<ProposeError> for Problem {
    fn from(error: ProposeError) -> Self {
        let detail = error.to_string();
        let (status, code, hint) = match error {
            ProposeError::Rejected(rejection) => return rejection.into(),
            ProposeError::NoLeader => (
                StatusCode::SERVICE_UNAVAILABLE,
                "no_leader",
                "retry in a few seconds; `swell cluster status` shows the servers",
            ),
            ProposeError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "busy", "retry in a moment"),
            ProposeError::TimedOut => (
                StatusCode::GATEWAY_TIMEOUT,
                "timed_out",
                "check whether the change was made, or repeat the request with the same `Idempotency-Key`",
            ),
            ProposeError::Stopped(_) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "stopped",
                "use another server; see this one's log for the reason",
            ),
        };

        let mut problem = Problem::new(status, code, detail, hint);
        problem.0.retryable = code != "stopped";
        problem
    }
}

impl From<SecretError> for Problem {
    fn from(error: SecretError) -> Self {
        if let SecretError::Refused(rejection) = error {
            return rejection.into();
        }
        let hint = "retry in a moment; `swell secret history` shows where the value is kept";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "secret_unavailable", error.to_string(), hint)
            .retryable()
    }
}

impl From<TablesError> for Problem {
    fn from(error: TablesError) -> Self {
        match error {
            TablesError::Abandoned => Problem::new(
                StatusCode::REQUEST_TIMEOUT,
                "abandoned",
                error.to_string(),
                "send it again",
            ),
            error => Problem::internal(error),
        }
    }
}

impl From<RuleError> for Problem {
    fn from(error: RuleError) -> Self {
        match error {
            RuleError::Rejected(rejection) => rejection.into(),
            RuleError::Tables(error) => error.into(),
        }
    }
}

impl From<ResolveError> for Problem {
    fn from(error: ResolveError) -> Self {
        let error = match error {
            ResolveError::State(error) => return error.into(),
            error => error,
        };
        let (status, code, hint) = match &error {
            ResolveError::Tables(_) | ResolveError::Internal(_) => return Problem::internal(error),
            ResolveError::NoRepository(name) => (
                StatusCode::NOT_FOUND,
                "not_found",
                format!("create it with `swell repo create {name}`"),
            ),
            ResolveError::NoRef { .. } => (
                StatusCode::NOT_FOUND,
                "no_ref",
                "push it first, or name another branch, tag or commit".to_owned(),
            ),
            ResolveError::NoMirrors => {
                (StatusCode::BAD_REQUEST, "invalid", "name the commit".to_owned())
            }
            ResolveError::Refused(_) => {
                let hint = "use an https or ssh address without credentials, or push to a hosted repository: `swell repo create NAME`";
                (StatusCode::UNPROCESSABLE_ENTITY, "source_refused", hint.to_owned())
            }
            ResolveError::Remote(_) => (
                StatusCode::BAD_GATEWAY,
                "repository_unreachable",
                "check the address of the repository, and the pipeline's login".to_owned(),
            ),
            _ => return Problem::internal(error),
        };
        Problem::new(status, code, error.to_string(), hint).retryable_if(error.retryable())
    }
}

impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        let (status, code, hint) = match &error {
            StoreError::NotFound(_) => (
                StatusCode::NOT_FOUND,
                "no_content",
                "it may have been deleted by its pipeline's retention; build it again",
            ),
            StoreError::Mismatch { .. } | StoreError::Incoming(_) | StoreError::Stalled(_) => {
                (StatusCode::BAD_REQUEST, "broken_upload", "send it again")
            }
            StoreError::Offset { .. } | StoreError::Busy(_) => (
                StatusCode::CONFLICT,
                "upload_conflict",
                "request the upload's current offset, and resume from there",
            ),
            StoreError::Unavailable { .. } | StoreError::HolderSilent(_) => (
                StatusCode::SERVICE_UNAVAILABLE,
                "content_unavailable",
                "try again; `swell cluster status` shows each server's content",
            ),
            StoreError::TooLarge(_) => {
                (StatusCode::PAYLOAD_TOO_LARGE, "too_large", "send a smaller body")
            }
            StoreError::NoSpace(_) => (
                StatusCode::INSUFFICIENT_STORAGE,
                "no_space",
                "free space on the server's disk, or lower a pipeline's retention",
            ),
            _ => return Problem::internal(error),
        };

        let mut problem = Problem::new(status, code, error.to_string(), hint);
        problem.0.retryable = error.retryable();
        problem
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_values::{ids::RolloutId, subject::Subject};

    #[test]
    fn conflict_names_holder_and_hint() {
        let holder = Subject::Rollout(RolloutId(7));
        let problem: Problem = Rejection::Held { subject: Subject::Cluster, holder }.into();
        let json = serde_json::to_value(&problem).unwrap();
        assert_eq!(json["status"], 409);
        assert_eq!(json["code"], "held");
        assert_eq!(json["holder"], "rollout/r7");
        assert_eq!(json["type"], "urn:groundswell:problem:held");
        assert!(json["hint"].as_str().unwrap().contains("swell abort r7"));
        assert_eq!(json["remedies"][0]["kind"], "wait");
        assert_eq!(json["remedies"][1]["command"], "swell abort r7");
        assert_eq!(json["remedies"][1]["button"]["action"], "abort");
    }

    #[test]
    fn missing_leader_is_retryable() {
        let response = Problem::from(ProposeError::NoLeader).into_response();
        assert_eq!(response.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(response.headers()[RETRY_AFTER], "1");
        assert_eq!(response.headers()[CONTENT_TYPE], "application/problem+json");
    }
}
