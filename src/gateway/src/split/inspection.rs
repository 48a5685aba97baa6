//! Reads the names in a sampled answer. The response is never held back: the start of its body is
//! copied as it passes, and is read afterward.

use std::{io::Read as _, sync::Arc};

use flate2::read::{GzDecoder, ZlibDecoder};
use hyper::{HeaderMap, header};
use parking_lot::Mutex;
use swell_analysis::{Outline, Survey, Ticket};

use crate::protocol::media_type::MediaType;

/// The most bytes of a body that are copied, and the most that are read after decompression.
const BODY_BYTES_MAX: usize = 32 * 1024;

/// A `Content-Encoding` that can be read.
#[derive(Debug, Clone, Copy)]
enum Encoding {
    Identity,
    Gzip,
    Deflate,
}

impl Encoding {
    fn of(headers: &HeaderMap) -> Option<Self> {
        let Some(field) = headers.get(header::CONTENT_ENCODING) else {
            return Some(Self::Identity);
        };
        match field.to_str().ok()?.trim().to_ascii_lowercase().as_str() {
            "identity" => Some(Self::Identity),
            "gzip" | "x-gzip" => Some(Self::Gzip),
            "deflate" => Some(Self::Deflate),
            _ => None,
        }
    }

    /// As much as can be decoded. A body that was cut off ends in an error, which is ignored.
    fn decode(self, body: Vec<u8>) -> Vec<u8> {
        let mut plain = Vec::new();
        let limit = BODY_BYTES_MAX as u64;
        match self {
            Self::Identity => return body,
            Self::Gzip => GzDecoder::new(&body[..]).take(limit).read_to_end(&mut plain).ok(),
            Self::Deflate => ZlibDecoder::new(&body[..]).take(limit).read_to_end(&mut plain).ok(),
        };
        plain
    }
}

/// One sampled answer. It is recorded when this is dropped, with as much of its body as has come.
#[derive(Debug)]
pub struct Inspection {
    survey: Arc<Mutex<Survey>>,
    ticket: Ticket,
    outline: Outline,
    /// The start of the body, if it is JSON and can be decoded.
    json: Option<(Encoding, Vec<u8>)>,
}

impl Inspection {
    /// Begins with the `headers` that the instance sent.
    pub fn begin(survey: Arc<Mutex<Survey>>, ticket: Ticket, headers: &HeaderMap) -> Self {
        let mut outline = Outline::default();
        for field in headers.get_all(header::SET_COOKIE) {
            let name = field.as_bytes().split(|byte| *byte == b'=').next().unwrap_or_default();
            outline.add_cookie(str::from_utf8(name.trim_ascii()).unwrap_or_default());
        }

        let is_json = MediaType::of(headers).is_json();
        if !is_json {
            outline.add_other_body();
        }
        let encoding = if is_json { Encoding::of(headers) } else { None };
        let json = encoding.map(|encoding| (encoding, Vec::new()));
        Self { survey, ticket, outline, json }
    }

    /// Whether more of the body is of any use.
    pub fn wants_body(&self) -> bool {
        self.json.as_ref().is_some_and(|(_, body)| body.len() < BODY_BYTES_MAX)
    }

    /// Copies as much of the body's next `part` as is wanted.
    pub fn copy(&mut self, part: &[u8]) {
        if let Some((_, body)) = &mut self.json {
            body.extend_from_slice(&part[..part.len().min(BODY_BYTES_MAX - body.len())]);
        }
    }
}

impl Drop for Inspection {
    fn drop(&mut self) {
        if let Some((encoding, body)) = self.json.take() {
            let json = encoding.decode(body);
            self.outline.add_json(&mut serde_json::Deserializer::from_slice(&json));
        }
        self.survey.lock().record(self.ticket, &self.outline);
    }
}
