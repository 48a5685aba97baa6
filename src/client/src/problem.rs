//! Maps a server's error responses (RFC 9457 problems) to errors of the client.

use reqwest::StatusCode;
use serde_json::Value;

use crate::error::{ClientError, ErrorKind};

/// Maximum number of characters shown from an error response that is not an RFC 9457 problem.
const SHOWN_CHARS_MAX: usize = 200;

/// The failure for an error answer.
pub fn failure(status: StatusCode, body: &[u8]) -> ClientError {
    let problem: Option<Value> =
        serde_json::from_slice(body).ok().filter(|value: &Value| value.get("code").is_some());
    let Some(problem) = problem else {
        let text: String =
            String::from_utf8_lossy(body).trim().chars().take(SHOWN_CHARS_MAX).collect();
        let what = if text.is_empty() {
            format!("the server answered {status}")
        } else {
            format!("the server answered {status}: {text}")
        };
        return ClientError::new(kind_of(status, ""), &format!("http_{}", status.as_u16()), what)
            .hint("check that --addr is the address of a Groundswell server; `swell doctor` helps")
            .server_fault(status.is_server_error());
    };
    of_problem(status, problem)
}

/// The failure for a problem.
pub fn of_problem(status: StatusCode, problem: Value) -> ClientError {
    let text =
        |name: &str| problem.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let code = text("code");
    ClientError::new(kind_of(status, &code), &code, text("detail"))
        .hint(text("hint"))
        .problem(problem)
        .server_fault(status.is_server_error())
}

/// The kind of a problem. It depends on the problem's code, or otherwise on the HTTP status.
pub fn kind_of(status: StatusCode, code: &str) -> ErrorKind {
    match code {
        // The server sends these as conflicts. They count as invalid here, because no lock is
        // involved and the user must correct the command.
        "ambiguous" | "invalid_file" | "no_log" | "no_release" | "not_deployed" => {
            return ErrorKind::Invalid;
        }
        "no_leader" | "busy" | "stopped" => return ErrorKind::Unreachable,
        _ => {}
    }

    match status.as_u16() {
        401 | 403 => ErrorKind::NotAllowed,
        409 | 412 | 423 => ErrorKind::Conflict,
        400 | 404 | 405 | 413 | 415 | 422 => ErrorKind::Invalid,
        429 | 502..=504 => ErrorKind::Unreachable,
        _ => ErrorKind::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_maps_to_kind_by_status_and_code() {
        let cases = [
            (409, "held", ErrorKind::Conflict),
            (409, "quarantined", ErrorKind::Conflict),
            (409, "plan_changed", ErrorKind::Conflict),
            (412, "revision_changed", ErrorKind::Conflict),
            (409, "ambiguous", ErrorKind::Invalid),
            (409, "no_log", ErrorKind::Invalid),
            (404, "not_found", ErrorKind::Invalid),
            (422, "invalid", ErrorKind::Invalid),
            (401, "unauthorized", ErrorKind::NotAllowed),
            (403, "forbidden", ErrorKind::NotAllowed),
            (429, "rate_limited", ErrorKind::Unreachable),
            (503, "no_leader", ErrorKind::Unreachable),
            (504, "timed_out", ErrorKind::Unreachable),
            (500, "internal", ErrorKind::Failed),
            (410, "artifact_deleted", ErrorKind::Failed),
        ];

        for (status, code, kind) in cases {
            let body = serde_json::json!({ "code": code, "detail": "it is so", "hint": "do this" })
                .to_string();
            let failure =
                failure(StatusCode::from_u16(status).unwrap_or_default(), body.as_bytes());
            assert_eq!((failure.kind, failure.code.as_str()), (kind, code));
        }
    }

    #[test]
    fn answer_that_is_no_problem_is_shown_with_its_status() {
        let failure = failure(StatusCode::BAD_GATEWAY, b"<html>nginx</html>");
        assert_eq!((failure.code.as_str(), failure.kind), ("http_502", ErrorKind::Unreachable));
        assert!(failure.to_string().contains("<html>nginx</html>"));
    }
}
