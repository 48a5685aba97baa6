//! Decides whether a failed gate is the fault of the release, or of the machines that ran it. Both
//! roll the release back, but only its own fault quarantines it.

use roaring::RoaringBitmap;
use swell_records::rollout::{Evidence, FailureCause, RollbackReason, Rollout};

/// Interrupted machines explain failed requests if they are at least one in this many changed
/// targets. In a large fleet some machine is always rebooting.
const INTERRUPTED_ONE_IN: u64 = 10;

/// The targets whose own trouble explains `reason`. Empty if the release is to blame, or if a
/// person took it back.
pub fn targets_to_blame(rollout: &Rollout, reason: &RollbackReason) -> RoaringBitmap {
    let RollbackReason::Verdict { evidence, .. } = reason else { return RoaringBitmap::new() };
    let sets = &rollout.sets;

    match evidence {
        Evidence::TooManyFailures { cause, .. } | Evidence::NoneHealthy { cause, .. } => {
            match cause {
                Some(FailureCause::Reported(_)) => if_all_excused(rollout, sets.failed.clone()),
                _ => if_all_excused(rollout, &sets.changed - &sets.healthy),
            }
        }
        Evidence::UnavailabilityExhausted { .. } => {
            if_all_excused(rollout, &sets.changed - &sets.healthy)
        }
        Evidence::Traffic(_) | Evidence::Fuse(_) | Evidence::Http { .. }
            if could_explain_requests(rollout, &sets.interrupted) =>
        {
            sets.interrupted.clone()
        }
        _ => RoaringBitmap::new(),
    }
}

/// Whether `troubled` targets are enough of the changed ones to explain failed requests.
pub(super) fn could_explain_requests(rollout: &Rollout, troubled: &RoaringBitmap) -> bool {
    troubled.len() * INTERRUPTED_ONE_IN >= rollout.sets.changed.len()
}

/// The targets on which `rollout` has failed, if none of them got as far as starting a service.
pub(crate) fn broken_targets(rollout: &Rollout) -> RoaringBitmap {
    let failed = rollout.failures.iter().filter(|failed| !failed.reverting);
    if_all_excused(rollout, failed.map(|failed| failed.target).collect())
}

/// Returns the `unhealthy` targets if each was interrupted or never got as far as starting a
/// service, for example because its disk is full. Otherwise returns none.
fn if_all_excused(rollout: &Rollout, unhealthy: RoaringBitmap) -> RoaringBitmap {
    let mut excused = &rollout.sets.interrupted - &rollout.sets.failed;
    for failed in rollout.failures.iter().filter(|failed| !failed.reverting) {
        if failed.failure.service.is_some() || failed.failure.exit.is_some() {
            return RoaringBitmap::new();
        }
        excused.insert(failed.target);
    }

    let unhealthy = rollout.without_down_before(unhealthy - &rollout.sets.accepted);
    if unhealthy.is_subset(&excused) { unhealthy } else { RoaringBitmap::new() }
}
