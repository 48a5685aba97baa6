//! Names and ids of resources. A name is checked once, where it is parsed.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use smol_str::SmolStr;

use crate::digest::Digest;

/// Identifies one leader's time in office: the Raft term in which the leader committed
/// `BeginEpoch`. Never decreases.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Epoch(pub u64);

/// Failure to parse a name or an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not {expected}")]
pub struct IdError {
    /// The text that was parsed.
    pub text: String,
    /// What the text should have been.
    pub expected: &'static str,
}

/// The longest name, in bytes: it must fit a DNS label, a cgroup and a file name.
pub const NAME_BYTES_MAX: usize = 63;

/// Joins the names of a pipeline and of one of its accessories, as in `shop+db`.
pub const ACCESSORY_SEPARATOR: char = '+';

fn is_name(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() <= NAME_BYTES_MAX
        && matches!(bytes, [b'a'..=b'z' | b'0'..=b'9', ..])
        && bytes.iter().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.'))
        && !bytes.ends_with(b".")
        && !bytes.windows(2).any(|pair| pair == b"..")
}

fn is_pipeline_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX && text.splitn(2, ACCESSORY_SEPARATOR).all(is_name)
}

/// Id of an agent: 32 random hexadecimal digits, generated once on its machine.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AgentId(pub String);

/// Id of a gateway: 32 random hexadecimal digits, generated once and saved with its route table.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct GatewayId(pub String);

macro_rules! names {
    ($is_valid:ident: $($(#[$doc:meta])* $name:ident, $expected:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
        #[serde(transparent)]
        pub struct $name(SmolStr);

        impl $name {
            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                if $is_valid(text) { Ok(Self(SmolStr::new(text))) } else { Err(IdError { text: text.to_owned(), expected: $expected }) }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                // Avoids `parse`, which would copy the text again. A server reads millions of names
                // at startup.
                let text = SmolStr::deserialize(deserializer)?;
                if $is_valid(&text) { Ok(Self(text)) } else { Err(de::Error::custom(IdError { text: text.into(), expected: $expected })) }
            }
        }
    )*};
}

names! {
    is_pipeline_name:
    /// Name of a pipeline. An accessory is deployed like a pipeline, under the name `shop+db`.
    PipelineName, "a pipeline's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
}

names! {
    is_name:
    /// Name of a hosted repository.
    RepositoryName, "a repository's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of an environment.
    EnvironmentName, "an environment's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a service, unique within its pipeline.
    ServiceName, "a service's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a target.
    TargetName, "a target's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a server.
    ServerName, "a server's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a runner.
    RunnerName, "a runner's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a secret.
    SecretName, "a secret's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a receiver of notifications.
    ReceiverName, "a receiver's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a team.
    TeamName, "a team's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a service account, unique within its team.
    ServiceAccountName, "a service account's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a feature flag.
    FlagName, "a flag's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a registered forge.
    ForgeName, "a forge's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
    /// Name of a service's port, as written in `swell.toml`.
    PortName, "a port's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit";
}

impl PipelineName {
    /// The name under which this pipeline's `accessory` is deployed.
    ///
    /// # Errors
    /// When both names together are too long.
    pub fn with_accessory(&self, accessory: &ServiceName) -> Result<Self, IdError> {
        format!("{self}{ACCESSORY_SEPARATOR}{accessory}").parse()
    }

    /// The pipeline whose team, secrets and grants apply: `shop` for both `shop` and `shop+db`.
    pub fn owner(&self) -> Self {
        match self.0.split_once(ACCESSORY_SEPARATOR) {
            Some((owner, _)) => Self(SmolStr::new(owner)),
            None => self.clone(),
        }
    }

    /// The accessory's own name: `db` for `shop+db`. None for a pipeline.
    pub fn accessory(&self) -> Option<ServiceName> {
        let (_, accessory) = self.0.split_once(ACCESSORY_SEPARATOR)?;
        Some(ServiceName(SmolStr::new(accessory)))
    }

