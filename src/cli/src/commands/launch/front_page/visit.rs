//! Requests a front page and its assets as a browser would, and says what keeps users from seeing
//! it. This module knows nothing of the cluster.

use futures::{StreamExt as _, stream};
use serde_json::Value;

use super::assets::{Asset, assets_of, is_local};
use crate::human;
use swell_client::{
    Url,
    visitor::{Page, Visit, Visitor},
};

const PAGE_BYTES_MAX: usize = 2 << 20;
const REDIRECTS_MAX: usize = 10;
const ASSETS_MAX: usize = 30;
const ASSETS_AT_ONCE: usize = 6;
/// Maximum length of a quote from a response, in characters.
const QUOTE_CHARS_MAX: usize = 200;
/// The words with which a gateway says that no public service has an address.
const UNROUTED: &str = "no service ";

/// The words with which frameworks refuse a host, in lower case.
const HOST_REFUSALS: [&str; 10] = [
    "bad request (400)",
    "disallowedhost",
    "invalid host",
    "invalid hostname",
    "blocked host",
    "blocked request",
    "host not",
    "not trusted",
    "untrusted",
    "trusted domain",
];

/// A path that no application has.
const MISSING_PATH: &str = "/swell-launch-missing/";
/// Words of the error pages that Django, Rails, Flask, Symfony and Phoenix have for developers.
const DEBUG_PAGES: [&str; 5] = [
    "<code>DEBUG = True</code>",
    "Rails.root:",
    "Werkzeug Debugger",
    "Symfony Exception",
    "Phoenix.Router.NoRouteError",
];

/// Why users do not get the page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fault {
    /// No response arrived, or the gateway made it. The text says why.
    NotReached(String),
    /// The application failed. The text has the status.
    Failed(String),
    /// The application does not accept its host. The text has the status.
    RefusedHost(String),
    /// The application sends users to an address that does not lead to it.
    WrongAddress(Url),
    EndlessRedirects,
    /// Each entry names an asset, and what is wrong with it.
    MissingAssets(Vec<String>),
}

/// What users get at an address that works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    Page {
        url: Url,
        status: u16,
        assets: usize,
    },
    /// A redirect to another site, such as an identity provider.
    Elsewhere(Url),
    /// A redirect to HTTPS, which the gateway does not answer.
    NeedsHttps,
}

/// Visits the front page at `start`.
pub async fn visit(visitor: &Visitor, start: &Url) -> Result<Seen, Fault> {
    let mut url = start.clone();
    let mut cookies: Vec<String> = Vec::new();
    for _ in 0..=REDIRECTS_MAX {
        let request = Visit { host: None, cookies: &cookies, bytes_max: PAGE_BYTES_MAX };
        let page = match visitor.get(&url, request).await {
            Ok(page) => page,
            Err(why) if url.origin() == start.origin() => return Err(Fault::NotReached(why)),
            Err(_) if url.scheme() == "https" && start.scheme() == "http" => {
                return Ok(Seen::NeedsHttps);
            }
            Err(_) => return Err(Fault::WrongAddress(url)),
        };
        for cookie in &page.cookies {
            cookies.retain(|older| older.split('=').next() != cookie.split('=').next());
            cookies.push(cookie.clone());
        }

        let location = page.location.as_ref().and_then(|location| url.join(location).ok());
        match location {
            Some(next) if (300..400).contains(&page.status) => url = next,
            _ => return judge(visitor, url, &page, &cookies).await,
        }
        if url.host() != start.host() {
            return if is_placeholder(&url) {
                Err(Fault::WrongAddress(url))
            } else {
                Ok(Seen::Elsewhere(url))
            };
        }
    }
    Err(Fault::EndlessRedirects)
}

/// Whether the site at `start` answers a missing path with a page that is meant for its developers.
pub async fn shows_debug_page(visitor: &Visitor, start: &Url) -> bool {
    let Ok(url) = start.join(MISSING_PATH) else { return false };
    let page = visitor.get(&url, Visit { bytes_max: PAGE_BYTES_MAX, ..Visit::default() }).await;
    page.is_ok_and(|page| is_debug_page(&page))
}

