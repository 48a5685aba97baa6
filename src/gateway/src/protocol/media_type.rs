//! Classifies a response by its `Content-Type`.

use hyper::{HeaderMap, header};

/// A media type in lower case, without parameters. It is empty if the response names none.
#[derive(Debug)]
pub struct MediaType(String);

impl MediaType {
    pub fn of(headers: &HeaderMap) -> Self {
        let field = headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
        let essence = field.and_then(|text| text.split(';').next()).unwrap_or_default();
        Self(essence.trim().to_ascii_lowercase())
    }

    pub fn is_html(&self) -> bool {
        matches!(self.0.as_str(), "text/html" | "application/xhtml+xml")
    }

    /// Whether the body is one JSON value, which a stream of JSON lines is not.
    pub fn is_json(&self) -> bool {
        self.0.ends_with("/json") || self.0.ends_with("+json")
    }

    pub fn is_absent(&self) -> bool {
        self.0.is_empty()
    }

    pub fn is_script_or_style(&self) -> bool {
        self.0 == "text/css" || self.0.ends_with("javascript")
    }

    /// Older servers know no types for fonts and wasm, and send them as plain bytes.
    pub fn may_be_font_or_wasm(&self) -> bool {
        self.0.contains("font")
            || matches!(self.0.as_str(), "application/wasm" | "application/octet-stream")
    }

    /// Whether CDNs usually cache this type even if the response does not ask for it.
    pub fn is_static(&self) -> bool {
        let starts = ["image/", "font/", "audio/", "video/", "application/wasm"];
        starts.iter().any(|start| self.0.starts_with(start)) || self.is_script_or_style()
    }

    /// Whether compression is worthwhile. An event stream would hold a compressor for hours, and
    /// gRPC compresses its own messages.
    pub fn is_compressible(&self) -> bool {
        if self.0 == "text/event-stream" || self.0.starts_with("application/grpc") {
            return false;
        }
        let ends = ["json", "xml", "javascript", "/wasm", "/ttf", "/otf"];
        self.0.starts_with("text/") || ends.iter().any(|end| self.0.ends_with(end))
    }
}
