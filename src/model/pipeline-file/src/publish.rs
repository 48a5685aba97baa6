//! The key `publish`: ports of the target that lead to an instance, without a gateway.

use std::{collections::BTreeSet, fmt, num::NonZeroU16, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::read::Value;

/// Maximum number of published ports of a service.
const PUBLISHED_MAX: usize = 32;

/// A port of the target that leads to a port of the instance. It is written as in Compose:
/// `OUTER:INNER`, or one number for both, and then `/udp` unless it is TCP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Published {
    /// The target's port.
    pub outer: u16,
    /// The port on which the program listens.
    pub inner: u16,
    pub is_udp: bool,
}

impl Published {
    /// `tcp` or `udp`.
    pub fn protocol(self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }
}

impl FromStr for Published {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (numbers, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let (outer, inner) = numbers.split_once(':').unwrap_or((numbers, numbers));
        match (outer.parse::<NonZeroU16>(), inner.parse::<NonZeroU16>(), protocol) {
            (Ok(outer), Ok(inner), "tcp" | "udp") => {
                Ok(Self { outer: outer.get(), inner: inner.get(), is_udp: protocol == "udp" })
            }
            _ => Err(format!("`{text}` is not a port such as \"2222:22\" or \"5514/udp\"")),
        }
    }
}

impl fmt::Display for Published {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.outer)?;
        if self.inner != self.outer {
            write!(f, ":{}", self.inner)?;
        }
        f.write_str(if self.is_udp { "/udp" } else { "" })
    }
}

impl TryFrom<String> for Published {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Published> for String {
    fn from(port: Published) -> Self {
        port.to_string()
    }
}

pub(super) fn read(value: Value<'_>) -> Option<BTreeSet<Published>> {
    let items = value.items(r#"a list of ports such as ["2222:22"]"#, PUBLISHED_MAX)?;
    items.iter().map(|item| item.parsed(r#""2222:22""#)).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::{PipelineFile, Start};

    #[test]
    fn port_is_read_as_compose_writes_it() {
        for text in ["2222:22", "5514/udp", "53:5353/udp", "25"] {
            assert_eq!(text.parse::<Published>().unwrap().to_string(), text);
        }
        for text in ["0", "1:", "127.0.0.1:80:80", "80/sctp", "1-5", "70000"] {
            assert!(text.parse::<Published>().is_err(), "{text}");
        }
    }

    #[test]
    fn published_port_belongs_to_one_instance_of_a_private_service() {
        let parse = |keys: &str| {
            PipelineFile::parse(&format!("[service.a]\nimage = 'a'\npublish = ['22']\n{keys}"))
        };
        let file = parse("").unwrap();
        assert_eq!(file.service.values().next().unwrap().start, Start::InPlace);

        for keys in ["start = 'beside'", "network = 'host'"] {
            assert_eq!(parse(keys).unwrap_err()[0].path, "service.a.publish");
        }
        let second = "[service.b]\nimage = 'b'\npublish = ['22:23']";
        assert_eq!(parse(second).unwrap_err()[0].path, "service.b.publish");
        assert!(parse(&second.replace("22:23", "22/udp")).is_ok());
    }
}
