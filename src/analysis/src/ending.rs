//! The ways in which an exchange can end, and what each says about the release that handled it.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The names of gRPC's status codes, by their number.
const GRPC_CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// What an exchange says about its release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    Served,
    /// Normal now and then, but a sign of trouble if it becomes much more common.
    Unusual,
    Failed,
}

/// How an exchange ended. Where only some endings can be kept, those that sort first are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Ending {
    /// The connection was refused or reset, or the response timed out.
    Unanswered,
    /// Still unanswered far beyond the usual time of its route.
    Hung,
    /// The response's body was cut off.
    BrokenBody,
    /// Status 200 without a body.
    Empty,
    /// The instance accepted a WebSocket, and closed it at once.
    ClosedAtOnce,
    /// The client left before the response began, and before the request counted as hung.
    Abandoned,
    /// A gRPC call with this status code.
    Grpc(u8),
    /// Any other response, with its HTTP status.
    Status(u16),
}

impl Ending {
    /// The class of this ending. The gRPC codes that fail are those that OpenTelemetry counts as a
    /// server's errors.
    pub fn class(self) -> Class {
        match self {
            Self::Unanswered | Self::Hung | Self::BrokenBody => Class::Failed,
            Self::Status(500..) | Self::Grpc(2 | 4 | 12..=15) => Class::Failed,
            Self::Status(..300 | 304) | Self::Grpc(0 | 1) | Self::Abandoned => Class::Served,
            Self::Status(_) | Self::Grpc(_) | Self::Empty | Self::ClosedAtOnce => Class::Unusual,
        }
    }

    /// Whether the ending is unusual, and does not just say that a route was removed or has moved.
    pub(crate) fn is_refusal(self) -> bool {
        let is_gone = matches!(self, Self::Status(300..400 | 404 | 405 | 410) | Self::Grpc(5));
        self.class() == Class::Unusual && !is_gone
    }

    /// Whether the release evidently has the route. A form that succeeds often ends in a redirect.
    pub(crate) fn is_success(self) -> bool {
        matches!(self, Self::Status(..400) | Self::Grpc(0) | Self::Empty)
    }

    /// Whether the release says that it does not have the method.
    pub(crate) fn is_unimplemented(self) -> bool {
        matches!(self, Self::Status(501) | Self::Grpc(12))
    }
}

/// A short label, such as `503` or `gRPC INTERNAL`.
impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unanswered => f.write_str("no response"),
            Self::Hung => f.write_str("hung"),
            Self::BrokenBody => f.write_str("broken body"),
            Self::Empty => f.write_str("empty 200"),
            Self::ClosedAtOnce => f.write_str("WebSocket closed at once"),
            Self::Abandoned => f.write_str("abandoned"),
            Self::Status(status) => write!(f, "{status}"),
            Self::Grpc(code) => match GRPC_CODES.get(usize::from(*code)) {
                Some(name) => write!(f, "gRPC {name}"),
                None => write!(f, "gRPC {code}"),
            },
        }
    }
}
