//! What the watch concludes from a rise of failures.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_values::ids::{FlagName, PipelineName, TaskId};

use super::migration::Migration;
use crate::failing_requests::FailureRate;

/// A conclusion of the watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: FindingKind,
    /// The requests that it rests on. A release that had none counts as zero of zero.
    pub rates: Rates,
    /// The migration with which the failures began.
    pub migration: Option<Migration>,
    /// If data may have changed, the numbers of the snapshots before that, each with its pipeline
    /// or accessory.
    pub snapshots: Vec<(PipelineName, u64)>,
    /// Whether the failures have ended since.
    pub is_over: bool,
}

impl Finding {
    /// A finding that has nothing to do with data.
    pub const fn new(kind: FindingKind, rates: Rates) -> Self {
        Self { kind, rates, migration: None, snapshots: Vec::new(), is_over: false }
    }
}

/// The requests with each release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rates {
    pub old: FailureRate,
    pub new: FailureRate,
}

/// What the failures come from, as far as the watch can tell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum FindingKind {
    /// They ended during a withdrawal.
    FailuresEnded,
    /// They ended without the new release, and came back with it.
    FailuresReturned,
    /// The same, for the failures of the services that the deployment calls.
    CalleeFailuresReturned,
    /// They jumped with a release that cannot run beside the old one.
    JumpedAtSwitch,
    /// They went on without the new release.
    Elsewhere,
    /// The same, but the old release had not served users either, so an earlier one is tried.
    OldIsUntried,
    /// The old release got too few of the requests that had failed.
    TooFewRequests,
    /// Requests fail or hang while the migration runs.
    MigrationBlocks,
    /// The old release has failed since the migration. Little is known of the new one yet.
    MigrationBrokeOld,
    /// The same, and the new release does better, so it gets all users at once.
    MovedForward,
    /// The same, and the new release fails too.
    MigrationBrokeBoth,
    /// The old release fails clearly more than the new one.
    OldIsWorse,
    /// The same, seen after a rollback.
    RollbackIsWorse,
    /// The release may not be tested.
    Untested(Obstacle),
}

impl FindingKind {
    /// The stable name.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Untested(obstacle) => obstacle.into(),
            kind => kind.into(),
        }
    }

    /// Whether it accounts for the failures, so that another withdrawal would teach nothing.
    pub const fn is_explanation(&self) -> bool {
        matches!(
            self,
            Self::Elsewhere
                | Self::MigrationBrokeOld
                | Self::MovedForward
                | Self::MigrationBrokeBoth
                | Self::OldIsWorse
                | Self::RollbackIsWorse
        )
    }
}

/// Why the watch may not send users to the old release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Obstacle {
    Irreversible,
    /// The judge only records its verdicts.
    Shadow,
    /// This run may have changed data so that the old release cannot use it.
    Task(TaskId),
    RevokedSecret,
    /// The old release is not ready, and did not start.
    NotWarm,
    /// A rollback to the old release would be refused, for example because it is quarantined.
    NotDeployable,
    /// The failures began right after this flag changed.
    Flag(FlagName),
    /// There have been as many withdrawals as are allowed.
    WithdrawalsUsed,
    /// Targets are not connected, or have just rebooted.
    Machine,
    /// This accessory is down, or has just restarted.
    Accessory(PipelineName),
    /// Something that goes first is changing the deployment, such as a restore of its data.
    Busy,
    /// The old release was seen to do worse.
    OldDidWorse,
    /// The release starts in place, and its migration or its image may have changed the data.
    DataChanged,
}

impl Obstacle {
    /// Whether it is a likelier cause of the failures than the release.
    pub const fn is_cause(&self) -> bool {
        matches!(self, Self::Flag(_) | Self::Machine | Self::Accessory(_) | Self::Busy)
    }
}
