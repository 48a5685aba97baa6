//! Limits how often the leader reevaluates a waiting rollout while its targets send reports. Each
//! decision reads a few records for every chunk of the rollout's targets.

use swell_records::{
    fleet::chunk::chunk_numbers,
    rollout::{Rollout, RolloutCounts, RolloutHead},
};
use swell_values::units::Millis;

/// The cooldown for each chunk that has targets of the rollout. Scaling by chunks keeps the cost
/// per second independent of the number of targets.
const PER_CHUNK: Millis = Millis(20);

/// The longest time between two decisions.
const COOLDOWN_MAX: Millis = Millis(1000);

/// The period after a decision to wait, during which progress alone does not trigger a new
/// decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Cooldown {
    /// The rollout as it was at the last decision.
    decided_on: RolloutHead,
    until: Millis,
}

impl Cooldown {
    /// Starts a cooldown at `now`, after the leader decided that `rollout` must wait. The cooldown
    /// lasts at most `wait`, after which time alone changes the decision. A rollout without a plan
    /// gets no cooldown, because it has no targets to read.
    pub fn new(rollout: &Rollout, now: Millis, wait: Option<Millis>) -> Self {
        let chunks = chunk_numbers(&rollout.plan.targets()).count() as u64;
        let length =
            Millis(chunks * PER_CHUNK.0).min(COOLDOWN_MAX).min(wait.unwrap_or(COOLDOWN_MAX));
        Self { decided_on: rollout.head.clone(), until: Millis(now.0 + length.0) }
    }

    /// The remaining cooldown of `rollout` at `now`, by the clock that started it. None if a
    /// decision is due.
    pub fn left(&self, rollout: &RolloutHead, now: Millis) -> Option<Millis> {
        let left = self.until.0.checked_sub(now.0).filter(|left| *left > 0)?;
        (!is_urgent(&self.decided_on, rollout)).then_some(Millis(left))
    }
}

/// Whether the rollout has changed in a way that needs a decision at once: a command changed it,
/// more targets failed, or the last awaited target has answered. Other changes in the health of
/// targets can wait.
fn is_urgent(before: &RolloutHead, now: &RolloutHead) -> bool {
    let RolloutCounts { healthy, failed, restored, .. } = now.counts;
    let counts = RolloutCounts {
        healthy,
        restored,
        failed: failed.min(before.counts.failed),
        ..before.counts
    };
    let with_progress = RolloutHead {
        counts,
        unsettled_chunks: now.unsettled_chunks.clone(),
        revision: now.revision,
        ..before.clone()
    };
    with_progress != *now || have_answered(&now.counts) && !have_answered(&before.counts)
}

