//! The watch over a release that has all traffic while the old one is still warm. If failures rise,
//! a *recheck* moves some users back, to learn whether the release is to blame.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;
use swell_analysis::{Figures, Weight};
use swell_values::{
    ids::{FlagName, ReleaseId, RolloutId, TaskId},
    units::Timestamp,
};

use super::{Evidence, TrafficEvidence};
use crate::failing_requests::FailureRate;

/// The most rechecks of one rollout.
pub const RECHECKS_MAX: u32 = 2;

/// The most rounds that a recheck spends in [`RecheckStage::Relief`].
pub const RELIEF_ROUNDS_MAX: u32 = 4;

/// The watch over the release of one rollout. The record lasts until the next deploy starts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Watch {
    pub rollout: RolloutId,
    pub old: ReleaseId,
    pub new: ReleaseId,
    /// The failures in the minute before the rollout, or those that a person has accepted since.
    pub usual: FailureRate,
    /// The time at which the new release first had all traffic.
    pub switched_at: Option<Timestamp>,
    /// The first run that may have changed data so that the old release cannot use it.
    pub task: Option<TaskId>,
    /// Number of rechecks that have begun.
    pub rechecks: u32,
    /// The last recheck. Any other shift of traffic ends it, so read it with
    /// [`Deployment::recheck`](super::Deployment::recheck).
    pub last_recheck: Option<Recheck>,
    pub outcome: Option<WatchOutcome>,
    /// The time of `outcome`.
    pub concluded_at: Option<Timestamp>,
}

/// A comparison of both releases after the switch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Recheck {
    /// [`Round::first`](super::Round::first) of the round that measures for it.
    pub round: u32,
    pub stage: RecheckStage,
    /// The new release's failures when it last had most of the users.
    pub under_load: FailureRate,
    /// The new release's figures in the previous round at half, if they were clearly worse.
    pub worse_before: Option<Figures>,
    /// Number of rounds that have begun in [`RecheckStage::Relief`].
    #[serde(default)]
    pub relief_rounds: u32,
}

impl Recheck {
    /// Whether a round of relief may begin. A recheck enters that stage at most once.
    pub const fn may_relieve(&self) -> bool {
        match self.stage {
            RecheckStage::Tenth | RecheckStage::Half => self.relief_rounds == 0,
            RecheckStage::Relief => self.relief_rounds < RELIEF_ROUNDS_MAX,
            RecheckStage::Held(_) => false,
        }
    }
}

/// How far a recheck has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RecheckStage {
    /// A tenth of the users is on the old release.
    Tenth,
    /// Both releases carry the same load.
    Half,
    /// The new release kept its users waiting. It has only a few now, so that it can work off a
    /// queue.
    Relief,
    /// The users stay divided in half until a person decides, or one release proves worse.
    Held(HoldCause),
}

impl RecheckStage {
    /// The new release's share of the users.
    pub const fn weight(self) -> Weight {
        match self {
            Self::Tenth => Weight(900_000),
            Self::Relief => Weight(50_000),
            Self::Half | Self::Held(_) => Weight(500_000),
        }
    }

    /// Whether both releases have the same share.
    pub const fn is_at_half(self) -> bool {
        matches!(self, Self::Half | Self::Held(_))
    }

    /// Whether a person was asked to decide.
    pub const fn is_held(self) -> bool {
        matches!(self, Self::Held(_))
    }
}

/// Why a recheck stays at half.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoldCause {
    /// Both releases are fine with half of the load.
    Load,
    /// The new release looks worse, but that is not proven.
    Unproven,
}

impl HoldCause {
    /// The stable name.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Unproven => "unproven",
        }
    }
}

/// Why a recheck returns all users to the new release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum ReturnCause {
    OldIsNoBetter,
    FailuresEnded,
    TooFewRequests,
}

impl ReturnCause {
    /// The stable name.
    pub fn name(&self) -> &'static str {
        self.into()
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
    /// See [`Watch::task`].
    Task(TaskId),
    RevokedSecret,
    NotWarm,
    /// A rollback to the old release would be refused, for example because it is quarantined.
    NotDeployable,
    /// The failures began right after this flag changed.
    Flag(FlagName),
    /// There have been [`RECHECKS_MAX`] rechecks.
    RechecksUsed,
}

impl Obstacle {
    /// The stable name.
    pub fn name(&self) -> &'static str {
        self.into()
    }
}

/// The watch's latest conclusion.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WatchOutcome {
    Returned(ReturnCause),
    /// Failures rose, and people were only notified.
    Alerted(Obstacle),
    RolledBack(Evidence),
    /// A person gave all users to the new release, which ends the watch.
    Kept,
}

/// What the watch does next.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum WatchStep {
    /// Moves a tenth of the users back, because of these failures.
    Begin(FailureRate),
    /// Gives each release half of the users. The failures become [`Recheck::under_load`].
    Widen(FailureRate),
    /// Begins a round in [`RecheckStage::Relief`].
    Relieve,
    /// Measures again at half. The figures become [`Recheck::worse_before`].
    Repeat(Option<Figures>),
    Hold(HoldCause, Box<TrafficEvidence>),
    Return(ReturnCause, Box<TrafficEvidence>),
    /// Notifies people, and ends a running recheck.
    Alert(Obstacle),
    RollBack(Evidence),
    /// Postpones the end of the warm time, because the new release has no instance.
    KeepWarm,
}
