//! The outline of one answer: the names of its cookies and of its JSON keys, without any value.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use siphasher::sip::SipHasher13;

/// The most cookies of an answer, and the most places in its JSON.
const COOKIES_MAX: usize = 32;
const PLACES_MAX: usize = 192;

/// The deepest nesting of objects and arrays that is followed.
const DEPTH_MAX: usize = 6;

/// The longest name of one cookie or key, and the longest path of keys.
const WORD_BYTES_MAX: usize = 40;
const PATH_BYTES_MAX: usize = 120;

/// A name with more digits is an id, a date or a token.
const DIGITS_MAX: usize = 3;

/// A part of an answer that clients may depend on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Name {
    /// A cookie that the answer sets.
    Cookie(#[serde(deserialize_with = "printable")] String),
    /// A JSON key with the keys above it, such as `items[].price`.
    Key(#[serde(deserialize_with = "printable")] String),
}

/// Drops what an outline never holds, since names reach terminals and chats.
fn printable<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    let is_plain = |c: &char| c.is_ascii_alphanumeric() || "_-.$@[]".contains(*c);
    Ok(text.chars().filter(is_plain).take(PATH_BYTES_MAX).collect())
}

impl Name {
    pub(crate) fn digest(&self) -> u64 {
        match self {
            Self::Cookie(name) => !digest_of(name),
            Self::Key(path) => digest_of(path),
        }
    }

    /// Whether this is a key somewhere inside the value of `outer`.
    pub(crate) fn is_inside(&self, outer: &Self) -> bool {
        let Self::Key(path) = self else { return false };
        let Self::Key(outer) = outer else { return false };
        places_above(path).any(|place| place == outer)
    }
}

/// Such as ``cookie `session` `` or ``JSON key `items[].price` ``.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cookie(name) => write!(f, "cookie `{name}`"),
            Self::Key(path) => write!(f, "JSON key `{path}`"),
        }
    }
}

fn digest_of(text: &str) -> u64 {
    SipHasher13::new().hash(text.as_bytes())
}

/// The places that contain `path`, the nearest first. The last is the whole body, whose path is
/// empty.
fn places_above(path: &str) -> impl Iterator<Item = &str> {
    path.rmatch_indices(['.', '[']).map(|(at, _)| &path[..at]).chain([""])
}

/// Whether a programmer may have written `word`. An e-mail address, an id or a date is data.
fn is_identifier(word: &str) -> bool {
    let letters = word.strip_prefix(['@', '$']).unwrap_or(word);
    (1..=WORD_BYTES_MAX).contains(&letters.len())
        && !letters.starts_with(|first: char| first.is_ascii_digit())
        && letters.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte))
        && letters.bytes().filter(u8::is_ascii_digit).count() <= DIGITS_MAX
}

/// How much is known about the inside of a place in a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Inside {
    /// The place holds a null or an empty array, or it was not read to its end.
    Unknown,
    /// A whole value was read there, so a key that it did not have is missing.
    Known,
}

/// The names in one answer. Its size is bounded.
#[derive(Debug, Clone, Default)]
pub struct Outline {
    cookies: Vec<String>,
    /// By path. An array's elements share one place, whose path ends in `[]`.
    places: BTreeMap<String, Inside>,
}

impl Outline {
    /// Notes a cookie that the answer sets.
    pub fn add_cookie(&mut self, name: &str) {
        if is_identifier(name) && self.cookies.len() < COOKIES_MAX {
            self.cookies.push(name.to_owned());
        }
    }

    /// Notes that the body is not JSON, and therefore lacks every key.
    pub fn add_other_body(&mut self) {
        self.places.insert(String::new(), Inside::Known);
    }

    /// Notes the keys of a JSON body, which may be cut off or malformed.
    pub fn add_json<'de>(&mut self, json: impl Deserializer<'de>) {
        // An error leaves the places that were open at that point unknown.
        Place { outline: self, path: &mut String::new(), depth: 0 }.deserialize(json).ok();
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = Name> {
        let keys = self.places.keys().filter(|path| !path.is_empty() && !path.ends_with(']'));
        self.cookies.iter().cloned().map(Name::Cookie).chain(keys.cloned().map(Name::Key))
    }

    pub(crate) fn digests(&self) -> Digests {
        let cookies = self.cookies.iter().map(|name| (!digest_of(name), Inside::Known));
        let places = self.places.iter().map(|(path, inside)| (digest_of(path), *inside));
        let mut digests = Vec::from_iter(cookies.chain(places));
        digests.sort_unstable_by_key(|(digest, _)| *digest);
        Digests(digests)
    }
}

/// An outline with hashes in place of its names, which may be somebody's data.
#[derive(Debug, Clone)]
pub(crate) struct Digests(Vec<(u64, Inside)>);

impl Digests {
    pub(crate) fn contains(&self, digest: u64) -> bool {
        self.inside(digest).is_some()
    }

    /// Whether the answer certainly did not have `name`.
    pub(crate) fn lacks(&self, name: &Name) -> bool {
        if self.contains(name.digest()) {
            return false;
        }
        let Name::Key(path) = name else { return true };
        places_above(path).find_map(|place| self.inside(digest_of(place))) == Some(Inside::Known)
    }

