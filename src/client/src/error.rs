//! Why a request failed: a kind and a stable code for programs, and a sentence and a hint for
//! people.

use serde_json::Value;

pub(crate) type Result<T, E = ClientError> = std::result::Result<T, E>;

/// The classes of errors that callers handle differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request or the client's configuration is wrong.
    Invalid,
    /// A lock or the current state forbids the change.
    Conflict,
    /// The token does not allow the request, or the server is not trusted.
    NotAllowed,
    /// The cluster has no leader, or no server answers.
    Unreachable,
    /// Any other error.
    Failed,
}

/// A request that was refused, or that got no usable response.
#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
pub struct ClientError {
    pub kind: ErrorKind,
    /// A code from the manual's list of errors.
    pub code: String,
    pub detail: String,
    /// What to do next.
    pub hint: Option<String>,
    /// The problem (RFC 9457) as the server sent it.
    pub problem: Option<Box<Value>>,
    /// Whether the server is at fault, rather than the request.
    pub is_server_fault: bool,
}

impl ClientError {
    pub(crate) fn new(kind: ErrorKind, code: &str, detail: impl Into<String>) -> Self {
        Self {
            kind,
            code: code.to_owned(),
            detail: detail.into(),
            hint: None,
            problem: None,
            is_server_fault: false,
        }
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    pub(crate) fn and_detail(self, clause: &str) -> Self {
        Self { detail: format!("{}; {clause}", self.detail), ..self }
    }

    pub(crate) fn problem(self, problem: Value) -> Self {
        Self { problem: Some(Box::new(problem)), ..self }
    }

    pub(crate) fn server_fault(self, is_server_fault: bool) -> Self {
        Self { is_server_fault, ..self }
    }

    /// A text field of the server's problem.
    pub(crate) fn field(&self, name: &str) -> Option<&str> {
        self.problem.as_ref()?.get(name)?.as_str()
    }
}
