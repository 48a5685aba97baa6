//! The cluster's time as state records it, called the adopted time. It follows the leader's wall
//! clock only at a plausible rate, so that a jump of that clock makes nothing expire. People see
//! the real time instead.

use serde::{Deserialize, Serialize};
use swell_values::units::{Millis, Timestamp};

/// The maximum by which one command advances the adopted time, on top of the monotonic time that
/// has passed.
pub const CLOCK_STEP_MAX: Millis = Millis::from_secs(5);

/// Extra speed at which the adopted time catches up with the wall clock, as a multiple of monotonic
/// time. It is added to the normal speed.
const EXTRA_SPEED: u64 = 5;

/// Time for which the leader's wall clock must be ahead by the same amount before the leader may
/// confirm that clock.
pub const CLOCK_CONFIRM_AFTER: Millis = Millis::from_secs(600);

/// The latest wall-clock time that a new cluster accepts as its first time: the start of 2031. The
/// limit exists because the first time cannot be checked against anything else, and the adopted
/// time never runs backward.
///
/// Neither this constant nor [`BEGINNING`] may change once released, since servers of all versions
/// must adopt the same time.
const BEGINNING_MAX: Timestamp = Timestamp(1_924_992_000_000);

/// The time at which a cluster starts if its first wall clock is later than [`BEGINNING_MAX`]: the
/// start of 2026. The cluster counts from there until a wall clock is confirmed.
const BEGINNING: Timestamp = Timestamp(1_767_225_600_000);

/// The largest difference at which two wall clocks still agree. It exceeds the time that reading
/// another server's clock may take.
const CLOCK_SKEW_MAX: Millis = Millis::from_secs(2);

/// Returns the latest time that the clocks of a majority have reached, so that a minority cannot
/// move the time in either direction.
///
/// `others` has an item for each other voter, which is `None` if that voter's clock is unknown.
/// Returns `own` if it agrees with the majority's time, or if too few clocks are known.
pub fn majority_time(own: Timestamp, others: &[Option<Timestamp>]) -> Timestamp {
    let mut known: Vec<Timestamp> = others.iter().flatten().copied().chain([own]).collect();
    known.sort_unstable();
    let reached = known.into_iter().nth_back(others.len().div_ceil(2));
    reached.filter(|reached| reached.0.abs_diff(own.0) > CLOCK_SKEW_MAX.0).unwrap_or(own)
}

/// Monotonic time of the process that proposed a command. Times from different runs of the process
/// cannot be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MonotonicTime {
    /// A random number for each start of a process.
    pub run: u64,
    /// Time since an arbitrary moment of the run.
    pub elapsed: Millis,
}

/// A wall clock that is ahead of the adopted time by more than [`CLOCK_STEP_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockDisagreement {
    /// Monotonic time at which the disagreement was first noticed.
    pub since: Millis,
    /// Wall clock minus monotonic time. The offset stays constant while both clocks advance at the
    /// same rate.
    offset: u64,
}

/// The adopted time, which never runs backward, together with the clock readings of the last
/// command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterClock {
    pub now: Timestamp,
    /// Sum of the monotonic time between commands. It is independent of wall clocks, and does not
    /// advance while the servers are down.
    pub uptime: Millis,
    /// Monotonic time of the last command.
    last: MonotonicTime,
    pub disagreement: Option<ClockDisagreement>,
    /// The wall clock of the last command, if it was ahead of the adopted time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ahead: Option<Timestamp>,
}

impl ClusterClock {
    /// The real time of the last command. It is never before the adopted time, so it runs backward
    /// only when a wall clock that had jumped ahead is corrected.
    pub fn real(&self) -> Timestamp {
        self.ahead.unwrap_or_default().max(self.now)
    }

    /// Whether the recorded time `at` is still far in the future, and so came from a wrong clock.
    pub fn is_mistaken(&self, at: Timestamp) -> bool {
        at.since(self.real()) > CLOCK_CONFIRM_AFTER
    }

