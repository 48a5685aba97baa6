//! Finds the release that an environment ran at a past time, from the records of its rollouts. The
//! answer is exact between rollouts. For a time during a rollout, the answer names the wave.

use swell_records::rollout::{Rollout, RolloutState};
use swell_values::{
    ids::{ReleaseId, RolloutId},
    units::Timestamp,
};

/// The state of one pipeline in one environment at some time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement {
    /// The stable release. None before the first deploy has ended.
    pub release: Option<ReleaseId>,
    /// The last rollout that had begun.
    pub rollout: RolloutId,
    pub phase: PlacementPhase,
}

/// Whether all targets ran the stable release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PlacementPhase {
    Settled,
    /// The rollout was changing targets to `to`. `wave` counts from 1.
    Changing {
        to: ReleaseId,
        wave: u32,
        wave_count: u32,
    },
    /// The rollout had failed, so some targets ran another release.
    Mixed,
    /// The pipeline was undeployed between the end of the rollout and the next one. Rollouts do not
    /// record when.
    UndeployedLater,
}

/// Finds the placement at the time `at`. None if no rollout had begun by then.
///
/// `rollouts` must belong to one pipeline and environment, and may be in any order. They must
/// include every rollout that began after `at`, and the last one that began before. `present` is
/// the current stable release.
pub fn placement_at(
    rollouts: &[Rollout],
    present: Option<&ReleaseId>,
    at: Timestamp,
) -> Option<Placement> {
    let order = |rollout: &&Rollout| (rollout.started_at, rollout.id);
    let (before, after): (Vec<_>, Vec<_>) = rollouts
        .iter()
        .filter(|rollout| rollout.started_at.is_some())
        .partition(|rollout| rollout.started_at <= Some(at));
    let last = before.into_iter().max_by_key(order)?;
    let (release, phase) = if last.ended_at.is_none_or(|ended| ended > at) {
        let wave = last
            .verdicts
            .iter()
            .find(|verdict| verdict.at > at)
            .map_or(last.wave, |verdict| verdict.wave)
            + 1;
        (
            last.stable.clone(),
            PlacementPhase::Changing {
                to: last.release.clone(),
                wave,
                wave_count: last.plan.waves.len() as u32,
            },
        )
    } else {
        let release = if last.state == RolloutState::Deployed {
            Some(last.release.clone())
        } else {
            last.stable.clone()
        };
        let later =
            after.into_iter().min_by_key(order).map_or(present, |next| next.stable.as_ref());
        let phase = match last.state {
            RolloutState::Failed => PlacementPhase::Mixed,
            _ if release.is_some() && later.is_none() => PlacementPhase::UndeployedLater,
            _ => PlacementPhase::Settled,
        };
        (release, phase)
    };
    Some(Placement { release, rollout: last.id, phase })
}