    /// Whether this names an accessory.
    pub fn is_accessory(&self) -> bool {
        self.0.contains(ACCESSORY_SEPARATOR)
    }
}

impl Default for TeamName {
    /// The team that every cluster has.
    fn default() -> Self {
        Self(SmolStr::new_static("default"))
    }
}

impl TeamName {
    /// Whether this is the team that every cluster has.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Serializes as text in JSON, and as its parts in MessagePack.
macro_rules! serde_as_text_or_parts {
    ($name:ident, $parts:ty, $to:expr, $from:expr) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    ($to)(self).serialize(serializer)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if !deserializer.is_human_readable() {
                    return <$parts>::deserialize(deserializer).map($from);
                }
                String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
            }
        }
    };
}

macro_rules! numbers {
    ($($(#[$doc:meta])* $name:ident, $prefix:literal, $expected:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                let number = text.strip_prefix($prefix).and_then(|digits| digits.parse().ok());
                number.map(Self).ok_or_else(|| IdError { text: text.to_owned(), expected: $expected })
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, concat!($prefix, "{}"), self.0)
            }
        }

        serde_as_text_or_parts!($name, u64, |id: &$name| id.0, $name);
    )*};
}

numbers! {
    /// Id of a build. Written `b42`.
    BuildId, "b", "a build's id, such as `b42`";
    /// Id of a rollout. Written `r7`.
    RolloutId, "r", "a rollout's id, such as `r7`";
    /// Id of a task's run. Written `j5`.
    TaskId, "j", "the id of a task's run, such as `j5`";
    /// Id of a clone. Written `c912`.
    CloneId, "c", "a clone's id, such as `c912`";
}

/// Id of a token: the first 48 bits of its secret's hash, which need not be kept secret. Written
/// `t3f9a0c51d27e`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenId(pub u64);

impl TokenId {
    /// The id of the token whose secret has this hash.
    pub fn of(hash: &Digest) -> Self {
        Self(hash.0[..6].iter().fold(0, |id, byte| (id << 8) | u64::from(*byte)))
    }

    /// Builds a serial number for a certificate of the key with this id. It consists of the byte 1,
    /// the id, and `random`.
    pub fn serial(self, random: u64) -> Vec<u8> {
        [&[1_u8][..], &self.0.to_be_bytes()[2..], &random.to_be_bytes()[..]].concat()
    }

    /// Extracts the id from a serial number as openssl prints it, with or without colons.
    pub fn of_serial(text: &str) -> Option<Self> {
        let digits = text.replace(':', "");
        format!("t{}", digits.strip_prefix("01").filter(|rest| rest.len() == 28)?.get(..12)?)
            .parse()
            .ok()
    }
}

impl FromStr for TokenId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let digits = text
            .strip_prefix('t')
            .filter(|digits| digits.len() == 12 && digits.bytes().all(|b| b.is_ascii_hexdigit()));
        let number = digits.and_then(|digits| u64::from_str_radix(digits, 16).ok());
        number.map(Self).ok_or_else(|| IdError {
            text: text.to_owned(),
            expected: "a token's id, such as `t3f9a0c51d27e`",
        })
    }
}

impl fmt::Display for TokenId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{:012x}", self.0)
    }
}

serde_as_text_or_parts!(TokenId, u64, |id: &TokenId| id.0, TokenId);

impl EnvironmentName {
    /// Stands in for the environment that agents of version 0.1.0 did not name. A Raft log of 0.2.0
    /// may still hold their reports. No text parses to this value.
    pub fn unnamed() -> Self {
        Self(SmolStr::default())
    }

    pub fn is_unnamed(&self) -> bool {
        self.0.is_empty()
    }
}

/// Id of a deployment: a pipeline in an environment. Written `shop/production`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DeploymentId {
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
}

impl DeploymentId {
    /// The deployment of `pipeline` in `environment`.
    pub fn new(pipeline: &PipelineName, environment: &EnvironmentName) -> Self {
        Self { pipeline: pipeline.clone(), environment: environment.clone() }
    }

