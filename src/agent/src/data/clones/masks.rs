//! Keeps the values of recorded requests out of the texts that a rehearsal reports. Pure.

use std::{cmp::Reverse, collections::BTreeSet};

use swell_wire::clone::RecordedRequest;

/// Shorter values are page numbers and flags, and masking them would spoil every text.
const VALUE_BYTES_MIN: usize = 4;
/// The headers that say nothing about a user.
const PLAIN_HEADERS: [&str; 6] =
    ["accept", "accept-encoding", "accept-language", "host", "user-agent", "x-forwarded-proto"];

/// The values in some requests, the longest first.
#[derive(Default)]
pub(super) struct Masks(Vec<String>);

impl Masks {
    pub fn of(requests: &[RecordedRequest]) -> Self {
        let mut values = BTreeSet::new();
        for RecordedRequest { route, target, headers, .. } in requests {
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let segments = path.split('/').filter(|it| !route.split('/').any(|part| part == *it));
            let headers =
                headers.iter().filter(|(name, _)| !PLAIN_HEADERS.contains(&name.as_str()));
            for text in segments.chain([query]).chain(headers.map(|(_, value)| value.as_str())) {
                // A program prints a value whole, decoded, or in the parts between its escapes.
                values.extend(text.split([';', '&', ' ', '=', '?']));
                values.extend(text.split(|it: char| !it.is_ascii_alphanumeric()));
                values.extend(text.split('%').skip(1).filter_map(|part| part.get(2..)));
            }
        }
        values.retain(|value| value.len() >= VALUE_BYTES_MIN);
        let mut values = Vec::from_iter(values.into_iter().map(str::to_owned));
        values.sort_by_key(|value| Reverse(value.len()));
        Self(values)
    }

    /// `text` without any of the values.
    pub fn apply(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, value| text.replace(value, "***"))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn cookies_queries_and_ids_are_masked_and_the_route_is_not() {
        let masks = Masks::of(&[RecordedRequest {
            service: "web".parse().unwrap(),
            route: "/orders/{id}".to_owned(),
            is_head: false,
            target: "/orders/81724?mail=anna%40example.org".to_owned(),
            headers: vec![("cookie".to_owned(), "a=1; session=x-9f-k2".to_owned())],
        }]);
        let text = masks.apply("no orders for anna@example.org in 81724 with x-9f-k2, line 1");
        assert_eq!(text, "no orders for ***@*** in *** with ***, line 1");
    }
}
