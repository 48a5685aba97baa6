//! Serves the dashboard's files, with security headers that keep injected text harmless.

use std::{collections::BTreeMap, io::Write as _, sync::OnceLock};

use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use hyper::{
    HeaderMap,
    header::{self, ACCEPT_ENCODING, CONTENT_ENCODING, HeaderValue},
};

/// The dashboard's page. All other files have the hash of their content in their names.
pub const INDEX: &str = "index.html";

/// The content security policy: the page runs only its own scripts, reaches only its own origin,
/// and cannot be framed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; font-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The files by name. Each is compressed when it is first requested.
pub struct DashboardFiles(BTreeMap<&'static str, (&'static [u8], OnceLock<Option<Bytes>>)>);

impl DashboardFiles {
    /// Takes the files as the dashboard's build produced them.
    pub fn new(files: &[(&'static str, &'static [u8])]) -> Self {
        Self(files.iter().map(|(name, bytes)| (*name, (*bytes, OnceLock::new()))).collect())
    }

    /// The response to a request for `name` with `headers`. `None` if there is no such file.
    pub fn answer(&self, name: &str, headers: &HeaderMap) -> Option<Response> {
        let (bytes, compressed) = self.0.get(name)?;
        let fixed = [
            (header::CONTENT_TYPE, media_type(name)),
            (
                header::CACHE_CONTROL,
                if name == INDEX { "no-cache" } else { "public, max-age=31536000, immutable" },
            ),
            (header::CONTENT_SECURITY_POLICY, POLICY),
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (header::REFERRER_POLICY, "same-origin"),
            (header::HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
            (header::VARY, "accept-encoding"),
        ];

        let takes_gzip = headers
            .get(ACCEPT_ENCODING)
            .and_then(|list| list.to_str().ok())
            .is_some_and(|list| list.contains("gzip"));
        let smaller =
            if takes_gzip { compressed.get_or_init(|| gzip(bytes)).clone() } else { None };
        Some(match smaller {
            Some(smaller) => {
                (fixed, [(CONTENT_ENCODING, HeaderValue::from_static("gzip"))], smaller)
                    .into_response()
            }
            None => (fixed, *bytes).into_response(),
        })
    }
}

/// Compresses `bytes`. Returns `None` if the result is not smaller.
fn gzip(bytes: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes).ok()?;
    encoder.finish().ok().filter(|compressed| compressed.len() < bytes.len()).map(Bytes::from)
}

fn media_type(name: &str) -> &'static str {
    match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "text/plain; charset=utf-8",
    }
}
