//! Principals: the people, programs and actors that propose commands, with their roles.

use std::{fmt, net::IpAddr, str::FromStr};

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use utoipa::ToSchema;

use crate::ids::TokenId;

/// Role of a principal, which decides what it may do.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Role {
    /// May do everything that a person can do, including administration.
    Admin,
    /// A developer in the default team, who also has the roles that grants give.
    Developer,
    /// Reads what the default team owns, and what grants allow. Changes nothing.
    Viewer,
    /// The role of agents.
    Agent,
    /// The role of gateways.
    Gateway,
    /// The role of runners.
    Runner,
    /// The role in the certificates and join tokens of servers. It grants no access to the API.
    Server,
    /// The role under which servers and their actors act. No token has this role.
    System,
    /// A person who has only the roles that grants give.
    Member,
    /// A service account of a team, which has only the roles that grants give.
    Service,
}

impl Role {
    /// The roles that a token may have.
    pub const WITH_TOKEN: [Role; 8] = [
        Role::Admin,
        Role::Developer,
        Role::Viewer,
        Role::Member,
        Role::Service,
        Role::Agent,
        Role::Gateway,
        Role::Runner,
    ];

    /// The roles of machines that join the cluster.
    pub const JOINING: [Role; 4] = [Role::Server, Role::Agent, Role::Gateway, Role::Runner];

    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether this role is for people, or for programs that act on a person's behalf.
    pub const fn is_person(self) -> bool {
        matches!(self, Role::Admin | Role::Developer | Role::Viewer | Role::Member | Role::Service)
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::WITH_TOKEN.into_iter().find(|role| role.name() == text);
        known.ok_or_else(|| {
            format!(
                "`{text}` is not a role: write admin, developer, viewer, member, service, agent, \
                 gateway or runner"
            )
        })
    }
}

/// The longest name of a person, in bytes.
const USER_BYTES_MAX: usize = 64;

/// Whether `name` is a valid name for a person: up to 64 of `A-Z a-z 0-9 . _ @ + -`.
pub fn is_user(name: &str) -> bool {
    let allowed =
        |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'@' | b'+' | b'-');
    (1..=USER_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed)
}

/// A person, program or actor that proposes commands. Written `developer:ada` or `system:rollout`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Principal {
    pub role: Role,
    /// Name of the person, service account, target or actor. A name identifies one person, however
    /// many tokens they hold.
    pub name: String,
    /// Origin of the request, set by the server that received it. Commands and events keep the
    /// origin; records in state do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<Box<Origin>>,
}

/// The token and the address that a request came with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// None if the cluster does not know the token.
    pub token: Option<TokenId>,
    /// The peer address of the connection. It is never taken from a header.
    pub address: IpAddr,
}

impl Principal {
    /// A principal of `role` called `name`.
    pub fn new(role: Role, name: impl Into<String>) -> Self {
        Self { role, name: name.into(), origin: None }
    }

    /// Returns this principal with the origin of its request attached.
    pub fn with_origin(self, origin: Origin) -> Self {
        Self { origin: Some(Box::new(origin)), ..self }
    }

    /// One of Groundswell's own actors.
    pub fn system(name: &str) -> Self {
        Self::new(Role::System, name)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.role, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_people_are_short_and_plain() {
        assert!(is_user("ada.lovelace+ci@example.org"));
        for bad in ["", "a b", "ada\n", "é", &"x".repeat(65)] {
            assert!(!is_user(bad), "{bad}");
        }
    }

    #[test]
    fn role_with_a_token_is_read_back_from_its_name() {
        for role in Role::WITH_TOKEN {
            assert_eq!(role.name().parse(), Ok(role));
        }
        assert!("system".parse::<Role>().is_err());
    }

    #[test]
    fn principal_is_written_as_role_and_name() {
        assert_eq!(Principal::new(Role::Developer, "ada").to_string(), "developer:ada");
    }
}