/// Whether every target has reported a result for its latest assignment.
fn have_answered(counts: &RolloutCounts) -> bool {
    if counts.reverted > 0 {
        counts.restored >= counts.reverted
    } else {
        counts.healthy + counts.failed >= counts.changed
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use roaring::RoaringBitmap;
    use swell_records::{
        fleet::observation::Progress,
        rollout::{Purpose, RolloutAction},
    };
    use swell_values::ids::RolloutId;

    use super::*;
    use crate::testing::{FILE, World};

    /// A rollout that waits for the four targets of its only wave, with a cooldown that starts at
    /// 100 ms.
    fn waiting() -> (World, RolloutId, Cooldown) {
        waiting_in_chunks_of(4)
    }

    fn waiting_in_chunks_of(chunk_targets: u32) -> (World, swell_values::ids::RolloutId, Cooldown) {
        let (mut world, file) = World::with_sparse_fleet(
            4,
            chunk_targets,
            &FILE.replace(r#"[1, "50%", "100%"]"#, r#"["100%"]"#),
        );
        world.deployed(1, &file);
        let release = world.release(2, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        world.change_wave(id);
        let cooldown = Cooldown::new(&world.rollout(id), Millis(100), None);
        (world, id, cooldown)
    }

    #[test]
    fn progress_waits_for_the_next_decision_until_the_last_target_has_answered() {
        let (mut world, id, cooldown) = waiting();
        let release = world.rollout(id).release.clone();
        for target in 0..3 {
            world.report(target, Some(&release), Progress::Healthy, true);
            assert_eq!(cooldown.left(&world.rollout(id), Millis(101)), Some(Millis(19)));
            assert_eq!(cooldown.left(&world.rollout(id), Millis(120)), None, "it is over");
        }
        world.report(3, Some(&release), Progress::Healthy, true);
        assert_eq!(cooldown.left(&world.rollout(id), Millis(101)), None);
    }

    #[test]
    fn last_answer_of_a_chunk_waits_for_the_next_decision() {
        let (mut world, id, cooldown) = waiting_in_chunks_of(1);
        let release = world.rollout(id).head.release;
        world.report(0, Some(&release), Progress::Healthy, true);
        assert_eq!(cooldown.left(&world.rollout(id), Millis(100)), Some(Millis(80)));
    }

    #[test]
    fn failure_and_whatever_a_person_does_call_for_a_decision_at_once() {
        let (world, id, cooldown) = waiting();
        assert!(cooldown.left(&world.rollout(id), Millis(100)).is_some());
        let mut failed = world.clone();
        let release = world.rollout(id).release.clone();
        failed.report(0, Some(&release), Progress::Failed, true);
        assert_eq!(cooldown.left(&failed.rollout(id), Millis(100)), None);

        let why = Some("no".to_owned());
        for action in [
            RolloutAction::Abort { rollout: id, why: why.clone() },
            RolloutAction::Pause { rollout: id, why },
        ] {
            let mut world = world.clone();
            world.ok(action);
            assert_eq!(cooldown.left(&world.rollout(id), Millis(100)), None);
        }
    }

    #[test]
    fn cooldown_grows_with_the_targets_up_to_a_second_and_ends_with_the_wait() {
        let (world, id, _) = waiting();
        let mut rollout = world.rollout(id);
        let mut of = |targets: RoaringBitmap, wait| {
            rollout.plan.waves[0].targets = targets;
            Cooldown::new(&rollout, Millis(0), wait).left(&rollout, Millis(0))
        };
        let lengths = [0, 1024, 5000, 1 << 20].map(|total| of((0..total).collect(), None));
        assert_eq!(lengths, [None, Some(Millis(20)), Some(Millis(100)), Some(Millis(1000))]);
        assert_eq!(
            of([0, 1024, 5000].into(), None),
            Some(Millis(60)),
            "few targets in many chunks take as many reads"
        );
        assert_eq!(
            of((0..5000).collect(), Some(Millis(30))),
            Some(Millis(30)),
            "a bake ends in time"
        );
    }

    #[test]
    fn failure_that_was_decided_on_counts_as_an_answer_and_its_recovery_as_progress() {
        let (mut world, id, _) = waiting();
        let release = world.rollout(id).head.release;
        world.report(0, Some(&release), Progress::Failed, true);
        let cooldown = Cooldown::new(&world.rollout(id), Millis(100), None);
        let mut recovered = world.clone();
        recovered.report(0, Some(&release), Progress::Healthy, true);
        assert!(cooldown.left(&recovered.rollout(id), Millis(100)).is_some());
        (1..4).for_each(|target| world.report(target, Some(&release), Progress::Healthy, true));
        assert_eq!(cooldown.left(&world.rollout(id), Millis(100)), None);
    }

    #[test]
    fn rollback_waits_for_the_next_decision_until_the_last_target_is_restored() {
        let (mut world, id, _) = waiting();
        world.ok(RolloutAction::Abort { rollout: id, why: None });
        world.ok(RolloutAction::RevertTargets { rollout: id, targets: (0..4).collect() });
        let cooldown = Cooldown::new(&world.rollout(id), Millis(100), None);
        let stable = world.rollout(id).head.stable;
        let is_due = [0, 1, 2, 3].map(|target| {
            world.report(target, stable.as_ref(), Progress::Healthy, true);
            cooldown.left(&world.rollout(id), Millis(100)).is_none()
        });
        assert_eq!(is_due, [false, false, false, true]);
    }
}