    /// Whether both belong to one pipeline, and so share its grants, but to two environments.
    pub fn is_sibling_of(&self, other: &Self) -> bool {
        self.pipeline.owner() == other.pipeline.owner() && self.environment != other.environment
    }

    /// The deployment that an accessory belongs to. Any other deployment belongs to itself.
    pub fn owner(&self) -> Self {
        Self::new(&self.pipeline.owner(), &self.environment)
    }
}

impl FromStr for DeploymentId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let expected = "a deployment, such as `shop/production`";
        let error = || IdError { text: text.to_owned(), expected };
        let (pipeline, environment) = text.split_once('/').ok_or_else(error)?;
        Ok(Self {
            pipeline: pipeline.parse().map_err(|_| error())?,
            environment: environment.parse().map_err(|_| error())?,
        })
    }
}

impl fmt::Display for DeploymentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.pipeline, self.environment)
    }
}

impl Serialize for DeploymentId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for DeploymentId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        SmolStr::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

/// Id of a release: its pipeline and its number, from 1. Written `shop@12`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReleaseId {
    pub pipeline: PipelineName,
    pub number: u64,
}

impl FromStr for ReleaseId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        let error =
            || IdError { text: text.to_owned(), expected: "a release's id, such as `shop@12`" };
        let (pipeline, number) = text.rsplit_once('@').ok_or_else(error)?;
        Ok(Self {
            pipeline: pipeline.parse().map_err(|_| error())?,
            number: number.parse().map_err(|_| error())?,
        })
    }
}

impl fmt::Display for ReleaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.pipeline, self.number)
    }
}

serde_as_text_or_parts!(
    ReleaseId,
    (PipelineName, u64),
    |id: &ReleaseId| (id.pipeline.clone(), id.number),
    |(pipeline, number)| ReleaseId { pipeline, number }
);

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn name_that_does_not_fit_files_and_hosts_is_refused() {
        for good in ["shop", "web-1", "a.b_c", "7zip"] {
            assert_eq!(good.parse::<PipelineName>().unwrap().to_string(), good);
        }
        for bad in ["", "Shop", "-x", "a/b", "..", "a..b", "x.", "é", &"x".repeat(64)] {
            let error = bad.parse::<PipelineName>().unwrap_err();
            let decoded = rmp_serde::from_slice::<PipelineName>(&rmp_serde::to_vec(bad).unwrap());
            assert_eq!(decoded.unwrap_err().to_string(), error.to_string());
        }
    }

    #[test]
    fn accessory_is_named_after_its_pipeline() {
        let name: PipelineName = "shop+db".parse().unwrap();
        assert_eq!(name.owner().as_str(), "shop");
        assert_eq!(name.owner().with_accessory(&name.accessory().unwrap()).unwrap(), name);

        for bad in ["shop+", "+db", "shop+db+x", "shop+..", &format!("{}+db", "x".repeat(61))] {
            assert!(bad.parse::<PipelineName>().is_err(), "{bad}");
        }
        assert!("shop+db".parse::<ServiceName>().is_err());
    }

    #[test]
    fn ids_are_text_for_people_and_numbers_in_state() {
        let release: ReleaseId = "shop@12".parse().unwrap();
        assert_eq!(serde_json::to_string(&release).unwrap(), r#""shop@12""#);
        assert_eq!(
            rmp_serde::from_slice::<ReleaseId>(&rmp_serde::to_vec(&release).unwrap()).unwrap(),
            release
        );
        assert_eq!("b42".parse(), Ok(BuildId(42)));
        assert_eq!(rmp_serde::to_vec(&BuildId(42)).unwrap(), vec![42]);
        assert_eq!(TokenId(42).to_string().parse(), Ok(TokenId(42)));
        assert!("ted".parse::<TokenId>().is_err(), "that is a name");
        assert!("r42".parse::<BuildId>().is_err());
    }
}
