//! Time in state: never backwards, and never much faster than it passes, however wall clocks jump.

use super::{Check, Checks};
use crate::simulation::{history::History, server::true_time};
use crate::{
    apply::Applied,
    clock::{CLOCK_CONFIRM_AFTER, CLOCK_STEP_MAX, MonotonicTime},
    command::{Action, ClusterAction, Command},
    units::Millis,
};

/// The wall clock of a process, as its commands tell of it.
#[derive(Clone, Copy)]
pub(super) struct WallClock {
    run: u64,
    /// How far it is ahead of the monotonic time, in milliseconds.
    offset: i64,
    /// The monotonic times of the first and the latest command that told of it.
    first: Millis,
    latest: Millis,
}

impl Checks {
    pub(super) fn time(
        &mut self,
        history: &History,
        command: &Command,
        applied: &Applied,
    ) -> Check {
        if self.run != command.monotonic.run {
            self.run = command.monotonic.run;
            self.runs += 1;
        }
        let confirms = matches!(command.action, Action::Cluster(ClusterAction::ConfirmTime));
        let steady = self.steady(command);
        if confirms {
            if steady < CLOCK_CONFIRM_AFTER {
                return Err(format!("time: a clock was confirmed that jumped {steady} ago"));
            }
            (self.began, self.runs) = (None, 0);
        }
        for event in &applied.events {
            if event.at < self.at {
                return Err(format!("time: it ran backwards at {}", event.seq));
            }
            self.at = event.at;
            if confirms {
                continue;
            }
            // Adopted time passes at most six times as fast as true time, apart from one step for
            // each new process. The first command may be late, and its time is as of when it was
            // stamped.
            let (began_at, began) = *self
                .began
                .get_or_insert((event.at, true_time(command.monotonic).min(history.world.now)));
            let (adopted, passed) = (event.at.since(began_at), history.world.now.since(began));
            if adopted.0 > 6 * passed.0 + self.runs * CLOCK_STEP_MAX.0 {
                return Err(format!("time: {adopted} passed in {passed} at {}", event.seq));
            }
        }
        Ok(())
    }

    /// For how long the applied commands have told of one wall clock that has not jumped. State
    /// cannot know of a jump that was taken back before the next of them.
    fn steady(&mut self, command: &Command) -> Millis {
        // As it was stamped: it may be late.
        let offset = command.at.0 as i64 - command.monotonic.elapsed.0 as i64;
        let is_same = |seen: &WallClock| {
            seen.run == command.monotonic.run && seen.offset.abs_diff(offset) <= CLOCK_STEP_MAX.0
        };
        let MonotonicTime { run, elapsed } = command.monotonic;
        let mut seen = self.wall_clock.filter(is_same).unwrap_or(WallClock {
            run,
            offset,
            first: elapsed,
            latest: elapsed,
        });
        seen.latest = seen.latest.max(elapsed);
        self.wall_clock = Some(seen);
        Millis(seen.latest.0 - seen.first.0)
    }
}
