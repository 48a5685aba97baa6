//! Identifies the sender of a request: a tester, or a user whose id stays the same from request to
//! request.

use std::net::IpAddr;

use hyper::{
    HeaderMap,
    header::{self, HeaderName, HeaderValue},
};
use swell_analysis::User;
use swell_pipeline_file::Sticky;
use swell_records::rollout::PREVIEW_HEADER;

use crate::instances::affinity::Affinity;

/// The cookie that identifies a user when the pipeline file names nothing else.
const USER_COOKIE: &str = "swell_user";

static PREVIEW: HeaderName = HeaderName::from_static(PREVIEW_HEADER);

/// Where a request carries its user's id.
#[derive(Debug)]
pub enum IdSource {
    OwnCookie,
    Cookie(String),
    Header(HeaderName),
    Address,
    Nowhere,
}

impl IdSource {
    /// The source that a split's `sticky` names.
    pub fn of(sticky: Option<&Sticky>) -> Self {
        match sticky {
            None => Self::OwnCookie,
            Some(Sticky::Cookie(name)) => Self::Cookie(name.clone()),
            Some(Sticky::Header(name)) => name.parse().map_or(Self::Nowhere, Self::Header),
            Some(Sticky::Address) => Self::Address,
            Some(Sticky::None) => Self::Nowhere,
        }
    }
}

/// The sender of one request. It stays the same user through all attempts.
#[derive(Debug, Clone, Default)]
pub struct Visitor {
    /// The user's address, behind any trusted proxies.
    pub address: Option<IpAddr>,
    preview: Option<HeaderValue>,
    /// The value of the cookie that the answer will set.
    new_cookie: Option<String>,
    /// A substitute for the id, if the request has none.
    anonymous: Option<u64>,
}

impl Visitor {
    /// Removes the testers' header from `headers`, so that no instance learns the token.
    pub fn take_from(headers: &mut HeaderMap) -> Self {
        Self { preview: headers.remove(&PREVIEW), ..Self::default() }
    }

    /// Whether the request carried `token`. The comparison takes constant time, so it does not
    /// reveal how much of the token was right.
    pub fn is_tester(&self, token: &str) -> bool {
        let Some(given) = self.preview.as_ref().filter(|given| given.len() == token.len()) else {
            return false;
        };
        let pairs = given.as_bytes().iter().zip(token.as_bytes());
        pairs.fold(0, |difference, (one, other)| std::hint::black_box(difference | (one ^ other)))
            == 0
    }

    /// Gives the user an id that stays the same even if the client keeps no cookies. Call this
    /// before [`Visitor::user`], so that the user also stays on one release.
    ///
    /// A new id follows from the address, so parallel first requests agree on it. A browser keeps
    /// the id in the cookie when its address changes.
    pub fn pin(&mut self, headers: &HeaderMap) -> Affinity {
        let id = match cookie(headers, USER_COOKIE) {
            Some(id) => id,
            None => self.new_cookie.insert(id_from_address(self.address)).as_bytes(),
        };
        let affinity = Affinity::of(id);
        self.anonymous = Some(affinity.0);
        affinity
    }

    /// The user behind the request. `headers` are those that the instance gets.
    pub fn user(&mut self, source: &IdSource, salt: &[u8; 16], headers: &HeaderMap) -> User {
        let hash = |id: &[u8]| User::of(salt, id);
        let known = match source {
            IdSource::OwnCookie => {
                let id = cookie(headers, USER_COOKIE);
                Some(hash(
                    id.unwrap_or_else(|| self.new_cookie.get_or_insert_with(new_id).as_bytes()),
                ))
            }
            IdSource::Cookie(name) => cookie(headers, name).map(hash),
            IdSource::Header(name) => {
                headers.get(name).map(HeaderValue::as_bytes).filter(|id| !id.is_empty()).map(hash)
            }
            IdSource::Address => self.address.map(|address| match address {
                IpAddr::V4(address) => hash(&address.octets()),
                IpAddr::V6(address) => hash(&address.octets()),
            }),
            IdSource::Nowhere => None,
        };

        // The generator is predictable, but the salted hash of its numbers is not.
        known.unwrap_or_else(|| {
            hash(&self.anonymous.get_or_insert_with(|| fastrand::u64(..)).to_le_bytes())
        })
    }

    /// Whether the request carried the testers' header, with any value.
    pub fn asks_for_preview(&self) -> bool {
        self.preview.is_some()
    }

    /// The value for `Set-Cookie`, if a new id was generated to route the request.
    pub fn cookie_to_set(&self) -> Option<HeaderValue> {
        let id = self.new_cookie.as_ref()?;
        format!("{USER_COOKIE}={id}; Path=/; HttpOnly; SameSite=Lax").try_into().ok()
    }
}

fn id_from_address(address: Option<IpAddr>) -> String {
    let text = address.map(|address| address.to_string()).unwrap_or_default();
    format!("{:016x}", Affinity::of(text.as_bytes()).0)
}

fn new_id() -> String {
    let mut bytes = [0; 16];
    // The id grants no access, so falling back to weaker randomness is better than failing the
    // request.
    let id = getrandom::fill(&mut bytes)
        .map_or_else(|_| fastrand::u128(..), |()| u128::from_le_bytes(bytes));
    format!("{id:032x}")
}

/// The first value of the cookie `name` that is not empty.
fn cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h [u8]> {
    let pairs = headers
        .get_all(header::COOKIE)
        .into_iter()
        .flat_map(|field| field.as_bytes().split(|byte| *byte == b';'));
    pairs
        .filter_map(|pair| pair.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="))
        .find(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookie_is_found_by_its_whole_name_in_any_field() {
        let fields = ["xid=1; id2=2; id=", "a=id=3;id=4=; id=5"];
        let headers: HeaderMap = fields
            .into_iter()
            .map(|field| (header::COOKIE, HeaderValue::from_static(field)))
            .collect();
        assert_eq!(cookie(&headers, "id"), Some(&b"4="[..]));
        assert_eq!(cookie(&headers, "i"), None);
    }
}
