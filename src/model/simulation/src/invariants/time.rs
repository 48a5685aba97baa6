//! Asserts that the time in state never runs backward and never runs much faster than true time,
//! however wall clocks jump, and that events carry the real time.

use swell_records::{
    change::Change,
    cluster::clock::{CLOCK_CONFIRM_AFTER, CLOCK_STEP_MAX, MonotonicTime},
    command::{Action, ClusterAction, Command},
};
use swell_rules::context::Applied;
use swell_values::units::Millis;

use super::{Check, Checks};
use crate::{history::History, server::true_time};

/// The wall clock of a process, as inferred from its commands.
#[derive(Clone, Copy)]
pub(super) struct WallClock {
    run: u64,
    /// Wall clock minus monotonic time, in milliseconds.
    offset: i64,
    /// Monotonic time of the first command with this offset. `latest` is that of the most recent
    /// one.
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
            self.began = None;
            self.runs = 0;
        }
        let adopted = applied.changes.iter().rev().find_map(|change| match change {
            Change::Cluster(cluster) => Some(cluster.clock.now),
            _ => None,
        });
        let Some(now) = adopted else { return Ok(()) };

        for event in &applied.events {
            if event.at != command.at.max(now) {
                return Err(format!("time: event {} does not carry the real time", event.seq));
            }
            if now < self.at {
                return Err(format!("time: it ran backwards at {}", event.seq));
            }

            self.at = now;
            if confirms {
                continue;
            }

            // Adopted time passes at most six times as fast as true time, apart from one step for
            // each new process. The first command may have arrived late, so the measurement starts
            // when it was stamped.
            let (began_at, began) = *self
                .began
                .get_or_insert((now, true_time(command.monotonic).min(history.world.now)));
            let adopted = now.since(began_at);
            let passed = history.world.now.since(began);
            if adopted.0 > 6 * passed.0 + self.runs * CLOCK_STEP_MAX.0 {
                return Err(format!("time: {adopted} passed in {passed} at {}", event.seq));
            }
        }
        Ok(())
    }

    /// Returns how long the applied commands have shown the same wall clock without a jump. State
    /// cannot know of a jump that was undone before the next applied command.
    fn steady(&mut self, command: &Command) -> Millis {
        // Uses the times with which the command was stamped, since the command may arrive late.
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
