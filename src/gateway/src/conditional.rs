//! `If-Modified-Since`, which the gateway answers in place of the instance. Knows nothing of
//! releases.
//!
//! Files have the time of their commit, which goes backward with a rollback and differs between the
//! arms of a split. An instance would then call its older page "not modified", and browsers would
//! keep the bad one. So only the very same date counts, as by default in nginx.

use hyper::{
    HeaderMap, Method, Response, StatusCode,
    header::{self, HeaderValue},
};

use super::response_body::ResponseBody;

/// Removes the date from a request, and returns it if it decides the answer: an entity tag comes
/// first (RFC 9110, 13.1.3).
pub fn take_date(method: &Method, headers: &mut HeaderMap) -> Option<HeaderValue> {
    let date = matches!(*method, Method::GET | Method::HEAD)
        .then(|| headers.remove(header::IF_MODIFIED_SINCE))??;
    (!headers.contains_key(header::IF_NONE_MATCH)).then_some(date)
}

/// Turns `answer` into a 304 if it has the `date` of the client's copy.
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
