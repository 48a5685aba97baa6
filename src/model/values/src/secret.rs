//! Ids and plaintext values of secrets. A value never appears in a record, a command or a log.

use std::{collections::BTreeMap, fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::ids::{IdError, PipelineName, SecretName};

/// The longest value, in bytes.
pub const VALUE_BYTES_MAX: usize = 64 << 10;

/// The header that tells an agent when the version of each delivered secret was set. It has Unix
/// milliseconds, in the order of the secrets' names and separated by commas.
pub const SET_AT_HEADER: &str = "swell-secrets-set-at";

/// Id of a secret. Written `shop/database_url` if it belongs to a pipeline, and `npm_token` if it
/// is shared. All secrets of version 0.1.0 are shared ones.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretId {
    /// The name that pipeline files use.
    pub name: SecretName,
    pub pipeline: Option<PipelineName>,
}

impl FromStr for SecretId {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        Ok(match text.split_once('/') {
            Some((pipeline, name)) => {
                Self { name: name.parse()?, pipeline: Some(pipeline.parse()?) }
            }
            None => Self { name: text.parse()?, pipeline: None },
        })
    }
}

impl fmt::Display for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.pipeline {
            Some(pipeline) => write!(f, "{pipeline}/{}", self.name),
            None => f.write_str(self.name.as_str()),
        }
    }
}

impl Serialize for SecretId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SecretId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}

/// The bytes of a secret. The `Debug` output does not show them.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SecretValue(pub Vec<u8>);

impl SecretValue {
    /// The value as text, if it can be stored in an environment variable. That requires UTF-8
    /// without a zero byte.
    pub fn as_text(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok().filter(|text| !text.contains('\0'))
    }
}

impl fmt::Debug for SecretValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretValue(..)")
    }
}

/// Values by secret name. A runner gets these for an attempt, and an agent gets them for a release.
pub type AttemptSecrets = BTreeMap<String, SecretValue>;
