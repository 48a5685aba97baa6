//! The API's views of protected environments, approvals and flags, and their sentences.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swell_records::{
    flag::FlagSet,
    protection::{FreezeWindow, Protection, Statement},
};
use swell_values::{ids::EnvironmentName, units::BasisPoints};
use utoipa::{IntoParams, ToSchema};

/// Requirements that a release must meet to enter an environment.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ProtectionView {
    /// Branches that a release must be built from. A trailing `*` matches any suffix. If empty, any
    /// branch is allowed.
    pub branches: BTreeSet<String>,
    /// The environment in which a release must have been healthy first.
    pub from: Option<String>,
    /// Minimum time for which the release must have been healthy in `from`.
    pub healthy_for_ms: u64,
    /// Number of people who must approve each rollout.
    pub approvals: u32,
    /// The people who may approve. If empty, every developer may.
    pub approvers: BTreeSet<String>,
    /// The people and service accounts whose uploaded artifacts may enter. If empty, no upload may.
    pub uploaders: BTreeSet<String>,
    /// Whether every service and task must have a private network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub private_networks: bool,
    /// The developers who, like admins, may run commands, change flags and undeploy in the
    /// environment.
    pub operators: BTreeSet<String>,
}

impl ProtectionView {
    /// The view of `protection`. Returns `None` if the environment is not protected.
    pub fn of(protection: Protection) -> Option<Self> {
        protection.is_set().then(|| Self {
            from: protection.promotion.as_ref().map(|promotion| promotion.from.to_string()),
            healthy_for_ms: protection.promotion.map_or(0, |promotion| promotion.healthy_for.0),
            branches: protection.branches,
            approvals: protection.approvals,
            approvers: protection.approvers,
            uploaders: protection.uploaders,
            private_networks: protection.private_networks,
            operators: protection.operators,
        })
    }
}

/// Query of a change that may weaken a protection.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct WeakeningQuery {
    /// Reason, recorded in the event log. Required if the change weakens a protection.
    pub why: Option<String>,
}

/// A freeze window: a scheduled time in which no deploy starts.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FreezeWindowView {
    pub name: String,
    /// Start of the window: a local date and time, or a cron expression.
    pub from: String,
    pub until: String,
    pub time_zone: String,
    /// Start of the window's current or next occurrence.
    pub begins_at: u64,
    /// End of that occurrence.
    pub ends_at: u64,
    /// Whether the window freezes the environment now.
    pub active: bool,
}

impl From<FreezeWindow> for FreezeWindowView {
    fn from(FreezeWindow { name, from, until, time_zone, period, is_open }: FreezeWindow) -> Self {
        Self {
            name,
            from,
            until,
            time_zone,
            begins_at: period.from.0,
            ends_at: period.until.0,
            active: is_open,
        }
    }
}

/// A recorded decision of a person: an approval, a freeze override, or a hold.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct StatementView {
    pub by: String,
    pub why: Option<String>,
    pub at: u64,
}

impl From<&Statement> for StatementView {
    fn from(Statement { by, why, at }: &Statement) -> Self {
        Self { by: by.to_string(), why: why.clone(), at: at.0 }
    }
}

/// A feature flag of a pipeline in an environment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FlagView {
    pub name: String,
    pub environment: String,
    /// Whether the flag's variants are `on` and `off`, which services read as true and false.
    pub boolean: bool,
    /// The flag's value in words, such as `on for 10%`.
    pub summary: String,
    /// The share of each variant, such as `10%`.
    pub variants: BTreeMap<String, String>,
    /// Users who always get one variant.
    pub users: BTreeMap<String, String>,
    /// The flag's value before its last change, in words. Missing if there is nothing to undo.
    pub undo: Option<String>,
    pub by: Option<String>,
    pub changed_at: Option<u64>,
}

impl FlagView {
    /// The flags of one deployment, by name.
    pub fn all(set: &FlagSet) -> impl Iterator<Item = Self> {
        set.values.flags.iter().map(|(name, flag)| {
            let last = set.undo.iter().rfind(|(changed, _)| changed == name);
            Self {
                name: name.to_string(),
                environment: set.values.environment.to_string(),
                boolean: flag.is_boolean(),
                summary: flag.to_string(),
                variants: flag
                    .shares
                    .iter()
                    .map(|(variant, share)| (variant.clone(), share.to_string()))
                    .collect(),
                users: flag.users.clone(),
                undo: last.map(|(_, before)| {
                    before.as_ref().map_or("absent".to_owned(), ToString::to_string)
                }),
                by: set.changed.get(name).map(|(by, _)| by.to_string()),
                changed_at: set.changed.get(name).map(|(_, at)| at.0),
            }
        })
    }
}

/// Feature flags of a pipeline.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct FlagsView {
    /// The flags, sorted by environment and name.
    pub items: Vec<FlagView>,
}

/// Filter of a pipeline's flags.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct FlagFilter {
    /// Returns only the flags in this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
}

/// The operation to perform on a flag.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum FlagOperation {
    /// Creates or changes the flag. A new flag without `variants` is off.
    #[default]
    Set,
    Remove,
    /// Undoes the flag's last change.
    Undo,
}

/// A change of a flag.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeFlag {
    /// Environment of the flag. Default: the only one that the pipeline runs in.
    #[schema(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// Kind of change. Default: `set`.
    pub operation: Option<FlagOperation>,
    /// Share of each variant. The shares must add up to 100%. `{"on": "10%", "off": "90%"}` makes a
    /// boolean flag. If empty, the shares stay unchanged.
    #[serde(default)]
    #[schema(value_type = BTreeMap<String, String>)]
    pub variants: BTreeMap<String, BasisPoints>,
    /// Users who always get a fixed variant, each with that variant.
    #[serde(default)]
    pub users: BTreeMap<String, String>,
    /// Users to remove from the flag's `users`.
    #[serde(default)]
    pub unlist: BTreeSet<String>,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// A freeze window: a period in which no deploy starts.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddWindow {
    /// Name of the window, such as `weekend`. An existing window with this name is replaced.
    pub name: String,
    /// Start of the window: a local date and time such as `2027-12-24T12:00`, or a cron expression
    /// such as `0 18 * * FRI`.
    pub from: String,
    /// End of the window, in the same format as `from`.
    pub until: String,
    /// IANA name of the time zone, such as `Europe/Berlin`. Default: `UTC`.
    pub time_zone: Option<String>,
}