    fn inside(&self, digest: u64) -> Option<Inside> {
        let at = self.0.binary_search_by_key(&digest, |(digest, _)| *digest).ok()?;
        Some(self.0[at].1)
    }
}

/// Reads the value at `path` into an outline.
struct Place<'a> {
    outline: &'a mut Outline,
    path: &'a mut String,
    depth: usize,
}

impl Place<'_> {
    /// Calls `read` with the place that `step` leads to from here.
    fn below<T>(&mut self, step: [&str; 2], read: impl FnOnce(Place<'_>) -> T) -> T {
        let length = self.path.len();
        self.path.extend(step);
        let result = read(Place { outline: self.outline, path: self.path, depth: self.depth + 1 });
        self.path.truncate(length);
        result
    }
}

impl<'de> DeserializeSeed<'de> for Place<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        let Place { outline, path, depth } = self;
        if !outline.places.contains_key(path.as_str()) {
            if outline.places.len() >= PLACES_MAX {
                return Err(D::Error::custom("too many keys"));
            }
            outline.places.insert(path.clone(), Inside::Unknown);
        }

        // The longest step adds a dot, a sigil and a word.
        if depth == DEPTH_MAX || path.len() + 2 + WORD_BYTES_MAX > PATH_BYTES_MAX {
            return IgnoredAny::deserialize(json).map(drop);
        }
        if json.deserialize_any(Place { outline, path, depth })? == Inside::Known
            && let Some(inside) = outline.places.get_mut(path.as_str())
        {
            *inside = Inside::Known;
        }
        Ok(())
    }
}

impl<'de> Visitor<'de> for Place<'_> {
    type Value = Inside;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Inside, A::Error> {
        let dot = if self.path.is_empty() { "" } else { "." };
        while let Some(key) = map.next_key::<String>()? {
            if is_identifier(&key) {
                self.below([dot, &key], |place| map.next_value_seed(place))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(Inside::Known)
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut array: A) -> Result<Inside, A::Error> {
        let mut inside = Inside::Unknown;
        while self.below(["[", "]"], |place| array.next_element_seed(place))?.is_some() {
            inside = Inside::Known;
        }
        Ok(inside)
    }

    fn visit_unit<E>(self) -> Result<Inside, E> {
        Ok(Inside::Unknown)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Inside, E> {
        Ok(Inside::Known)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Inside, E> {
        Ok(Inside::Known)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Inside, E> {
        Ok(Inside::Known)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Inside, E> {
        Ok(Inside::Known)
    }

    fn visit_str<E>(self, _: &str) -> Result<Inside, E> {
        Ok(Inside::Known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outline(json: &str) -> Outline {
        let mut outline = Outline::default();
        outline.add_json(&mut serde_json::Deserializer::from_str(json));
        outline
    }

    fn key(path: &str) -> Name {
        Name::Key(path.to_owned())
    }

    #[test]
    fn keys_are_kept_without_values_and_without_keys_that_look_like_data() {
        let json = r#"{"items": [{"id": 1}, {"name": "Ada"}], "7": 1, "ada@example.com": {"a": 1},
            "2027-01-04": 1, "tok_9f3a77c1": 1, "\u001b[31m": 1, "@id": null}"#;
        let names = Vec::from_iter(outline(json).names());
        assert_eq!(names, ["@id", "items", "items[].id", "items[].name"].map(key));
    }

    #[test]
    fn key_is_lacking_only_where_its_place_was_read_whole() {
        let lacks = |json: &str| outline(json).digests().lacks(&key("items[].price"));
        let lacking = [
            r#"{"items": [{"id": 1}]}"#,
            r#"{"items": [{"id": 1}, {"id"#,
            r#"{"items": {"results": []}}"#,
            "{}",
            "[1]",
        ];
        let unknown_or_present = [
            r#"{"items": [{"id": 1}, {"price": null}]}"#,
            r#"{"items": []}"#,
            r#"{"items": null}"#,
            r#"{"items": [null]}"#,
            r#"{"items": [{"id": 1, "#,
            r#"{"other": 1, "#,
            "",
        ];
        for json in lacking {
            assert!(lacks(json), "{json}");
        }
        for json in unknown_or_present {
            assert!(!lacks(json), "{json}");
        }
    }

    #[test]
    fn hostile_body_is_bounded_and_what_was_not_read_is_not_lacking() {
        let deep = outline(&(r#"{"a":"#.repeat(5000) + "1" + &"}".repeat(5000)));
        assert_eq!(deep.names().count(), DEPTH_MAX);

        let keys = String::from_iter((0..999).map(|number| format!(r#""key{number}": 1, "#)));
        let wide = outline(&format!(r#"{{{keys} "last": 1}}"#));
        assert_eq!(wide.places.len(), PLACES_MAX);
        assert!(!wide.digests().lacks(&key("last")));

        let read: Name = serde_json::from_str(r#"{"Key": "\u001b<a>`"}"#).unwrap();
        assert_eq!(read, key("a"));
    }
}
