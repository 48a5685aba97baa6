//! The page that a browser gets when the gateway refuses a request. It loads nothing else, because
//! further requests would probably fail too.

use hyper::{
    Response, StatusCode,
    header::{self, HeaderValue},
};

use super::problem::refusal;
use crate::transport::response_body::ResponseBody;

const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'";

/// An error page. All texts are escaped.
pub fn html(
    status: StatusCode,
    title: &str,
    detail: &str,
    request_id: &str,
) -> Response<ResponseBody> {
    let page = format!(
        include_str!("error_page.html"),
        status = status.as_u16(),
        title = escape(title),
        detail = escape(detail),
        request_id = escape(request_id),
    );

    let mut response = refusal(status, "text/html; charset=utf-8", page);
    response
        .headers_mut()
        .insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}

/// What a visitor reads about a refusal. Its `detail` is meant for operators and programs, except
/// that of a 404, in which a developer's own gateway lists its addresses.
pub fn for_visitor(status: StatusCode, detail: &str) -> &str {
    match status.as_u16() {
        404 => detail,
        408 => "Your request took too long to arrive. Check your connection, and try again.",
        413 => "What you sent is too large for this site.",
        431 => "Your request is too large. Deleting this site's cookies may help.",
        502 | 504 => "This site did not answer. If you sent something, check whether it arrived.",
        429 | 500.. => "This site cannot take your request right now. Try again in a moment.",
        _ => "This site could not understand your request.",
    }
}

/// Escapes the text of an element.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    async fn hostile_text_stays_text() {
        let response = html(StatusCode::NOT_FOUND, "<script>", "<script>", "<script>");
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let page = String::from_utf8_lossy(&body);
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script"), "{page}");
    }
}
