//! A route: a method and a path with its ids folded. This file folds what looks like an id by
//! itself. `profile` learns where plain words are ids too.

use std::{cmp::Ordering, fmt};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

const BYTES_MAX: usize = 95;
const SEGMENTS_MAX: usize = 8;

/// A longer segment, or one with more or longer words, is a slug or a token.
const NAME_BYTES_MAX: usize = 32;
const WORDS_MAX: usize = 3;
const WORD_BYTES_MAX: usize = 15;
const CONSONANTS_IN_ROW_MAX: usize = 5;

const ID: &[u8] = b":id";
const FILE: &[u8] = b":file";

/// Replaces the end of a path that is too long.
const REST: &[u8] = b"/*";

/// A method and a folded path, such as `POST /orders/:id/pay`. It holds only printable ASCII, and
/// needs no allocation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Route {
    length: u8,
    bytes: [u8; BYTES_MAX],
}

impl Route {
    /// Folds a request's path, which must not include the query.
    pub fn of(method: &str, path: &str) -> Self {
        let is_common =
            matches!(method, "GET" | "HEAD" | "POST" | "PUT" | "PATCH" | "DELETE" | "OPTIONS");
        Self::folded(if is_common { method } else { "OTHER" }, path, fold)
    }

    /// The route of a call that was made in gRPC. Its path names a service and a method.
    pub fn of_grpc(path: &str) -> Self {
        Self::folded("gRPC", path, |segment| {
            let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"._".contains(byte);
            if segment.iter().all(is_plain) { segment } else { ID }
        })
    }

    fn folded(method: &str, path: &str, fold: impl Fn(&[u8]) -> &[u8]) -> Self {
        let mut route = Self::default();
        route.push(method.as_bytes());
        route.push(b" ");

        for (depth, segment) in path.as_bytes().split(|byte| *byte == b'/').skip(1).enumerate() {
            let segment = fold(segment);
            let needed = usize::from(route.length) + 1 + segment.len() + REST.len();
            if depth == SEGMENTS_MAX || needed > BYTES_MAX {
                route.push(REST);
                break;
            }
            route.push(b"/");
            route.push(segment);
        }
        route
    }

    /// The route as it is shown.
    pub fn as_str(&self) -> &str {
        str::from_utf8(self.as_bytes()).unwrap_or_default()
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }

    /// Folds each segment that `is_id` selects. It receives the folded route before the segment,
    /// and the segment.
    pub(crate) fn fold_where(&self, mut is_id: impl FnMut(&Self, &[u8]) -> bool) -> Self {
        let mut parts = self.parts();
        let mut route = Self::default();
        route.push(parts.next().unwrap_or_default());

        for segment in parts {
            let is_name = segment.first().is_some_and(|first| !b":*".contains(first));
            let is_folded = is_name && is_id(&route, segment);
            route.push(b"/");
            route.push(if is_folded { ID } else { segment });
        }
        route
    }

    /// Whether several paths have this route.
    pub(crate) fn is_folded(&self) -> bool {
        self.as_str().contains([':', '*'])
    }

    /// Whether this is the route of scripts, style sheets, images or fonts.
    pub(crate) fn is_file(&self) -> bool {
        self.as_bytes().ends_with(FILE)
    }

    pub(crate) fn method(&self) -> &str {
        self.as_str().split(' ').next().unwrap_or_default()
    }

    /// The last segment that is not folded.
    pub(crate) fn last_name(&self) -> Option<&[u8]> {
        let is_name = |part: &&[u8]| part.first().is_some_and(|first| !b":*".contains(first));
        self.parts().skip(1).filter(is_name).last()
    }

    /// Everything before the last segment.
    pub(crate) fn parent(&self) -> &str {
        let text = self.as_str().trim_end_matches('/');
        text.rsplit_once('/').map_or(text, |(parent, _)| parent)
    }

    /// Whether applications keep many different routes directly below this path.
    pub(crate) fn is_namespace(&self) -> bool {
        let Some((_, last)) = self.as_str().rsplit_once('/') else { return true };
        matches!(last, "api" | "admin" | "rpc" | "trpc")
            || is_version(last.as_bytes())
            || self.as_bytes().starts_with(b"gRPC")
    }

    /// The method, and then the segments.
    fn parts(&self) -> impl Iterator<Item = &[u8]> {
        self.as_bytes().split(|byte| *byte == b'/')
    }

