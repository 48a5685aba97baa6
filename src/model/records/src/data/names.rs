//! The ways to name a volume and its target.

use std::{fmt, num::ParseIntError, str::FromStr};

use serde::{Deserialize, Serialize};
use swell_values::ids::{DeploymentId, ServiceName, TargetName};

use crate::tables::Key;

/// Identifies a volume in all generations of the cluster. The key that encrypts its snapshots is
/// derived from it. Written as 16 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct VolumeId(pub u64);

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for VolumeId {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        u64::from_str_radix(text, 16).map(Self)
    }
}

/// Names a volume in commands and requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct VolumeKey {
    pub deployment: DeploymentId,
    pub id: VolumeId,
}

impl VolumeKey {
    /// The key of the volume's record.
    pub fn key(&self) -> Key {
        Key::all().then_deployment(&self.deployment).then(self.id.0)
    }
}

/// A target, by its number and by the name that it had when it was chosen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    pub index: u32,
    pub name: TargetName,
}

/// Names a volume for people. It has a service or a target only if its deployment has several.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeName {
    pub key: VolumeKey,
    pub service: Option<ServiceName>,
    pub from: Option<TargetName>,
}

impl From<VolumeKey> for VolumeName {
    fn from(key: VolumeKey) -> Self {
        Self { key, service: None, from: None }
    }
}

impl fmt::Display for VolumeName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(service) = &self.service {
            write!(f, "service {service} of ")?;
        }
        let DeploymentId { pipeline, environment } = &self.key.deployment;
        write!(f, "{pipeline} in {environment}")?;
        self.from.as_ref().map_or(Ok(()), |target| write!(f, " on {target}"))
    }
}

/// What a deployment knows of the open transfer of its data, or of its accessory's.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferHold {
    pub volume: VolumeKey,
    /// Whether the transfer has begun to stop instances.
    pub is_switching: bool,
}
