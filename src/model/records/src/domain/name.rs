//! The name of a domain. A name has one spelling, so that equal names are equal texts.

use std::{fmt, net::Ipv4Addr, str::FromStr};

use serde::{Deserialize, Serialize};
use swell_values::ids::IdError;

use crate::certificate::HostName;

/// The longest name with its path. It keeps all domains of a gateway within one frame.
const BYTES_MAX: usize = 253;

/// Hosts with an optional path: `shop.example.com/api`, `*.example.com`, or the base domain
/// `*.*.example.com`. Hosts are in lower case and in ASCII, and nothing ends with `.` or `/`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct DomainName(String);

/// The hosts that a name covers. Each variant has the part without `*`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostPattern<'n> {
    Exact(&'n str),
    /// The hosts with exactly one more label, as in a certificate.
    Wildcard(&'n str),
    /// The hosts with two or more further labels, which are read as `SERVICE.PIPELINE`.
    Base(&'n str),
}

impl<'n> HostPattern<'n> {
    fn of(host: &'n str) -> Self {
        if let Some(base) = host.strip_prefix("*.*.") {
            return Self::Base(base);
        }
        host.strip_prefix("*.").map_or(Self::Exact(host), Self::Wildcard)
    }

    /// The part without `*`.
    pub fn fixed(self) -> &'n str {
        let (Self::Exact(fixed) | Self::Wildcard(fixed) | Self::Base(fixed)) = self;
        fixed
    }

    /// Whether `host` is one of the hosts. A `*` in `host` counts as a label.
    pub fn covers(self, host: &str) -> bool {
        match self {
            Self::Exact(own) => own == host,
            Self::Wildcard(parent) => {
                labels_before(host, parent).is_some_and(|labels| !labels.contains('.'))
            }
            Self::Base(base) => {
                labels_before(host, base).is_some_and(|labels| labels.contains('.'))
            }
        }
    }
}

fn labels_before<'h>(host: &'h str, parent: &str) -> Option<&'h str> {
    host.strip_suffix(parent)?.strip_suffix('.')
}

impl DomainName {
    /// The name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name without its path.
    pub fn host(&self) -> &str {
        self.0.split_once('/').map_or(&self.0, |(host, _)| host)
    }

    /// The path, which is empty for a whole host.
    pub fn path(&self) -> &str {
        &self.0[self.host().len()..]
    }

    /// The hosts that the name covers.
    pub fn pattern(&self) -> HostPattern<'_> {
        HostPattern::of(self.host())
    }

    /// Whether some host is covered by both names, whatever their paths.
    pub fn shares_hosts_with(&self, other: &Self) -> bool {
        self.pattern().covers(other.host()) || other.pattern().covers(self.host())
    }

    /// Whether every host of the name is `domain` or ends with it.
    pub fn is_within(&self, domain: &str) -> bool {
        self.host() == domain || labels_before(self.host(), domain).is_some()
    }

    /// The host, if an authority can validate it over HTTP.
    pub fn certifiable_host(&self) -> Option<HostName> {
        if self.is_within("localhost") || self.host().parse::<Ipv4Addr>().is_ok() {
            return None;
        }
        self.host().parse().ok()
    }
}

impl FromStr for DomainName {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let invalid = || IdError {
            text: text.to_owned(),
            expected: "a domain such as `shop.example.com`, `shop.example.com/api` or \
                       `*.example.com`, without scheme, port or `%`",
        };
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        let path = path.trim_end_matches('/');
        let pattern = HostPattern::of(host);
        let fixed: HostName = pattern.fixed().parse().map_err(|_| invalid())?;

        let name = match pattern {
            HostPattern::Exact(_) => format!("{fixed}{path}"),
            HostPattern::Wildcard(_) => format!("*.{fixed}{path}"),
            HostPattern::Base(_) if path.is_empty() => format!("*.*.{fixed}"),
            HostPattern::Base(_) => return Err(invalid()),
        };
        if name.len() > BYTES_MAX || !path.split('/').skip(1).all(is_plain_segment) {
            return Err(invalid());
        }
        Ok(Self(name))
    }
}

/// Whether browsers send `segment` as it is, and servers read it in one way only.
fn is_plain_segment(segment: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~!$&'()+,=:@".contains(c);
    !matches!(segment, "" | "." | "..") && segment.chars().all(is_plain)
}

impl TryFrom<String> for DomainName {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl fmt::Display for DomainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn name(text: &str) -> DomainName {
        text.parse().unwrap()
    }

    #[test]
    fn other_spellings_are_the_same_name_or_are_refused() {
        assert_eq!(name("Shop.Example./api/"), name("shop.example/api"));
        assert_eq!(name("*.Example../"), name("*.example"));

        let hosts = ["", "*", "*.", "a.*", "*a.b", "*.*.*.a", "a:443", "http://a", "a..b", "ü.a"];
        let paths = ["a//b", "a/./b", "a/b/..", "a/%62", "a/b;c", "a/b?", "a/b\\c", "*.*.a/b"];
        for bad in hosts.into_iter().chain(paths) {
            assert!(bad.parse::<DomainName>().is_err(), "{bad}");
        }
    }

    #[test]
    fn names_share_hosts_if_one_request_could_match_both() {
        for (one, other, is_shared) in [
            ("a.x/one", "a.x/two", true),
            ("*.x", "a.x", true),
            ("*.x", "*.x/api", true),
            ("*.x", "x", false),
            ("*.x", "ax", false),
            ("*.x", "a.b.x", false),
            ("*.*.x", "*.x", false),
            ("*.*.x", "*.shop.x", true),
            ("*.*.x", "a.b.c.x", true),
            ("*.*.x", "*.*.staging.x", true),
        ] {
            assert_eq!(name(one).shares_hosts_with(&name(other)), is_shared, "{one} {other}");
            assert_eq!(name(other).shares_hosts_with(&name(one)), is_shared, "{other} {one}");
        }
    }
}
