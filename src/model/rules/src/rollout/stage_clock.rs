//! Measures how long the current stage of a rollout has been watched: the time recorded in state,
//! plus the time that the current leader has measured since. Uses only monotonic time, so that
//! neither a new leader nor a jump of the wall clock ends a bake or a deadline early.

use swell_records::rollout::{
    ELAPSED_EVERY, ELAPSED_SHARE, RolloutAction, RolloutHead, RolloutState,
};
use swell_values::units::{Millis, Timestamp};

use super::decide::turning_points;

/// A stage of a rollout. The measurement restarts when any field changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stage {
    state: RolloutState,
    wave: u32,
    step: u32,
    clock_starts: u64,
    paused_at: Option<Timestamp>,
}

impl Stage {
    /// The stage that `rollout` is in.
    pub fn of(rollout: &RolloutHead) -> Self {
        Self {
            state: rollout.state,
            wave: rollout.wave,
            step: rollout.step,
            clock_starts: rollout.clock_starts(),
            paused_at: rollout.paused.as_ref().map(|pause| pause.at),
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Watch {
    stage: Stage,
    since: Millis,
    /// Time recorded in state when the watch began.
    before: Millis,
}

/// The clock of one rollout. The caller must always pass the current time of the same monotonic
/// clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct StageClock {
    watch: Option<Watch>,
}

impl StageClock {
    /// How long the current stage has been watched, excluding pauses.
    pub fn elapsed(&mut self, rollout: &RolloutHead, now: Millis) -> Millis {
        let stage = Stage::of(rollout);
        let watch = match self.watch {
            Some(watch) if watch.stage == stage => watch,
            _ => Watch { stage, since: now, before: rollout.elapsed },
        };
        self.watch = Some(watch);
        let seen = if stage.paused_at.is_some() { 0 } else { now.0.saturating_sub(watch.since.0) };
        Millis(watch.before.0 + seen)
    }

    /// The command that records `elapsed`, if [`ELAPSED_EVERY`] calls for a record. `elapsed` is
    /// the result of [`StageClock::elapsed`], and `due` is the result of
    /// [`next_due`](crate::rollout::decide::next_due).
    pub fn due_record(
        &self,
        rollout: &RolloutHead,
        elapsed: Millis,
        due: Option<Millis>,
    ) -> Option<RolloutAction> {
        self.watch.as_ref()?;
        // Record the end of a bake or deadline, because other servers use the time in state to
        // report what the rollout waits for. The end may come to matter only long after it has
        // passed, as when the wave's last target leaves.
        let is_over = turning_points(rollout).any(|end| rollout.elapsed < end && end <= elapsed);
        let has_grown = due.is_some() && elapsed >= next_record(rollout);
        if rollout.state == RolloutState::Blocked || !(is_over || has_grown) {
            return None;
        }
        Some(rollout.watched_for(elapsed))
    }

    /// How long the leader may sleep if nothing about the rollout changes. None means that it may
    /// sleep until something changes.
    pub fn quiet_for(
        rollout: &RolloutHead,
        elapsed: Millis,
        due: Option<Millis>,
    ) -> Option<Millis> {
        let wake = due?.min(next_record(rollout));
        Some(Millis(wake.0.saturating_sub(elapsed.0).max(1)))
    }
}

/// The elapsed time at which the current stage is next recorded in state.
fn next_record(rollout: &RolloutHead) -> Millis {
    let recorded = rollout.elapsed.0;
    Millis(recorded.saturating_add(ELAPSED_EVERY.0.max(recorded / ELAPSED_SHARE)))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::rollout::{Pause, PauseReason, Purpose};
    use swell_values::principal::Principal;

    use super::*;
    use crate::testing::{FILE, World};

    /// Simulates a leader that watches the first gate of a rollout for a day, with a wait that ends
    /// at `due`. Returns how often the leader woke up, and how often it recorded the time.
    fn watched(due: Millis) -> (u32, u32) {
        let (mut world, file) = World::with_fleet(6, FILE);
        let release = world.release(1, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        let mut clock = StageClock::default();
        let mut now = Millis(7);
        let mut looks = 0;
        let mut records = 0;
        loop {
            looks += 1;
            assert!(looks < 1000, "the leader never rests");
            let mut rollout = world.rollout(id).head;
            rollout.settings.batch_deadline = Millis(due.0 - 1);
            let elapsed = clock.elapsed(&rollout, now);
            let due = Some(due).filter(|due| *due > elapsed);
            if let Some(record) = clock.due_record(&rollout, elapsed, due) {
                records += 1;
                world.ok(record);
                // The time that is lost if the leader fails just before the next record.
                assert!(
                    elapsed.0 - rollout.elapsed.0 <= ELAPSED_EVERY.0.max(elapsed.0 / ELAPSED_SHARE),
                    "{elapsed:?}"
                );
                continue;
            }
            let Some(quiet) = StageClock::quiet_for(&rollout, elapsed, due) else {
                assert!(rollout.elapsed >= elapsed, "the end is recorded");
                return (looks, records);
            };
            now.0 += quiet.0;
        }
    }

    #[test]
    fn time_of_a_stage_is_recorded_ever_less_often_and_not_after_its_end() {
        let (looks, records) = watched(Millis::from_secs(60));
        assert!((1..=13).contains(&records) && looks <= 2 * records + 1, "{looks} {records}");
        let (looks, records) = watched(Millis::from_secs(24 * 3600));
        assert!(records <= 100 && looks <= 2 * records + 1, "{looks} {records}");
    }

    /// A rollout that was watched for three seconds.
    fn head() -> RolloutHead {
        let (mut world, file) = World::with_fleet(1, FILE);
        let release = world.release(1, &file);
        let id = world.start(&release, Purpose::Deploy).unwrap();
        RolloutHead { elapsed: Millis(3000), ..world.rollout(id).head }
    }

    #[test]
    fn stage_is_watched_from_its_recorded_time_on_and_not_while_it_is_paused() {
        let head = head();
        let mut clock = StageClock::default();
        assert_eq!(clock.elapsed(&head, Millis(100)), Millis(3000));
        assert_eq!(clock.elapsed(&head, Millis(1100)), Millis(4000));

        let pause = Pause {
            reason: PauseReason::Requested(Some("lunch".into())),
            by: Principal::system("test"),
            at: Timestamp(0),
        };
        let paused = RolloutHead { paused: Some(pause), ..head.clone() };
        assert_eq!(clock.elapsed(&paused, Millis(2000)), Millis(3000));
        assert_eq!(clock.elapsed(&paused, Millis(9000)), Millis(3000));
        let next_wave = RolloutHead { wave: 1, elapsed: Millis(0), ..head };
        assert_eq!(clock.elapsed(&next_wave, Millis(9500)), Millis(0));
    }

    #[test]
    fn watched_time_is_recorded_after_five_seconds_unless_nothing_is_waited_for() {
        let head = head();
        let mut clock = StageClock::default();
        let due = Some(Millis(60_000));
        assert_eq!(clock.due_record(&head, Millis(9000), due), None, "nothing was watched");

        clock.elapsed(&head, Millis(0));
        assert_eq!(clock.due_record(&head, Millis(7999), due), None);
        let rollout = head.id;
        let elapsed = Millis(8000);
        let blocked = RolloutHead { state: RolloutState::Blocked, ..head.clone() };
        assert_eq!(clock.due_record(&blocked, elapsed, due), None);
        assert_eq!(clock.due_record(&head, elapsed, None), None);

        let record =
            RolloutAction::RecordElapsed { rollout, wave: 0, step: 0, clock_starts: 0, elapsed };
        assert_eq!(clock.due_record(&head, elapsed, due), Some(record));
        assert_eq!(
            clock.due_record(&RolloutHead { elapsed, ..head }, elapsed, due),
            None,
            "that was recorded"
        );
    }
}
