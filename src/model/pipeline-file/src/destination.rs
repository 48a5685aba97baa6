//! One entry of a build's network allow list. The runner's own settings decide whether the entry is
//! permitted.

use std::{fmt, net::Ipv4Addr, str::FromStr};

use serde::{Deserialize, Serialize};

/// Maximum number of entries in a network allow list.
pub const DESTINATIONS_MAX: usize = 64;

/// The longest host name that DNS allows.
pub const HOST_BYTES_MAX: usize = 253;

/// A host and a TCP port, written as `host:port`, or as `host` for port 443. Wildcards are not
/// supported, because a build that could invent host names could leak data through DNS lookups.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Destination {
    /// A name in lower case, or an IPv4 address.
    pub host: String,
    pub port: u16,
}

impl Destination {
    /// The host, if it is written as an address.
    pub fn address(&self) -> Option<Ipv4Addr> {
        self.host.parse().ok()
    }
}

/// Whether `text` is a host name. Text that a resolver would read as an IP address, such as
/// `0x7f.1`, is not.
pub fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    let ends_in_word = text
        .rsplit('.')
        .next()
        .is_some_and(|last| last.starts_with(|c: char| c.is_ascii_alphabetic()));
    text.len() <= HOST_BYTES_MAX && ends_in_word && text.split('.').all(is_label)
}

impl FromStr for Destination {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (host, port) = text.split_once(':').unwrap_or((text, "443"));
        let host = host.to_ascii_lowercase();
        if host.rsplit('.').next() == Some("localhost") {
            return Err(format!(
                "`{text}` is the build's own address, which is always reachable; remove it"
            ));
        }
        let is_unicast = |address: Ipv4Addr| (1..224).contains(&address.octets()[0]);
        match port.parse::<u16>() {
            Ok(port @ 1..) if is_host_name(&host) || host.parse().is_ok_and(is_unicast) => {
                Ok(Self { host, port })
            }
            _ => Err(format!("`{text}` is not host:port")),
        }
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl TryFrom<String> for Destination {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Destination> for String {
    fn from(destination: Destination) -> Self {
        destination.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destination_is_one_host_in_one_spelling() {
        for (text, read) in [
            ("Index.Example", "index.example:443"),
            ("10.0.0.1:80", "10.0.0.1:80"),
            ("nexus:81", "nexus:81"),
        ] {
            assert_eq!(text.parse::<Destination>().map(String::from), Ok(read.to_owned()));
        }

        let names = [
            "",
            "*.a.test",
            "a.test.",
            "a.test:0",
            "https://a.test",
            "u@a.test",
            "a\r\nb",
            "localhost:80",
        ];

        for text in names.into_iter().chain([
            "2130706433",
            "0x7f.1",
            "0177.0.0.1",
            "0.0.0.0",
            "224.0.0.1",
            "[::1]:80",
        ]) {
            assert!(text.parse::<Destination>().is_err(), "{text}");
        }
    }

    #[test]
    fn destination_has_an_address_only_if_it_is_written_as_one() {
        let address =
            |text: &str| text.parse::<Destination>().map(|destination| destination.address());
        assert_eq!(
            [address("10.0.0.1:80"), address("a.test:80")],
            [Ok(Some(Ipv4Addr::new(10, 0, 0, 1))), Ok(None)]
        );
    }
}