fn is_debug_page(page: &Page) -> bool {
    page.status >= 400 && DEBUG_PAGES.iter().any(|words| page.body.contains(words))
}

/// Whether `url` comes from an example of settings, or names a service as only its neighbors do.
fn is_placeholder(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default();
    let is_web = matches!(url.scheme(), "http" | "https");
    is_local(url) || host == "example.com" || is_web && !host.contains(['.', ':'])
}

/// A refusal such as 401 or 404 is no fault, because an API may have nothing else at its root.
async fn judge(
    visitor: &Visitor,
    url: Url,
    page: &Page,
    cookies: &[String],
) -> Result<Seen, Fault> {
    if let Some(detail) = gateway_refusal(page) {
        return Err(Fault::NotReached(detail));
    }
    if refuses_host(page) {
        return Err(Fault::RefusedHost(summary(page)));
    }
    if page.status >= 500 {
        return Err(Fault::Failed(summary(page)));
    }

    let is_shown = page.status < 300 && page.media_type == "text/html";
    let assets = if is_shown { assets_of(&page.body, &url, ASSETS_MAX) } else { Vec::new() };
    let checks: Vec<_> = assets.iter().map(|asset| lack_of(visitor, asset, cookies)).collect();
    let lacks: Vec<_> = stream::iter(checks).buffered(ASSETS_AT_ONCE).collect().await;
    let missing: Vec<String> = lacks.into_iter().flatten().collect();
    if !missing.is_empty() {
        return Err(Fault::MissingAssets(missing));
    }
    Ok(Seen::Page { url, status: page.status, assets: assets.len() })
}

/// What is wrong with an asset. A redirect or a request to sign in counts as an answer.
async fn lack_of(visitor: &Visitor, asset: &Asset, cookies: &[String]) -> Option<String> {
    if is_local(&asset.url) {
        return Some(format!("{} leads to each user's own machine", asset.url));
    }
    let why = match visitor.get(&asset.url, Visit { cookies, ..Visit::default() }).await {
        Err(why) => format!("did not arrive: {why}"),
        Ok(page) if page.status >= 400 && !matches!(page.status, 401 | 429) => {
            format!("answered with {}", page.status)
        }
        // An application may answer every unknown path with its front page.
        Ok(page) if page.status == 200 && page.media_type == "text/html" && !asset.is_image => {
            "answered with a page of HTML".to_owned()
        }
        Ok(_) => return None,
    };
    Some(format!("{} {why}", human::one_line(asset.url.path(), QUOTE_CHARS_MAX)))
}

/// The explanation of a gateway that has no instance, or no service, for a request.
pub fn gateway_refusal(page: &Page) -> Option<String> {
    if page.media_type != "application/problem+json" {
        return None;
    }
    let problem: Value = serde_json::from_str(&page.body).ok()?;
    let detail = problem["detail"].as_str()?;
    let is_unrouted = page.status == 404 && detail.starts_with(UNROUTED);
    (is_unrouted || matches!(page.status, 502..=504))
        .then(|| human::one_line(detail, QUOTE_CHARS_MAX))
}

fn refuses_host(page: &Page) -> bool {
    let body = page.body.to_lowercase();
    let says_so = HOST_REFUSALS.iter().any(|words| body.contains(words));
    match page.status {
        421 => true,
        // No browser's request for a front page is malformed, so a page for people that calls it
        // so has only the host to object to. Rails refuses a host without any words.
        400 => says_so || page.media_type == "text/html",
        403 => says_so || page.media_type == "text/html" && body.is_empty(),
        _ => false,
    }
}

