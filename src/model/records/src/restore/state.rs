//! The record of the last restore, and what a deployment remembers while it is detached.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, GatewayId, ReleaseId, SecretName, ServiceName, TargetName},
    units::Timestamp,
};

use super::HeldService;
use crate::tables::{Key, ReadTables, Record, Table, TablesError};

/// The last restore or recovery. A cluster that never had one lacks this record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// Targets whose inventories are recorded. No other target is sent a desired state.
    pub surveyed: RoaringBitmap,
    /// The surveyed targets whose agents had never opened a data directory.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub never_had_data: RoaringBitmap,
    /// Gateways of the restored state that have not shown their routes yet.
    pub awaited_gateways: BTreeSet<GatewayId>,
    /// Detached deployments that a person has undeployed. A late target does not keep them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub undeployed: BTreeSet<DeploymentId>,
    /// The applications of which a person has moved data since the restore, their own or that of an
    /// accessory. A target that reports later may still use the old copy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub moved: BTreeSet<DeploymentId>,
    /// No new release of any pipeline gets a lower number.
    pub first_release: u64,
    /// Runs of tasks with lower numbers were created before the restore.
    pub first_task: u64,
    /// Targets with this number or a higher one have joined since the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_target: Option<u32>,
    /// Whether sign-ins and earlier tokens are refused, until an administrator has reviewed them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_access_suspended: bool,
    /// The log index of the record's last change.
    pub revision: u64,
}

impl Restore {
    /// Reads the record.
    pub fn load<T: ReadTables>(tables: &T) -> Result<Option<Self>, TablesError> {
        tables.get(&Key::all())
    }

    /// Whether the last restore still suspends access.
    pub fn suspends_access<T: ReadTables>(tables: &T) -> Result<bool, TablesError> {
        Ok(Self::load(tables)?.is_some_and(|restore| restore.is_access_suspended))
    }

    /// The first release number from `next` on that the lost history cannot have used.
    pub fn unused_release<T: ReadTables>(tables: &T, next: u64) -> Result<u64, TablesError> {
        Ok(Self::load(tables)?.map_or(next, |restore| restore.first_release.max(next)))
    }
}

impl Record for Restore {
    const TABLE: Table = Table::Restore;

    fn key(&self) -> Key {
        Key::all()
    }
}

/// A number about a thousand above `used`, such as 1001 for 8. The gap covers numbers that no
/// machine reports, because it is away or because their releases were rolled back.
pub fn number_past(used: u64) -> u64 {
    used / 100 * 100 + 1001
}

/// What is known about a detached deployment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Detachment {
    /// The stable release in the restored state.
    pub stable: Option<ReleaseId>,
    /// The targets that the restored state retained on other releases.
    pub retained: Vec<(Option<ReleaseId>, RoaringBitmap)>,
    /// The retained targets that were about to follow the stable release.
    pub stragglers: RoaringBitmap,
    /// Whether a rollout with a migration was open in the restored state.
    pub was_migrating: bool,
    /// The services that the targets keep.
    pub services: BTreeMap<ServiceName, HeldService>,
    /// The targets that keep each service with data, even if its instance does not start.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub data_holders: BTreeMap<ServiceName, RoaringBitmap>,
    /// The highest number of a release that the fleet has.
    pub newest_release: u64,
    /// Whether a target has a release that the restored state lacks.
    pub has_lost_release: bool,
    /// Whether a target has other flags than the restored state.
    pub has_other_flags: bool,
    /// Targets to which gateways route, and that had not reported when a gateway said so.
    pub routed: RoaringBitmap,
    /// Some of the targets to which gateways route, and that the restored state does not know.
    pub strangers: BTreeSet<TargetName>,
    /// Whether a deploy has started since the restore.
    pub has_deploy_started: bool,
    /// The secrets of which targets have a version that the restored state lacks, each with the
    /// time at which that version was set.
    pub lost_secrets: BTreeMap<SecretName, Timestamp>,
    /// The services of which a person has said since the restore where their data is.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub confirmed_data: BTreeSet<ServiceName>,
}
