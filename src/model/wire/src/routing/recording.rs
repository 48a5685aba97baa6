//! The limits on recorded requests, and the choice among more of them than fit. Gateways and
//! servers choose alike. This module does not know where the requests are kept.

use std::{borrow::Borrow, collections::BTreeMap};

use crate::clone::{REQUESTS_MAX, RecordedRequest};

/// The largest request that is recorded, as [`bytes_of`] counts.
pub const REQUEST_BYTES_MAX: usize = 12 << 10;

/// The most that one deployment's requests take: in a gateway, in a message, or in a rehearsal.
pub const DEPLOYMENT_BYTES_MAX: usize = 1 << 20;

/// The most requests of one route.
pub const PER_ROUTE_MAX: usize = 4;

const ROUTE_BYTES_MAX: usize = 128;

/// The memory that a request takes with its route, and that each field takes beside its text.
const REQUEST_OVERHEAD: usize = 256 + ROUTE_BYTES_MAX;
const FIELD_OVERHEAD: usize = 80;

/// About the memory that a request takes, given the length of its target and of each header field.
pub fn bytes_of(target: usize, fields: impl Iterator<Item = usize>) -> usize {
    REQUEST_OVERHEAD + target + fields.map(|field| FIELD_OVERHEAD + field).sum::<usize>()
}

/// Whether `route` is that of scripts, style sheets, images or fonts.
pub fn is_for_files(route: &str) -> bool {
    route.ends_with(":file")
}

impl RecordedRequest {
    /// See [`bytes_of`].
    pub fn bytes(&self) -> usize {
        let fields = self.headers.iter().map(|(name, value)| name.len() + value.len());
        bytes_of(self.target.len(), fields)
    }

    /// Whether it has a cookie or a token.
    pub fn is_identified(&self) -> bool {
        self.headers.iter().any(|(name, _)| name == "cookie" || name == "authorization")
    }

    /// Whether a gateway can have recorded it. Its route will reach terminals and chats.
    pub fn is_well_formed(&self) -> bool {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || " /:*-_.".contains(c);
        self.bytes() <= REQUEST_BYTES_MAX
            && self.target.starts_with('/')
            && self.route.len() <= ROUTE_BYTES_MAX
            && self.route.chars().all(is_plain)
    }
}

/// Keeps at most [`REQUESTS_MAX`] of one deployment's requests, within `bytes_max`.
///
/// Services take turns, and so do the routes of a service, and a route's requests with and without
/// cookies. Files come after all pages. Among equals, the earlier request stays.
pub fn choose<T: Borrow<RecordedRequest>>(mut all: Vec<T>, bytes_max: usize) -> Vec<T> {
    let route = |it: &RecordedRequest| (it.service.clone(), it.route.clone());
    all = take_turns(all, PER_ROUTE_MAX, |it| (route(it), it.is_identified()));
    all = take_turns(all, PER_ROUTE_MAX, route);
    all = take_turns(all, REQUESTS_MAX, |it| (it.service.clone(), is_for_files(&it.route)));
    all.sort_by_key(|item| is_for_files(&request_of(item).route));

    let mut bytes_left = bytes_max;
    all.retain(|item| {
        let left = bytes_left.checked_sub(request_of(item).bytes());
        bytes_left = left.unwrap_or(bytes_left);
        left.is_some()
    });
    all.truncate(REQUESTS_MAX);
    all
}

/// Puts the first item of each group first, then the second ones, and so on for `turns` turns.
fn take_turns<T: Borrow<RecordedRequest>, Group: Ord>(
    items: Vec<T>,
    turns: usize,
    group_of: impl Fn(&RecordedRequest) -> Group,
) -> Vec<T> {
    let mut counts = BTreeMap::<Group, usize>::new();
    let mut numbered = Vec::new();
    for item in items {
        let turn = counts.entry(group_of(request_of(&item))).or_default();
        *turn += 1;
        if *turn <= turns {
            numbered.push((*turn, item));
        }
    }
    numbered.sort_by_key(|(turn, _)| *turn);
    numbered.into_iter().map(|(_, item)| item).collect()
}

fn request_of<T: Borrow<RecordedRequest>>(item: &T) -> &RecordedRequest {
    item.borrow()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn request(service: &str, path: &str) -> RecordedRequest {
        RecordedRequest {
            service: service.parse().unwrap(),
            route: format!("GET {path}"),
            is_head: false,
            target: path.to_owned(),
            headers: Vec::new(),
        }
    }

    #[test]
    fn small_service_is_not_crowded_out_by_a_large_one_nor_pages_by_files() {
        let files = (0..300).map(|number| request("web", &format!("/{number}/:file")));
        let pages = (0..300).map(|number| request("web", &format!("/{number}")));
        let all = files.chain(pages).chain([request("api", "/orders")]).collect();

        let chosen: Vec<RecordedRequest> = choose(all, DEPLOYMENT_BYTES_MAX);
        assert_eq!(chosen.len(), REQUESTS_MAX);
        assert!(chosen.contains(&request("api", "/orders")));
        assert!(!chosen.iter().any(|it| is_for_files(&it.route)));
    }

    #[test]
    fn busy_route_keeps_a_few_requests_with_and_without_cookies() {
        let mut all = vec![request("web", "/"); 50];
        all[49].headers.push(("cookie".into(), "a=b".into()));

        let chosen = choose(all, DEPLOYMENT_BYTES_MAX);
        assert_eq!(chosen.len(), PER_ROUTE_MAX);
        assert!(chosen.iter().any(RecordedRequest::is_identified));
    }

    #[test]
    fn each_route_gets_one_request_before_any_gets_two_and_bytes_are_bounded() {
        let all = ["/a", "/a", "/b", "/b"].map(|path| request("web", path));
        let chosen = choose(all.to_vec(), 2 * all[0].bytes());
        assert_eq!(chosen, all[1..3]);
    }
}