/// The status, with the page's title or the beginning of its text.
fn summary(page: &Page) -> String {
    let title = page.body.split_once("<title>").and_then(|(_, rest)| rest.split('<').next());
    let text =
        if page.body.trim_start().starts_with('<') { title } else { Some(page.body.as_str()) };
    match human::one_line(text.unwrap_or_default(), QUOTE_CHARS_MAX) {
        quote if quote.is_empty() => page.status.to_string(),
        quote => format!("{} ({quote})", page.status),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    const HTML: &str = "content-type: text/html; charset=utf-8";

    /// Visits a site that DNS does not know. Each answer is for the requests that contain its first
    /// text, and has a status, a header and a body.
    async fn visited(answers: &[(&str, u16, &str, &str)]) -> Result<Seen, Fault> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let serve = async {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 4096];
                let length = stream.read(&mut request).await.unwrap();
                let request = String::from_utf8_lossy(&request[..length]);
                assert!(request.contains("host: shop.invalid:"), "{request}");
                let answer = answers.iter().find(|answer| request.contains(answer.0));
                let (_, status, header, body) = answer.unwrap_or(&("", 404, HTML, ""));
                let head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n{header}");
                stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.ok();
            }
        };
        let visitor = Visitor::new("shop.invalid", address.ip()).unwrap();
        let url = format!("http://shop.invalid:{}/", address.port()).parse().unwrap();
        tokio::select! {
            seen = visit(&visitor, &url) => seen,
            never = serve => never,
        }
    }

    #[tokio::test]
    async fn login_and_the_refusals_of_an_api_are_no_fault() {
        let login = [
            ("GET / ", 302, "location: /login\r\nset-cookie: seen=1; Path=/", ""),
            ("GET /a.css", 200, "content-type: text/css", ""),
            ("cookie: seen=1", 200, HTML, "<link rel=stylesheet href=a.css>"),
        ];
        assert!(matches!(visited(&login).await, Ok(Seen::Page { status: 200, assets: 1, .. })));
        let provider = [("GET / ", 302, "location: https://id.example.org/", "")];
        assert!(matches!(visited(&provider).await, Ok(Seen::Elsewhere(_))));
        for status in [400, 401, 403, 404, 405] {
            let api = [("GET / ", status, "content-type: application/json", "{}")];
            assert!(matches!(visited(&api).await, Ok(Seen::Page { .. })), "{status}");
        }
    }

    #[tokio::test]
    async fn page_that_users_cannot_see_has_its_cause() {
        let fault = async |status, header, body| {
            visited(&[("GET / ", status, header, body)]).await.unwrap_err()
        };
        assert_eq!(
            fault(500, HTML, "<title>No table</title>").await,
            Fault::Failed("500 (No table)".into())
        );
        assert!(matches!(
            fault(400, HTML, "<h1>Bad Request (400)</h1>").await,
            Fault::RefusedHost(_)
        ));
        assert!(matches!(fault(403, HTML, "Blocked hosts: shop").await, Fault::RefusedHost(_)));
        assert!(matches!(
            fault(302, "location: http://localhost:3000/", "").await,
            Fault::WrongAddress(_)
        ));
        assert_eq!(fault(302, "location: /", "").await, Fault::EndlessRedirects);
        let unrouted = r#"{"detail": "no service matches the host"}"#;
        assert!(matches!(
            fault(404, "content-type: application/problem+json", unrouted).await,
            Fault::NotReached(_)
        ));
    }

    #[test]
    fn error_page_for_developers_is_recognized_but_an_article_about_one_is_not() {
        let page = |status, body: &str| Page { status, body: body.to_owned(), ..Page::default() };
        let of_django = "<p>This is shown for <code>DEBUG = True</code></p>";
        assert!(is_debug_page(&page(404, of_django)));
        assert!(!is_debug_page(&page(200, of_django)));
        assert!(!is_debug_page(&page(404, "<h1>Not Found</h1>")));
    }

    #[tokio::test]
    async fn asset_is_missing_even_if_a_page_stands_in_for_it() {
        let page = "<script src=/app.js></script><img src=/logo.png>";
        let site = [("GET / ", 200, HTML, page), ("GET /app.js", 200, HTML, page)];
        let missing = ["/app.js answered with a page of HTML", "/logo.png answered with 404"];
        assert_eq!(
            visited(&site).await,
            Err(Fault::MissingAssets(missing.map(String::from).into()))
        );
    }
}
