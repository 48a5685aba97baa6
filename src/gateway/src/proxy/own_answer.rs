//! The answers that the gateway gives in place of an instance. They are plain data, and
//! `stages::own_response` decides how they look.

use std::borrow::Cow;

use hyper::{StatusCode, header::HeaderValue};

use crate::{config::Limits, protocol::body::BodyError};

/// An answer from the gateway itself. A stage returns one as its error to stop the request.
#[derive(Debug, PartialEq, Eq)]
pub enum OwnAnswer {
    /// An error. `detail` says what happened and what to do.
    Refusal { status: StatusCode, detail: Cow<'static, str> },
    /// The page of a deployment in maintenance, with an operator's message for users.
    Maintenance { message: String },
    /// A permanent redirect.
    Redirect { location: HeaderValue },
    /// A successful answer with a short body.
    Content { media_type: &'static str, body: String },
}

impl OwnAnswer {
    pub fn refusal(status: StatusCode, detail: impl Into<Cow<'static, str>>) -> Self {
        Self::Refusal { status, detail: detail.into() }
    }

    /// The refusal of a request whose body cannot be received.
    pub fn for_body(error: BodyError, limits: &Limits) -> Self {
        match error {
            BodyError::TooLong => {
                let limit = limits.request_body_max;
                let detail = format!(
                    "the request body exceeds the gateway's limit of {limit}; send less or raise `request_body_max`"
                );
                Self::refusal(StatusCode::PAYLOAD_TOO_LARGE, detail)
            }
            BodyError::NoRoom => Self::refusal(StatusCode::INSUFFICIENT_STORAGE, error.to_string()),
            BodyError::Stalled | BodyError::TooSlow => {
                Self::refusal(StatusCode::REQUEST_TIMEOUT, error.to_string())
            }
            BodyError::BrokenOff => Self::refusal(StatusCode::BAD_REQUEST, error.to_string()),
        }
    }

    pub fn status(&self) -> StatusCode {
        match self {
            Self::Refusal { status, .. } => *status,
            Self::Maintenance { .. } => StatusCode::SERVICE_UNAVAILABLE,
            Self::Redirect { .. } => StatusCode::PERMANENT_REDIRECT,
            Self::Content { .. } => StatusCode::OK,
        }
    }
}
