//! Answers services that ask for their flags, in OpenFeature's remote evaluation protocol (OFREP,
//! github.com/open-feature/protocol).
//!
//! The first segment of the path is the token of a deployment:
//! `POST /TOKEN/ofrep/v1/evaluate/flags[/KEY]`.

use std::{convert::Infallible, sync::Arc, time::Duration};

use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde_json::{Value, json};
use tokio::{net::TcpListener, task::JoinSet, time::timeout};

use super::flags::Flags;
use swell_records::flag::{Flag, ON};
use swell_values::{digest::Digest, ids::FlagName};

/// Maximum number of connections. Beyond it the oldest is closed, so that no service can lock the
/// others out.
const CONNECTIONS_MAX: usize = 512;
const BODY_BYTES_MAX: usize = 64 << 10;
/// Timeout for a request's headers, and for its body.
const IDLE_MAX: Duration = Duration::from_secs(60);

/// Serves `listener` until the future is dropped.
pub(crate) async fn serve(listener: TcpListener, flags: Arc<Flags>) {
    let mut connections = JoinSet::new();
    let mut oldest_first = std::collections::VecDeque::<tokio::task::AbortHandle>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        oldest_first.retain(|connection| !connection.is_finished());
        let surplus = oldest_first.len().saturating_sub(CONNECTIONS_MAX - 1);
        for oldest in oldest_first.drain(..surplus) {
            oldest.abort();
        }
        let flags = Arc::clone(&flags);
        let service = service_fn(move |request| answer(Arc::clone(&flags), request));
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_MAX)
            .max_buf_size(16 << 10)
            .serve_connection(TokioIo::new(stream), service);
        oldest_first.push_back(connections.spawn(connection));
    }
}

async fn answer(
    flags: Arc<Flags>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = timeout(IDLE_MAX, Limited::new(body, BODY_BYTES_MAX).collect())
        .await
        .ok()
        .and_then(Result::ok);
    let (status, value) = match head.method {
        Method::POST => {
            evaluate(&flags, head.uri.path(), body.map(|body| body.to_bytes()).as_deref())
        }
        _ => (StatusCode::METHOD_NOT_ALLOWED, json!({ "errorDetails": "OFREP takes only POST" })),
    };

    let text = value.to_string();
    let tag = if value["flags"].is_array() {
        HeaderValue::from_str(&format!("\"{}\"", Digest::of(text.as_bytes()).hex())).ok()
    } else {
        None
    };
    let is_known = tag.is_some() && head.headers.get(IF_NONE_MATCH) == tag.as_ref();
    let mut response = Response::new(Full::from(if is_known { String::new() } else { text }));
    *response.status_mut() = if is_known { StatusCode::NOT_MODIFIED } else { status };
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().extend(tag.map(|tag| (ETAG, tag)));
    Ok(response)
}

fn evaluate(flags: &Flags, path: &str, body: Option<&[u8]>) -> (StatusCode, Value) {
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let Some(deployment) = segments.first().and_then(|token| flags.address().deployment_of(token))
    else {
        return (
            StatusCode::UNAUTHORIZED,
            json!({ "errorDetails": "use the value of OFREP_ENDPOINT as the provider's base URL" }),
        );
    };

    let key = match segments[1..] {
        ["ofrep", "v1", "evaluate", "flags"] => None,
        ["ofrep", "v1", "evaluate", "flags", key] => Some(key),
        _ => {
            return (StatusCode::NOT_FOUND, json!({ "errorDetails": "there is no such endpoint" }));
        }
    };
    let request = body.and_then(|body| {
        if body.is_empty() { Some(Value::Null) } else { serde_json::from_slice(body).ok() }
    });
    let Some(request) = request else {
        return (
            StatusCode::BAD_REQUEST,
            failure(key.unwrap_or_default(), "PARSE_ERROR", "the body is not JSON of up to 64 KiB"),
        );
    };

    let user = match targeting_key(&request) {
        Ok(user) => user,
        Err(details) => {
            let failure = failure(key.unwrap_or_default(), "INVALID_CONTEXT", details);
            return (StatusCode::BAD_REQUEST, failure);
        }
    };
    let user = user.as_deref();
    let values = flags.of(&deployment);
    let mut all = values.iter().flat_map(|values| &values.flags);
    let Some(key) = key else {
        return (
            StatusCode::OK,
            json!({ "flags": all.map(|(name, flag)| one(name, flag, user).1).collect::<Vec<_>>() }),
        );
    };

    match all.find(|(name, _)| name.as_str() == key) {
        Some((name, flag)) => one(name, flag, user),
        None => (
            StatusCode::NOT_FOUND,
            failure(key, "FLAG_NOT_FOUND", "this deployment has no such flag"),
        ),
    }
}

/// The user that a request names. Many applications number their users, so `42` means `"42"`.
fn targeting_key(request: &Value) -> Result<Option<String>, &'static str> {
    match &request["context"]["targetingKey"] {
        Value::Null => Ok(None),
        Value::String(text) => Ok((!text.is_empty()).then(|| text.clone())),
        Value::Number(number) if !number.is_f64() => Ok(Some(number.to_string())),
        _ => Err("the targeting key must be a string or a whole number"),
    }
}

fn one(name: &FlagName, flag: &Flag, user: Option<&str>) -> (StatusCode, Value) {
    let Some(found) = flag.evaluate(name, user) else {
        return (
            StatusCode::BAD_REQUEST,
            failure(name.as_str(), "TARGETING_KEY_MISSING", "the flag's value depends on the user"),
        );
    };
    let value = if flag.is_boolean() { json!(found.variant == ON) } else { json!(found.variant) };
    (
        StatusCode::OK,
        json!({ "key": name, "value": value, "variant": found.variant, "reason": found.reason }),
    )
}

fn failure(key: &str, code: &str, details: &str) -> Value {
    json!({ "key": key, "errorCode": code, "errorDetails": details })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_names_a_user_and_other_values_are_errors() {
        let user = |key: Value| targeting_key(&json!({ "context": { "targetingKey": key } }));
        assert_eq!(user(json!(42)), Ok(Some("42".to_owned())));
        assert_eq!(user(json!("")), Ok(None));
        for wrong in [json!(4.2), json!(true), json!({ "id": 42 })] {
            assert!(user(wrong).is_err());
        }
    }
}
