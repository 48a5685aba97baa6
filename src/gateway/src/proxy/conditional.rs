//! Evaluates `If-Modified-Since` in the gateway instead of the instance.
//!
//! Deployed files carry the time of their commit. That time goes backward with a rollback, and
//! differs between the arms of a split. An instance would then report its older page as "not
//! modified", and browsers would keep the bad page. The gateway therefore accepts only an exact
//! match of the date, as nginx does by default.

use hyper::{
    HeaderMap, Method, Response, StatusCode,
    header::{self, HeaderValue},
};

use crate::transport::response_body::ResponseBody;

/// Removes `If-Modified-Since` from a request and returns its date. Returns `None` if the request
/// also has an entity tag, which takes precedence (RFC 9110, 13.1.3).
pub fn take_date(method: &Method, headers: &mut HeaderMap) -> Option<HeaderValue> {
    let date = matches!(*method, Method::GET | Method::HEAD)
        .then(|| headers.remove(header::IF_MODIFIED_SINCE))??;
    (!headers.contains_key(header::IF_NONE_MATCH)).then_some(date)
}

/// Turns `answer` into a 304 if its `Last-Modified` equals `date`, the date of the client's copy.
pub fn apply(date: &HeaderValue, answer: &mut Response<ResponseBody>) {
    if answer.status() == StatusCode::OK
        && answer.headers().get(header::LAST_MODIFIED) == Some(date)
    {
        (*answer.status_mut(), *answer.body_mut()) =
            (StatusCode::NOT_MODIFIED, ResponseBody::Own(None));
        answer.extensions_mut().clear();
        for name in [header::CONTENT_LENGTH, header::CONTENT_TYPE, header::CONTENT_ENCODING] {
            answer.headers_mut().remove(name);
        }
    }
}
