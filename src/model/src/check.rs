//! Names the safety checks of the rules, so that the simulation can remove each one and prove that
//! it notices. Knows nothing of what they check.

/// A check of the rules that the simulation removes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Check {
    /// No more builds of a pipeline are assigned than its concurrency allows.
    Concurrency,
    /// A build that has a live attempt is not assigned again.
    LiveAttempt,
    /// Only the live attempt changes its build.
    Fence,
    /// A command of another epoch is refused.
    Epoch,
    /// Changing targets respects `max_unavailable` and `spread`.
    Availability,
    /// Reverting targets respects `rollback.max_unavailable` and `spread`.
    RollbackAvailability,
    /// The condition of a passing verdict holds when it is applied.
    Verdict,
    /// A rollout changes only targets of its present wave.
    Membership,
    /// A rollback ends only after every touched target was reverted.
    EveryTargetReverted,
    /// A release that was rolled back is not deployed again.
    Quarantine,
    /// Only a rollout that goes forward assigns its release.
    Forward,
    /// A build takes only transitions of its state machine.
    BuildArrow,
    /// An artifact that something needs is not deleted.
    ArtifactNeeded,
    /// Instances of a service whose targets are all lost stay in the routes.
    #[cfg(any(test, feature = "testing"))]
    LastInstancesStay,
    /// Instances of lost targets leave the routes while other targets serve.
    #[cfg(any(test, feature = "testing"))]
    LostInstancesLeave,
    /// A weight is at most the share of targets that are healthy on the new release.
    HealthyShare,
    /// A warm instance is in the routes only while the split names its release.
    #[cfg(any(test, feature = "testing"))]
    WarmNeedsSplit,
    /// A target that is connected is not declared lost.
    ConnectedIsNotLost,
    /// A report that is not newer than the last one changes nothing.
    ReportOrder,
    /// A target runs a pipeline of one environment only.
    SharedTarget,
    /// A wall clock that jumps is not adopted.
    Clock,
    /// A wall clock that jumped is confirmed only after it was steady for long enough.
    ClockConfirmation,
    /// An attempt of a task is started once.
    TaskStartsOnce,
    /// Only an idempotent task runs again by itself.
    TaskIdempotent,
    /// A token or key that was revoked proves nothing.
    Revocation,
    /// A key ages with the cluster's uptime, not by a wall clock.
    KeyUptime,
    /// A key may renew for some time after its expiry.
    RenewalGrace,
    /// A join token ends with the cluster's uptime too.
    JoinTokenUptime,
    /// A join token lets in no more machines than it has uses.
    JoinTokenUses,
    /// A joiner does not get the name of another machine.
    NameTaken,
    /// A member is known by its key, whichever CA signed its certificate.
    KnownServerKey,
    /// A server that was removed is refused on the peer port.
    RemovedServer,
}

/// Whether `check` is enforced. Always true, except in the simulation.
#[cfg(not(all(test, feature = "simulation")))]
pub(crate) const fn is_enforced(_: Check) -> bool {
    true
}

#[cfg(test)]
#[cfg(feature = "simulation")]
pub(crate) use removal::{Removal, is_enforced};

#[cfg(test)]
#[cfg(feature = "simulation")]
mod removal {
    use std::cell::Cell;

    use super::Check;

    thread_local! {
        static REMOVED: Cell<Option<Check>> = const { Cell::new(None) };
    }

    /// Removes a check from the rules in this thread until it is dropped.
    pub(crate) struct Removal(());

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

    pub(crate) fn is_enforced(check: Check) -> bool {
        REMOVED.get() != Some(check)
    }
}