    /// Appends as much of `text` as fits.
    fn push(&mut self, text: &[u8]) {
        let start = usize::from(self.length);
        let end = (start + text.len()).min(BYTES_MAX);
        self.bytes[start..end].copy_from_slice(&text[..end - start]);
        self.length = end as u8;
    }
}

fn fold(segment: &[u8]) -> &[u8] {
    if is_static_file(segment) {
        FILE
    } else if is_name(segment) {
        segment
    } else {
        ID
    }
}

fn is_static_file(segment: &[u8]) -> bool {
    const EXTENSIONS: [&str; 17] = [
        "js", "mjs", "css", "map", "wasm", "png", "jpg", "jpeg", "gif", "svg", "webp", "avif",
        "ico", "woff", "woff2", "ttf", "pdf",
    ];
    let Some(dot) = segment.iter().rposition(|byte| *byte == b'.') else { return false };
    EXTENSIONS.iter().any(|extension| extension.as_bytes() == &segment[dot + 1..])
}

/// Whether a programmer may have written the segment.
fn is_name(segment: &[u8]) -> bool {
    let words = segment.split(|byte| matches!(byte, b'-' | b'_' | b'.'));
    segment.len() <= NAME_BYTES_MAX
        && words.enumerate().all(|(index, word)| index < WORDS_MAX && is_word(word))
}

/// Accepts `orders`, `getOrder` and `v2`, but few random strings.
fn is_word(word: &[u8]) -> bool {
    if is_version(word) || matches!(word, b"oauth2" | b"2fa") {
        return true;
    }

    let mut letters = 0;
    let mut consonants = 0;
    for byte in word {
        if byte.is_ascii_uppercase() {
            if (1..3).contains(&letters) {
                return false;
            }
            letters = 0;
            consonants = 0;
        }

        let is_vowel = matches!(byte.to_ascii_lowercase(), b'a' | b'e' | b'i' | b'o' | b'u' | b'y');
        letters += 1;
        consonants = if is_vowel { 0 } else { consonants + 1 };
        if !byte.is_ascii_alphabetic()
            || letters > WORD_BYTES_MAX
            || consonants > CONSONANTS_IN_ROW_MAX
        {
            return false;
        }
    }
    true
}

fn is_version(word: &[u8]) -> bool {
    matches!(word, [b'v', b'0'..=b'9'] | [b'v', b'0'..=b'9', b'0'..=b'9'])
}

impl Default for Route {
    fn default() -> Self {
        Self { length: 0, bytes: [0; BYTES_MAX] }
    }
}

impl Ord for Route {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_bytes().cmp(other.as_bytes())
    }
}

impl PartialOrd for Route {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl fmt::Debug for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

impl Serialize for Route {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// Drops the characters that folding never leaves, since routes reach terminals and chats.
impl<'de> Deserialize<'de> for Route {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut text = String::deserialize(deserializer)?;
        text.retain(|c| c.is_ascii_alphanumeric() || " /:*-_.".contains(c));
        let mut route = Self::default();
        route.push(text.as_bytes());
        Ok(route)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_kept() {
        for path in ["/", "/cart/", "/api/v2/add-to-cart", "/getOrderHistory", "/healthcheck.php"] {
            assert_eq!(Route::of("GET", path).as_str(), format!("GET {path}"));
        }
        assert_eq!(Route::of_grpc("/shop.v1.Cart/GetByID").as_str(), "gRPC /shop.v1.Cart/GetByID");
    }

    #[test]
    fn ids_slugs_and_tokens_are_folded() {
        let ids = [
            "7",
            "0b9f6a52-7c1e-4b2a-9f00-5d1c",
            "how-to-bake-bread",
            "ada@example.com",
            "caf%C3%A9",
            "xKqPzRtw",
            "aeiouaeiouaeioua",
            "pay;session=abc",
            "<b>",
            "é",
        ];
        for id in ids {
            let route = Route::of("POST", &format!("/orders/{id}/pay"));
            assert_eq!(route.as_str(), "POST /orders/:id/pay", "{id}");
        }
        assert_eq!(Route::of("SECRET", "/assets/app.js").as_str(), "OTHER /assets/:file");
    }

    #[test]
    fn long_or_hostile_route_is_cut() {
        assert_eq!(Route::of("GET", &"/a".repeat(999)).as_str(), "GET /a/a/a/a/a/a/a/a/*");
        assert!(Route::of("GET", &"/administration".repeat(7)).as_str().ends_with("ion/*"));

        let read: Route = serde_json::from_value("\u{1b}<é>a".repeat(999).into()).unwrap();
        assert_eq!(read.as_str(), "a".repeat(BYTES_MAX));
    }
}