    /// Moves the adopted time toward `wall`, as far as is plausible for the `monotonic` time that
    /// has passed since the last command.
    ///
    /// - If the wall clock is ahead, the time advances by up to [`CLOCK_STEP_MAX`] more than has
    ///   passed, and at most six times as fast as monotonic time. A flood of commands therefore
    ///   adopts a jump no sooner than a few commands would.
    /// - If the wall clock is behind, the time advances at half speed instead of standing still.
    /// - The first wall clock is adopted as it is, unless it is later than [`BEGINNING_MAX`].
    pub fn advance(&mut self, wall: Timestamp, monotonic: MonotonicTime) {
        let same_run = monotonic.run == self.last.run;
        let passed =
            if same_run { monotonic.elapsed.0.saturating_sub(self.last.elapsed.0) } else { 0 };
        self.uptime = Millis(self.uptime.0.saturating_add(passed));

        // The monotonic times of two processes cannot be compared.
        let step = if same_run {
            passed.saturating_mul(EXTRA_SPEED).min(CLOCK_STEP_MAX.0)
        } else {
            CLOCK_STEP_MAX.0
        };
        let elapsed =
            if same_run { monotonic.elapsed.max(self.last.elapsed) } else { monotonic.elapsed };
        self.last = MonotonicTime { run: monotonic.run, elapsed };
        if self.now == Timestamp(0) {
            if wall <= BEGINNING_MAX {
                self.now = wall;
                return;
            }
            self.now = BEGINNING;
        }

        let earliest = self.now.0.saturating_add(passed / 2);
        let latest = self.now.0.saturating_add(passed).saturating_add(step);
        self.now = Timestamp(wall.0.clamp(earliest, latest));
        self.ahead = (wall > self.now).then_some(wall);

        // A smaller lead is no disagreement, since the adopted time soon catches up. Even with a
        // correct clock, each command that arrives a little late causes such a lead.
        self.disagreement = if wall.0 > latest.saturating_add(CLOCK_STEP_MAX.0) {
            let offset = wall.0.saturating_sub(elapsed.0);
            let known = self
                .disagreement
                .filter(|known| same_run && known.offset.abs_diff(offset) <= CLOCK_STEP_MAX.0);
            Some(known.unwrap_or(ClockDisagreement { since: elapsed, offset }))
        } else {
            None
        };
    }

    /// Whether the leader's wall clock has been ahead of the cluster's time by the same amount for
    /// [`CLOCK_CONFIRM_AFTER`].
    pub fn is_steadily_ahead(&self) -> bool {
        self.disagreement.is_some_and(|known| {
            self.last.elapsed.0.saturating_sub(known.since.0) >= CLOCK_CONFIRM_AFTER.0
        })
    }

