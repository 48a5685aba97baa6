//! The addresses in an agent's policy: the range of its private networks, and the destinations that
//! it grants. Pure.

use std::{net::Ipv4Addr, ops::Range};

use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

/// The 4,096 addresses of a target's private networks. They never appear outside the target. The
/// lower half is for links, and the upper half is virtual: rules translate it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct AddressRange(Ipv4Addr);

impl AddressRange {
    /// The offset of the target's end of every link.
    pub const HOST: u32 = 1;
    pub const INSTANCES: Range<u32> = 2..2048;
    pub const VIRTUAL: Range<u32> = 2048..4096;
    /// The C library uses at most three resolvers.
    pub const RESOLVERS: Range<u32> = 2049..2052;
    pub const FLAGS: u32 = 2052;
    /// Leads a rollout's task to the instance that it checks.
    pub const CHECKED: u32 = 2053;
    pub const NAMES: Range<u32> = 2056..4096;

    /// The address at `offset` from the beginning.
    pub fn at(self, offset: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.0.to_bits() + offset)
    }

    /// All addresses of `part`, beginning at a place that depends only on `seed`.
    pub fn candidates(self, part: Range<u32>, seed: u32) -> impl Iterator<Item = Ipv4Addr> {
        let first = part.start + seed % (part.end - part.start);
        (first..part.end).chain(part.start..first).map(move |offset| self.at(offset))
    }
}

impl Default for AddressRange {
    fn default() -> Self {
        Self(Ipv4Addr::new(10, 213, 0, 0))
    }
}

impl TryFrom<String> for AddressRange {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        match text.parse::<Ipv4Net>() {
            Ok(net) if net.prefix_len() == 20 && net.network().is_private() => {
                Ok(Self(net.network()))
            }
            _ => Err("write a private IPv4 range that ends in /20, such as \"172.29.16.0/20\""),
        }
    }
}

impl From<AddressRange> for String {
    fn from(range: AddressRange) -> Self {
        format!("{}/20", range.0)
    }
}

/// Addresses that a pipeline's private instances may connect to despite the filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct GrantedAddress {
    pub net: Ipv4Net,
    /// `None` grants every port.
    pub port: Option<u16>,
}

impl GrantedAddress {
    fn parse(text: &str) -> Option<Self> {
        let (net, port) = match text.split_once(':') {
            Some((net, port)) => (net, Some(port.parse().ok()?)),
            None => (text, None),
        };
        let net: Ipv4Net = match net.parse::<Ipv4Addr>() {
            Ok(address) => address.into(),
            Err(_) => net.parse().ok()?,
        };
        let lacks_port = net.addr().is_loopback() && port.is_none();
        if lacks_port { None } else { Some(Self { net: net.trunc(), port }) }
    }
}

impl TryFrom<String> for GrantedAddress {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or(
            "write an IPv4 address or range with a port, such as \"10.0.0.0/24:5432\"; \
             the port is optional, except for loopback",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_is_an_address_or_a_range_with_an_optional_port() {
        for text in ["169.254.169.254", "10.0.0.0/8:5432", "127.0.0.1:8125"] {
            assert!(GrantedAddress::parse(text).is_some(), "{text}");
        }
        for text in ["db:5432", "127.0.0.1", "[::1]:80", "10.0.0.1:80 accept"] {
            assert_eq!(GrantedAddress::parse(text), None, "{text}");
        }
    }
}
