//! Names the safety checks in the rules, so that the simulation can disable each one and prove that
//! it detects the resulting bug.

/// A safety check that the simulation can disable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// No more builds of a pipeline are assigned than its concurrency allows.
    Concurrency,
    /// A build that has a live attempt is not assigned again.
    LiveAttempt,
    /// Only the live attempt changes its build.
    Fence,
    /// No rule expires the newest good snapshot of a volume.
    NewestSnapshotKept,
    /// A restore or move saves and replaces data only after its service has stopped.
    TransferAwaitsStop,
    /// A deploy whose rehearsal has failed never starts.
    RehearsalStops,
    /// A clone runs a release only once that release may run in the environment.
    RehearsalAfterApproval,
    /// A clone ends when its time is over.
    ClonesExpire,
    /// A command from another epoch is rejected.
    Epoch,
    /// Assigning a release to targets respects `max_unavailable` and `spread`.
    Availability,
    /// Reverting targets respects `rollback.max_unavailable` and `spread`.
    RollbackAvailability,
    /// The condition of a passing verdict still holds when the verdict is applied.
    Verdict,
    /// A rollout that had targets to change does not succeed without reaching one of them.
    ReachesATarget,
    /// A release that is too large for a frame is neither made, deployed nor sent.
    ReleaseSize,
    /// Releases that together exceed a frame are sent in several frames.
    SeparateFrames,
    /// A rollout changes only targets of its current wave.
    Membership,
    /// A rollback ends only after every touched target was reverted.
    EveryTargetReverted,
    /// A release that was rolled back is not deployed again.
    Quarantine,
    /// A rollout assigns its release only while it moves forward.
    Forward,
    /// A build takes only transitions of its state machine.
    BuildArrow,
    /// An artifact that is still needed is not deleted.
    ArtifactNeeded,
    /// Instances of a service whose targets are all lost stay in the routes.
    #[cfg(any(test, feature = "testing"))]
    LastInstancesStay,
    /// Instances of lost targets leave the routes while other targets serve.
    #[cfg(any(test, feature = "testing"))]
    LostInstancesLeave,
    /// The new release's traffic weight is at most the share of targets that are healthy on it.
    HealthyShare,
    /// The watch moves users back at most twice for one rollout.
    WithdrawalsBounded,
    /// The watch takes no users from an irreversible release.
    WatchSparesIrreversible,
    /// A warm instance is in the routes only while the split names its release.
    #[cfg(any(test, feature = "testing"))]
    WarmNeedsSplit,
    /// A target that is connected is not declared lost.
    ConnectedIsNotLost,
    /// A report that is not newer than the recorded one changes nothing.
    ReportOrder,
    /// An instance with data runs only on the target to which it is bound.
    DataStays,
    /// A target that may run an old copy of data gets no requests until it has stopped that copy.
    OldCopyFenced,
    /// The instances that may be connected to an accessory's old copy are stopped too.
    UsersFenced,
    /// A removed target does not join again until a person admits it.
    RemovedStaysOut,
    /// An instance that has lost its place runs until its replacement serves.
    Handover,
    /// A deploy waits for its accessories.
    AccessoriesFirst,
    /// After a restore, a service may start on data that a person has put back.
    RestoredDataFound,
    /// A quarantine gives way when a person takes a failing deployment back.
    WayBack,
    /// Health counts the instances of each service, and not only targets.
    ServicesCount,
    /// A jump of the wall clock is not adopted as the cluster's time.
    Clock,
    /// A wall clock that jumped is confirmed only after it was steady for long enough.
    ClockConfirmation,
    /// An attempt of a task is started at most once.
    TaskStartsOnce,
    /// Only an idempotent task is retried automatically.
    TaskIdempotent,
    /// A revoked token or key no longer authenticates anyone.
    Revocation,
    /// A key ages with the cluster's uptime, not by a wall clock.
    KeyUptime,
    /// A key can be renewed for a grace period after it expires.
    RenewalGrace,
    /// A join token expires by the cluster's uptime as well as by the wall clock.
    JoinTokenUptime,
    /// A join token admits no more machines than it has uses.
    JoinTokenUses,
    /// A joining machine cannot take the name of another machine.
    NameTaken,
    /// A member server is recognized by its key, whichever CA signed its certificate.
    KnownServerKey,
    /// A server that was removed is refused on the peer port.
    RemovedServer,
}

/// Whether `check` is enforced. Always true, except in the simulation.
#[cfg(not(feature = "testing"))]
pub const fn is_enforced(_: Check) -> bool {
    true
}

#[cfg(feature = "testing")]
pub use removal::{Removal, is_enforced};

#[cfg(feature = "testing")]
mod removal {
    use std::cell::Cell;

    use super::Check;

    thread_local! {
        static REMOVED: Cell<Option<Check>> = const { Cell::new(None) };
    }

    /// A guard that disables a check in this thread until the guard is dropped.
    pub struct Removal(());

    impl Removal {
        pub fn of(check: Option<Check>) -> Self {
            REMOVED.set(check);
            Self(())
        }
    }

    impl Drop for Removal {
        fn drop(&mut self) {
            REMOVED.set(None);
        }
    }

    /// Whether `check` is enforced in this thread.
    pub fn is_enforced(check: Check) -> bool {
        REMOVED.get() != Some(check)
    }
}