    /// Adopts `wall`, however far it is ahead. An earlier time is ignored.
    pub fn confirm(&mut self, wall: Timestamp) {
        self.now = self.now.max(wall);
        self.disagreement = None;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const YEAR: u64 = 365 * 86_400_000;
    const START: u64 = 50 * YEAR;

    fn at(run: u64, elapsed: u64) -> MonotonicTime {
        MonotonicTime { run, elapsed: Millis(elapsed) }
    }

    /// A clock that has seen a correct wall clock for `secs` seconds.
    fn running(secs: u64) -> ClusterClock {
        let mut clock = ClusterClock::default();
        for second in 0..=secs {
            clock.advance(Timestamp(START + second * 1000), at(1, second * 1000));
        }
        clock
    }

    #[test]
    fn real_time_follows_a_jump_and_its_correction_while_the_adopted_time_does_not() {
        let mut clock = running(10);
        let before = clock.now;
        let later = before.plus(Millis::from_secs(1860));

        clock.advance(later, MonotonicTime { run: 77, elapsed: Millis(0) });
        assert_eq!(clock.real(), later);
        assert_eq!(clock.now, before.plus(CLOCK_STEP_MAX));
        assert!(!clock.is_mistaken(later));

        let corrected = before.plus(Millis::from_secs(20));
        clock.advance(corrected, MonotonicTime { run: 77, elapsed: Millis::from_secs(20) });
        assert_eq!(clock.real(), corrected);
        assert!(clock.is_mistaken(later));
    }

    #[test]
    fn minority_of_clocks_does_not_move_the_time() {
        let [behind, right, close, ahead] =
            [START - YEAR, START, START + 900, START + YEAR].map(Timestamp);
        for wrong in [behind, ahead] {
            assert_eq!(majority_time(wrong, &[Some(right), Some(right)]), right);
            assert_eq!(majority_time(right, &[Some(wrong), Some(close)]), right);
            assert_eq!(
                majority_time(wrong, &[Some(wrong), Some(right), Some(right), Some(right)]),
                right
            );
        }

        assert_eq!(majority_time(ahead, &[Some(right)]), right);
        assert_eq!(majority_time(ahead, &[Some(right), None]), right);
        assert_eq!(majority_time(right, &[Some(ahead), Some(ahead)]), ahead);
        assert_eq!(
            (majority_time(ahead, &[]), majority_time(ahead, &[None, None])),
            (ahead, ahead)
        );
    }

    #[test]
    fn own_clock_counts_while_it_is_within_two_seconds_of_the_majority() {
        let adopted = |own| majority_time(Timestamp(own), &[Some(Timestamp(START)); 2]).0;
        assert_eq!(
            [START - 2001, START - 2000, START + 2000, START + 2001].map(adopted),
            [START, START - 2000, START + 2000, START]
        );
    }

    #[test]
    fn wall_clock_disagrees_only_when_it_stays_more_than_five_seconds_ahead() {
        for (ahead, disagrees) in [(5000, false), (5001, true)] {
            let mut clock = running(1);
            clock.advance(Timestamp(START + 7000 + ahead), at(1, 2000));
            assert_eq!(
                (clock.now, clock.disagreement.is_some()),
                (Timestamp(START + 7000), disagrees)
            );
        }
    }

    #[test]
    fn clock_follows_a_correct_wall_clock_exactly() {
        assert_eq!(running(100).now, Timestamp(START + 100_000));
        assert_eq!(running(100).disagreement, None);
    }

    #[test]
    fn correct_clock_never_disagrees_however_its_commands_come() {
        let mut clock = running(1);
        // The cases: the two clocks are read 20 ms apart, several commands come within a
        // millisecond, one command is overtaken by others, and one is slow.
        for (wall, elapsed) in [
            (2000, 2020),
            (2021, 2021),
            (2022, 2021),
            (2500, 2500),
            (2400, 2400),
            (2501, 2501),
            (9000, 9900),
        ] {
            clock.advance(Timestamp(START + wall), at(1, elapsed));
            assert_eq!(clock.disagreement, None, "at {wall} ms");
        }

        clock.advance(Timestamp(START + 9901), at(1, 9901));
        assert_eq!(clock.disagreement, None);
        clock.advance(Timestamp(START + 9902 + 3 * CLOCK_STEP_MAX.0), at(1, 9902));
        assert!(clock.disagreement.is_some());
    }

    #[test]
    fn clock_of_a_new_cluster_does_not_begin_decades_ahead() {
        let mut clock = ClusterClock::default();
        clock.advance(Timestamp(BEGINNING.0 + 70 * YEAR), at(1, 0));
        assert!(clock.now.0 <= BEGINNING.0 + CLOCK_STEP_MAX.0, "{clock:?}");
        // The wall clock is corrected, and is then adopted like any clock that is ahead.
        let right = |second: u64| Timestamp(BEGINNING.0 + YEAR / 2 + second * 1000);
        (1..=601).for_each(|second| clock.advance(right(second), at(1, second * 1000)));
        assert!(clock.is_steadily_ahead());
        clock.confirm(right(601));
        assert_eq!(clock.now, right(601));
    }

    #[test]
    fn clock_is_confirmable_after_ten_minutes_of_one_offset() {
        let mut clock = running(1);
        for second in 2..700 {
            clock.advance(Timestamp(START + YEAR + second * 1000), at(1, second * 1000));
            assert_eq!(clock.is_steadily_ahead(), second >= 602, "after {second} s");
        }
        let wall = Timestamp(START + YEAR + 700_000);
        clock.confirm(wall);
        assert_eq!((clock.now, clock.disagreement), (wall, None));
    }

    #[test]
    fn clock_is_not_confirmable_when_the_offset_changes() {
        let mut clock = running(1);
        for second in 2..2000 {
            let jump = YEAR + second / 300 * 60_000;
            clock.advance(Timestamp(START + jump + second * 1000), at(1, second * 1000));
            assert!(!clock.is_steadily_ahead(), "after {second} s");
        }
    }

    proptest! {
        #[test]
        fn clock_never_runs_backwards_nor_jumps(
            steps in prop::collection::vec((0u64..60_000, prop::sample::select(vec![0i64, 0, 0, 3_000, -3_000, 1, -1]), 0u64..20), 1..200)
        ) {
            let mut clock = running(1);
            let mut elapsed = 1000;
            let mut offset = 0i64;
            let mut run = 1;
            for (passed, jump, restart) in steps {
                elapsed += passed;
                // A jump of 1 or -1 means a year. The process also changes now and then.
                offset = match jump { 1 => YEAR as i64, -1 => -(YEAR as i64), small => small + if offset.unsigned_abs() < YEAR { 0 } else { offset } };
                run += u64::from(restart == 0);
                let before = clock;
                let wall = Timestamp((START + elapsed).saturating_add_signed(offset));
                clock.advance(wall, at(run, elapsed));
                let most = if run == before.last.run { passed + (passed * EXTRA_SPEED).min(CLOCK_STEP_MAX.0) } else { CLOCK_STEP_MAX.0 };
                prop_assert!(clock.now >= before.now, "{:?} after {:?}", clock, before);
                prop_assert!(clock.now.0 - before.now.0 <= most, "{:?} after {:?}", clock, before);
            }
        }
    }
}
