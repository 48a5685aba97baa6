//! The causes that a diagnosis can name, and their order.

use strum::IntoStaticStr;
use swell_records::{
    data::VolumeName,
    health::MemoryKill,
    rollout::Setting,
    rollout::{TargetSample, migration::Migration, processes::RouteWarning},
};
use swell_values::{
    ids::{DeploymentId, FlagName, ReleaseId, RolloutId, TargetName, TaskId},
    units::Millis,
};

/// A cause of trouble, with its evidence. `swell_views::diagnosis` has the words.
#[derive(Debug, Clone, PartialEq, IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Cause {
    /// The agents of these targets are disconnected or silent.
    TargetsAway(TargetSample),
    /// Instances fail on this target for a reason of its own, or while they work on most others.
    TargetFails(TargetName),
    /// The probes of both releases time out on this target.
    TargetStalls(TargetName),
    /// A target has just rebooted.
    Reboot,
    Accessory {
        accessory: DeploymentId,
        trouble: AccessoryTrouble,
    },
    /// A deployment that this one calls is down, or fails its requests.
    CalleeFails(DeploymentId),
    /// Its own data is being restored or moved.
    Transfer,
    /// The errors of an outage are still among the last minute's requests.
    OutageEnded,
    /// The gateways had no instance to send the requests to.
    NoInstance,
    /// Instances have a password that their accessory no longer accepts.
    Outdated(Setting),
    MemoryKill(MemoryKill),

    /// This rollout has stopped the old instances, and a new one does not answer yet.
    SlowStart {
        rollout: RolloutId,
        target: TargetName,
        reason: String,
        is_reversible: bool,
    },
    /// The switch of this rollout takes longer than gateways can hold requests.
    Switching(RolloutId),
    /// `release` fails after a switch, so the release before it may not survive the data either.
    /// `snapshots` were taken before the migration.
    SwitchFailed {
        rollout: RolloutId,
        release: ReleaseId,
        snapshots: Vec<(VolumeName, u64)>,
    },
    /// The migration of this rollout is still running.
    MigrationRunning {
        rollout: RolloutId,
        migration: Migration,
    },
    /// The failures rose after this flag had changed.
    Flag(FlagName),
    /// This rollout is already going back.
    RollbackRunning(RolloutId),
    /// Only the release that this rollout replaces is known to fail.
    OldReleaseFails {
        rollout: RolloutId,
        is_new_sound: bool,
    },
    /// Both releases of a rollout fail, so the cause is probably in neither.
    BothReleasesFail,
    /// There is evidence against this release.
    Release {
        release: ReleaseId,
        suspicion: Suspicion,
        way_back: WayBack,
    },
    /// This release did better than the one for which a rollback left it.
    RollbackMadeWorse(ReleaseId),
    /// Nothing that Groundswell knows fits the failures.
    Unexplained,

    /// The watch over this rollout has taken users off its release, to see whether that helps.
    WithdrawalRunning {
        release: ReleaseId,
        migration: Option<Migration>,
    },
    /// The failures went on while this release had no users.
    OutageElsewhere(ReleaseId),
    /// The migration broke the release `old`.
    MigrationBrokeOld {
        migration: Migration,
        old: ReleaseId,
    },
    /// The migration of this rollout broke both releases. `snapshots` were taken before it.
    MigrationBrokeBoth {
        rollout: RolloutId,
        migration: Migration,
        snapshots: Vec<(VolumeName, u64)>,
    },
    /// The failures began with `release`, which starts in place. Its migration or its image may
    /// have changed the data, so the release before may not work any more.
    DataChanged {
        rollout: RolloutId,
        release: ReleaseId,
        migration: Option<Migration>,
        snapshots: Vec<(VolumeName, u64)>,
    },
    /// The release `old` fails more than `new`.
    OldIsWorse {
        old: ReleaseId,
        new: ReleaseId,
    },

    /// The last run of a scheduled job failed. `worked_on` is set if it has never succeeded on
    /// `release`, and did on the release before.
    JobFails {
        name: String,
        run: TaskId,
        release: ReleaseId,
        worked_on: Option<ReleaseId>,
    },
    /// A run of a scheduled job waits for a target that is lost or out of service.
    JobStalled {
        name: String,
        run: TaskId,
        target: TargetName,
    },
    /// During its rollout, the users of `release` called a route far less often, or far more.
    RouteUse {
        release: ReleaseId,
        warning: RouteWarning,
    },
}

/// What is wrong with an accessory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessoryTrouble {
    /// The agent of its target is disconnected or silent.
    TargetAway(TargetName),
    Down,
    Starting,
    /// It serves again, after an interruption a moment ago.
    Restarted,
    /// Its data is being restored or moved.
    Transfer,
    /// A snapshot of it is being taken, which may slow it down or freeze it briefly.
    Snapshot,
}

/// The evidence against a release.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Suspicion {
    /// It fails during its rollout, and the release beside it is not known to.
    FailsAlone,
    /// The failures began with the switch to it, and it cannot be withdrawn for a test.
    BeganAtSwitch,
    /// The failures began this long after it was deployed.
    BeganAfter(Millis),
    /// The same, and it differs from the release before only in its settings.
    SettingsChanged(Millis),
    /// It was deployed a short while ago, and its instances fail.
    InstancesFail,
}

/// Whether a rollback could leave a release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WayBack {
    Open,
    /// No earlier release can be deployed.
    Missing,
    /// This release is irreversible.
    Irreversible(ReleaseId),
}

impl Cause {
    /// The stable name.
    pub fn name(&self) -> &'static str {
        self.into()
    }

    /// Whether it only says that nothing better is known.
    pub const fn is_vague(&self) -> bool {
        matches!(self, Self::OutageEnded | Self::NoInstance | Self::Unexplained)
    }

    /// Its place in a diagnosis, where the lowest comes first.
    pub(super) const fn rank(&self) -> u8 {
        match self {
            // A comparison shows what differs between two releases, whatever else is broken.
            Self::MigrationBrokeOld { .. } | Self::OldIsWorse { .. } | Self::SlowStart { .. } => 0,
            Self::Switching(_) => 0,
            Self::Accessory { trouble: AccessoryTrouble::Snapshot, .. } => 8,
            // A restart that is over explains less than a machine that is still away.
            Self::Accessory { trouble: AccessoryTrouble::Restarted, .. } | Self::Reboot => 3,
            Self::Transfer | Self::Accessory { .. } | Self::MigrationRunning { .. } => 1,
            Self::TargetsAway(_) | Self::TargetStalls(_) | Self::CalleeFails(_) => 2,
            Self::MigrationBrokeBoth { .. } | Self::DataChanged { .. } => 4,
            Self::SwitchFailed { .. } | Self::Outdated(_) | Self::Flag(_) => 4,
            Self::WithdrawalRunning { .. } | Self::RollbackRunning(_) | Self::MemoryKill(_) => 5,
            Self::TargetFails(_) | Self::RollbackMadeWorse(_) | Self::OutageElsewhere(_) => 6,
            Self::Release { .. } | Self::OldReleaseFails { .. } | Self::BothReleasesFail => 7,
            Self::OutageEnded | Self::NoInstance | Self::Unexplained => 9,
            Self::JobFails { .. } | Self::JobStalled { .. } | Self::RouteUse { .. } => 10,
        }
    }

    /// Whether it explains failures so well that no release should be suspected besides. Failing
    /// targets and memory kills do not, because a release may cause them.
    pub(super) const fn rules_out_guesses(&self) -> bool {
        !matches!(self, Self::TargetFails(_) | Self::MemoryKill(_))
    }
}
