//! Responses that the gateway generates itself, as problem details (RFC 9457).

use bytes::Bytes;
use hyper::{
    Response, StatusCode,
    header::{self, HeaderValue},
};

use crate::transport::response_body::ResponseBody;

/// An error response from the gateway itself. `detail` says what happened and what to do.
pub fn problem(status: StatusCode, detail: &str) -> Response<ResponseBody> {
    let body = serde_json::json!({
        "type": "about:blank",
        "title": status.canonical_reason().unwrap_or("Error"),
        "status": status.as_u16(),
        "detail": detail,
    });
    refusal(status, "application/problem+json", format!("{body}\n"))
}

/// An error response with the given body. No cache may keep it, since its cause may soon be gone.
pub fn refusal(
    status: StatusCode,
    media_type: &'static str,
    body: String,
) -> Response<ResponseBody> {
    let mut response = text(status, media_type, body);
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    if status == StatusCode::SERVICE_UNAVAILABLE {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
    }
    response
}

/// A short response with a body of type `media_type`.
pub fn text(status: StatusCode, media_type: &'static str, body: String) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Own(Some(Bytes::from(body))));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    response
}
