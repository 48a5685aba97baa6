//! The reasons why an agent's session ends, with hints on how to fix them.

use swell_records::fleet::{RemovedTarget, TargetInfo};
use swell_session::{SessionError, refusal_text};
use swell_wire::protocol::Refusal;

/// The reason why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionEnd {
    #[error(transparent)]
    Session(#[from] SessionError),
    #[error("server {server} refused this agent: {}", render(.refusal, .info))]
    Refused { server: String, refusal: Refusal, info: Box<TargetInfo> },
    #[error("the agent is stopping")]
    Stopping,
}

impl SessionEnd {
    /// Whether the server says that a person has removed this target.
    pub fn is_removal(&self) -> bool {
        let Self::Refused { refusal: Refusal::Rejected { code, .. }, .. } = self else {
            return false;
        };
        code == RemovedTarget::REFUSAL_CODE
    }

    /// Whether a person must change something before another try can succeed.
    pub fn needs_change(&self) -> bool {
        match self {
            Self::Session(error) => error.needs_change(),
            Self::Refused { .. } => true,
            Self::Stopping => false,
        }
    }
}

/// Describes the server's refusal and how to resolve it.
fn render(refusal: &Refusal, info: &TargetInfo) -> String {
    let name = &info.name;
    let address = info.address;
    match refusal {
        Refusal::NameInUse { by } => format!(
            "another agent at {by} is the target {name}; rename the target or remove the old one with `swell fleet rm {name}`"
        ),
        Refusal::AddressInUse { by } => format!(
            "target {by} has the same address {address} and ports that overlap {}-{}; give this agent another `address` or other \
             `ports`, or remove the old target with `swell fleet rm {by}`",
            info.ports.first, info.ports.last
        ),
        Refusal::Rejected { code, reason } if code.contains("removed") => reason.clone(),
        other => refusal_text(other, "agent"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use swell_records::fleet::PortRange;
    use swell_wire::desired::StateVersion;

    fn text(refusal: Refusal) -> String {
        let info = Box::new(TargetInfo {
            name: "web-1".parse().unwrap(),
            region: "eu".to_owned(),
            zone: "a".to_owned(),
            address: "10.0.0.7".parse().unwrap(),
            agent_version: String::new(),
            peer: None,
            labels: BTreeMap::new(),
            ports: PortRange { first: 20_000, last: 29_999 },
        });
        SessionEnd::Refused { server: "http://10.0.0.1:7400".to_owned(), refusal, info }.to_string()
    }

    #[test]
    fn refusal_says_what_is_in_the_way_and_what_to_do() {
        assert_eq!(
            text(Refusal::NameInUse { by: "10.0.0.9".parse().unwrap() }),
            "server http://10.0.0.1:7400 refused this agent: another agent at 10.0.0.9 is the target web-1; rename the target or remove \
             the old one with `swell fleet rm web-1`"
        );

        let address = text(Refusal::AddressInUse { by: "web-2".parse().unwrap() });
        assert!(
            address.contains(
                "target web-2 has the same address 10.0.0.7 and ports that overlap 20000-29999"
            ),
            "{address}"
        );
        assert!(
            text(Refusal::Version { server: 9 })
                .contains("version 9 of the session protocol and this agent version")
        );

        let at = |index| StateVersion { cluster: 1, index };
        let ahead = text(Refusal::AheadOfCluster { following: at(50_000), cluster: at(40_000) });
        assert!(
            ahead.contains("state version is 1.40000, but this agent has already seen 1.50000"),
            "{ahead}"
        );
        assert!(ahead.ends_with("run `swell cluster recover` there"), "{ahead}");

        let rejected = text(Refusal::Rejected {
            code: "invalid_label".to_owned(),
            reason: "label `x y` is invalid".to_owned(),
        });
        assert!(rejected.contains("label `x y` is invalid (invalid_label); correct"), "{rejected}");
    }
}
