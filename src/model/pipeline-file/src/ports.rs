//! The key `ports` of a service.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::ids::PortName;

use crate::read::Value;

/// Maximum number of ports per service.
pub(super) const PORTS_MAX: usize = 32;

/// Begins the name of a port that only the image declares.
const EXPOSED_PREFIX: &str = "tcp-";

/// A port that a service listens on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "PortAsWritten", into = "PortAsWritten")]
pub enum Port {
    /// One of two ports that each target leases to the service, so that a new instance can start
    /// beside the old one.
    Auto,
    /// A fixed port number, from 1 to 65535.
    Fixed(u16),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum PortAsWritten {
    Number(u16),
    Word(String),
}

impl TryFrom<PortAsWritten> for Port {
    type Error = String;

    fn try_from(written: PortAsWritten) -> Result<Self, String> {
        match written {
            PortAsWritten::Number(number) if number > 0 => Ok(Self::Fixed(number)),
            PortAsWritten::Word(word) if word == "auto" => Ok(Self::Auto),
            _ => Err("a port is \"auto\" or a number from 1 to 65535".to_owned()),
        }
    }
}

impl From<Port> for PortAsWritten {
    fn from(port: Port) -> Self {
        match port {
            Port::Auto => Self::Word("auto".to_owned()),
            Port::Fixed(number) => Self::Number(number),
        }
    }
}

impl Port {
    fn read(value: &Value<'_>) -> Option<Self> {
        if value.is_text() {
            value.word(&[("auto", Self::Auto)])
        } else {
            value.integer(1, 65535).map(|number| Self::Fixed(number as u16))
        }
    }
}

pub(super) fn read_ports(value: Value<'_>) -> Option<BTreeMap<PortName, Port>> {
    let entries = value.entries::<PortName>(PORTS_MAX)?.into_iter();
    Some(entries.filter_map(|(name, value)| Some((name, Port::read(&value)?))).collect())
}

/// The name of the port `number` of an image, such as `tcp-5432`.
pub(super) fn exposed_name(number: u16) -> Option<PortName> {
    format!("{EXPOSED_PREFIX}{number}").parse().ok()
}

/// Whether [`exposed_name`] gives this name.
pub(super) fn is_exposed_name(name: &PortName) -> bool {
    name.as_str().strip_prefix(EXPOSED_PREFIX).is_some_and(|rest| rest.parse::<u16>().is_ok())
}
