//! The work of one service and release: its total, and its last minutes. Those stay as they are
//! once the service has stopped, so that its successor can be compared with them.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use swell_values::units::Millis;
use swell_wire::processes::{ServiceWork, Work};

/// The length of a slice. It is a little below the interval of the monitor's own readings.
const SLICE: Duration = Duration::from_millis(4900);

/// Number of slices that are kept.
const SLICES_MAX: usize = 24;

/// What the processes of a service have done so far.
#[derive(Debug, Default)]
pub(super) struct WorkHistory {
    total: Work,
    /// Oldest first, each with the time at which it began.
    slices: VecDeque<(Instant, Work)>,
}

impl WorkHistory {
    /// Adds what one process has done until `now`.
    pub fn add(&mut self, work: Work, now: Instant) {
        self.total.add(work);
        match self.slices.back_mut() {
            Some((began, slice)) if now.duration_since(*began) < SLICE => slice.add(work),
            _ => self.slices.push_back((now, work)),
        }
        if self.slices.len() > SLICES_MAX {
            self.slices.pop_front();
        }
    }

    /// The figures for a server. The time before the first line is left out, because work may only
    /// just have begun to arrive.
    pub fn report(&self) -> ServiceWork {
        let slices = || self.slices.iter().map(|(_, slice)| *slice);
        let first = slices().position(|slice| slice.lines > 0).unwrap_or(0);

        let mut report = ServiceWork { total: self.total, ..ServiceWork::default() };
        let mut silence = Millis(0);
        for slice in slices().skip(first) {
            report.recent.add(slice);
            silence.0 = if slice.lines == 0 { silence.0 + SLICE.as_millis() as u64 } else { 0 };
            report.longest_silence = report.longest_silence.max(silence);
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The report after one slice for each number of lines.
    fn report_after(lines: impl IntoIterator<Item = u64>) -> ServiceWork {
        let mut history = WorkHistory::default();
        let mut now = Instant::now();
        for lines in lines {
            now += Duration::from_secs(5);
            history.add(Work { time: Millis::from_secs(5), lines, cpu_us: 0 }, now);
        }
        history.report()
    }

    #[test]
    fn recent_work_begins_with_its_first_line() {
        let report = report_after([0, 0, 0, 3, 0, 0, 1]);
        assert_eq!(report.recent, Work { time: Millis::from_secs(20), lines: 4, cpu_us: 0 });
        assert_eq!(report.longest_silence, Millis(9800));
    }

    #[test]
    fn only_the_total_keeps_old_work() {
        let report = report_after([1; 100]);
        assert_eq!(report.total.lines, 100);
        assert_eq!(report.recent.lines, 24);
    }
}
