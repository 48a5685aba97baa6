//! Requests pages of a deployed application through one gateway, wherever DNS leads. It sends no
//! token, and knows nothing of what the pages mean.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use reqwest::{
    Url,
    header::{CONTENT_TYPE, COOKIE, HOST, LOCATION, SET_COOKIE},
    redirect,
};

use swell_system::error_chain::chain;

const CONNECT_WITHIN: Duration = Duration::from_secs(3);
/// A first request may have to wait for templates to compile, or for caches to fill.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const COOKIES_MAX: usize = 20;

/// Sends the requests for one host to one address.
#[derive(Debug)]
pub struct Visitor {
    http: reqwest::Client,
}

/// What to send beside the address.
#[derive(Debug, Clone, Copy, Default)]
pub struct Visit<'a> {
    /// Replaces the header `Host`.
    pub host: Option<&'a str>,
    /// Each is `NAME=VALUE`.
    pub cookies: &'a [String],
    /// How much of the body is read.
    pub bytes_max: usize,
}

/// A response, of which redirects are not followed.
#[derive(Debug, Clone, Default)]
pub struct Page {
    pub status: u16,
    /// In lower case, without parameters. Empty if the response has none.
    pub media_type: String,
    pub location: Option<String>,
    /// The cookies that it sets, each as `NAME=VALUE`.
    pub cookies: Vec<String>,
    /// The beginning of the body.
    pub body: String,
}

impl Visitor {
    /// A visitor for whom `host` has `address`. The error is a text for people.
    pub fn new(host: &str, address: IpAddr) -> Result<Self, String> {
        // The certificate is not verified. It may come from an authority that only the users'
        // machines know, and we send nothing that an impostor could use.
        let http = reqwest::Client::builder()
            .tls_danger_accept_invalid_certs(true)
            .resolve(host, SocketAddr::new(address, 0))
            .http1_only()
            .no_proxy()
            .redirect(redirect::Policy::none())
            .connect_timeout(CONNECT_WITHIN)
            .timeout(ANSWER_WITHIN)
            .user_agent(concat!("swell/", env!("CARGO_PKG_VERSION")));
        Ok(Self { http: http.build().map_err(|error| chain(&error))? })
    }

    /// Requests `url`. The error says why no response arrived.
    pub async fn get(&self, url: &Url, visit: Visit<'_>) -> Result<Page, String> {
        self.try_get(url, visit).await.map_err(|error| chain(&error.without_url()))
    }

    async fn try_get(&self, url: &Url, visit: Visit<'_>) -> reqwest::Result<Page> {
        let mut request = self.http.get(url.clone());
        if let Some(host) = visit.host {
            request = request.header(HOST, host);
        }
        if !visit.cookies.is_empty() {
            request = request.header(COOKIE, visit.cookies.join("; "));
        }
        let mut response = request.send().await?;

        let headers = response.headers();
        let before_parameters =
            |text: &str| text.split(';').next().unwrap_or(text).trim().to_owned();
        let text_of = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let cookies = headers.get_all(SET_COOKIE).iter().filter_map(|value| value.to_str().ok());
        let mut page = Page {
            status: response.status().as_u16(),
            media_type: before_parameters(text_of(CONTENT_TYPE).unwrap_or_default()).to_lowercase(),
            location: text_of(LOCATION).map(str::to_owned),
            cookies: cookies.take(COOKIES_MAX).map(before_parameters).collect(),
            body: String::new(),
        };

        // A stream has no end to wait for.
        let bytes_max = if page.media_type == "text/event-stream" { 0 } else { visit.bytes_max };
        let mut body = Vec::new();
        while body.len() < bytes_max
            && let Some(chunk) = response.chunk().await?
        {
            body.extend_from_slice(&chunk[..chunk.len().min(bytes_max - body.len())]);
        }
        page.body = String::from_utf8_lossy(&body).into_owned();
        Ok(page)
    }
}
