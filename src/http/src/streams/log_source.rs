//! Decides which page of a target's output to request next, and says in words what is missing. It
//! does no I/O.
//!
//! Output can only be read forward. To find the last lines, a first pass counts the lines page by
//! page. The second pass returns to the page in which the wanted lines begin.

use std::collections::{BTreeSet, VecDeque};

use swell_values::units::Timestamp;
use swell_wire::service_logs::{LOG_RUNS_MAX, LogFilter, LogGap, LogPage, LogScan, ServiceLine};

/// Maximum number of places to return to. Beyond it, the second pass reads more again.
const MARKS_MAX: usize = 32;

/// Maximum number of gaps that are remembered, so that each is reported once.
const REPORTED_MAX: usize = 512;

/// The lines that a reader wants from each target.
#[derive(Debug, Clone)]
pub struct Wanted {
    pub filter: LogFilter,
    /// Limits the past lines to the last ones.
    pub tail: Option<u32>,
    /// Whether new lines are awaited.
    pub follow: bool,
}

/// The progress of reading one target.
pub struct LogSource {
    /// The request for the next page.
    pub scan: LogScan,
    /// Lines that were received, and not yet passed on.
    pub lines: VecDeque<ServiceLine>,
    /// Number of earlier lines that `tail` has left out.
    pub omitted: u64,
    follow: bool,
    /// The first pass, while it runs.
    count: Option<Count>,
    /// Number of lines that may still be returned.
    lines_left: usize,
    reported: BTreeSet<LogGap>,
}

struct Count {
    wanted: u64,
    total: u64,
    /// The last pages that have selected lines, as far as they are needed for `wanted` lines.
    marks: VecDeque<Mark>,
}

/// The beginning of a page, and the number of selected lines from there to the next mark.
struct Mark {
    scan: LogScan,
    lines: u64,
}

impl Count {
    fn add(&mut self, scan: &LogScan, lines: u64) {
        if lines == 0 {
            return;
        }
        self.total = self.total.saturating_add(lines);
        if self.marks.len() < MARKS_MAX {
            self.marks.push_back(Mark { scan: scan.clone(), lines });
        } else if let Some(last) = self.marks.back_mut() {
            last.lines = last.lines.saturating_add(lines);
        }
        while self.marks.len() > 1 && self.lines_from(1) >= self.wanted {
            self.marks.pop_front();
        }
    }

    fn lines_from(&self, mark: usize) -> u64 {
        self.marks.iter().skip(mark).fold(0, |sum, mark| sum.saturating_add(mark.lines))
    }

    /// The first request of the second pass.
    fn second_pass(mut self, filter: LogFilter) -> LogScan {
        let skip = self.lines_from(0).saturating_sub(self.wanted);
        match self.marks.pop_front() {
            Some(mark) if self.total > self.wanted => LogScan { skip, began: None, ..mark.scan },
            // Only a pass from the very beginning learns what was deleted.
            _ => LogScan { filter, ..LogScan::default() },
        }
    }
}

impl LogSource {
    pub fn new(Wanted { filter, tail, follow }: Wanted) -> Self {
        let count =
            tail.map(|lines| Count { wanted: lines.into(), total: 0, marks: VecDeque::new() });
        let skip = if count.is_some() { LogScan::COUNT } else { 0 };
        Self {
            scan: LogScan { filter, skip, ..LogScan::default() },
            lines: VecDeque::new(),
            omitted: 0,
            follow,
            count,
            lines_left: match tail {
                Some(lines) if !follow => lines as usize,
                _ => usize::MAX,
            },
            reported: BTreeSet::new(),
        }
    }

    /// Whether the first pass still runs, so that `omitted` is not known yet.
    pub fn is_counting(&self) -> bool {
        self.count.is_some()
    }

    /// Takes the answer to `scan`. Returns whether more lines are waiting, and the new gaps.
    pub fn take(&mut self, page: LogPage) -> (bool, Vec<LogGap>) {
        let LogPage { mut lines, next, has_more, skipped, reached, now, gaps, .. } = page;
        self.scan.filter.resolve(now);
        if let Some(count) = &mut self.count {
            count.add(&self.scan, skipped);
        }
        self.scan.after = next;
        self.scan.reached = reached;
        if self.is_counting() || !self.follow {
            self.scan.began.get_or_insert(now);
        }

        if let Some(count) = self.count.take_if(|_| !has_more) {
            self.omitted = count.total.saturating_sub(count.wanted);
            self.scan = count.second_pass(self.scan.filter.clone());
            return (true, Vec::new());
        }
        if self.is_counting() {
            return (true, Vec::new());
        }

        self.scan.skip = if lines.is_empty() { self.scan.skip.saturating_sub(skipped) } else { 0 };
        lines.truncate(self.lines_left);
        self.lines_left -= lines.len();
        self.lines = lines.into();
        if self.reported.len() > REPORTED_MAX {
            self.reported.clear();
        }
        let new_gaps = gaps.into_iter().filter(|gap| self.reported.insert(gap.clone())).collect();
        (has_more && self.lines_left > 0, new_gaps)
    }
}

/// Says what `gap` on `target` means for the reader, and what to do about it.
pub fn gap_sentence(target: &str, gap: &LogGap) -> String {
    match gap {
        LogGap::Deleted { service, until } => format!(
            "{target} has deleted output of {service} from before {}; `forward_to_journal` in the \
             agent's settings keeps more",
            utc(*until)
        ),
        LogGap::Overtaken { service, until } => format!(
            "output of {service} on {target} is missing before {}, because it was written faster \
             than it was read; select less with --search or --target",
            utc(*until)
        ),
        LogGap::Unreadable { service } => format!(
            "{target} cannot read the rest of the output of a process of {service}; check its disk"
        ),
        LogGap::SplitLine => {
            format!("very long lines from {target} are split into parts")
        }
        LogGap::CutLine => format!(
            "{target} has very long lines, of which a search shows only a part; \
             read them with --since and --until instead"
        ),
        LogGap::TooManyRuns => format!(
            "only the newest {LOG_RUNS_MAX} processes on {target} are read; name a service, as in \
             PIPELINE/SERVICE"
        ),
    }
}

/// `at` in a form that `--since` and `--until` accept.
pub fn utc(at: Timestamp) -> String {
    let second = i64::try_from(at.0.div_ceil(1000)).unwrap_or_default();
    jiff::Timestamp::from_second(second).unwrap_or_default().to_string()
}

#[cfg(test)]
mod tests {
    use swell_values::testing::name;
    use swell_wire::service_logs::LogPosition;

    use super::*;

    /// The answer of an agent that reads three of the lines `0..total` for a page, and selects
    /// every `step`th.
    fn answer(scan: &LogScan, total: u64, step: u64) -> LogPage {
        let first = scan.after.get(&1).map_or(0, |position| position.frame);
        let end = total.min(first + 3);
        let mut page = LogPage { has_more: end < total, ..LogPage::default() };
        page.next.insert(1, LogPosition { frame: end, within: 0 });
        for number in (first..end).filter(|number| number % step == 0) {
            if page.skipped < scan.skip {
                page.skipped += 1;
                continue;
            }
            let at = Timestamp(number);
            let text = String::new();
            page.lines.push(ServiceLine {
                at,
                service: name("web"),
                run: 1,
                stderr: false,
                text,
                is_partial: false,
            });
        }
        page
    }

    #[test]
    fn tail_is_exactly_the_last_selected_lines_and_the_rest_is_counted() {
        for (total, step) in [(0, 1), (5, 1), (1000, 1), (1000, 7)] {
            for tail in [0, 1, 5, 120, 2000] {
                let filter = LogFilter::default();
                let mut source = LogSource::new(Wanted { filter, tail: Some(tail), follow: false });
                let mut shown = Vec::new();
                let mut has_more = true;
                while has_more {
                    has_more = source.take(answer(&source.scan, total, step)).0;
                    shown.extend(source.lines.drain(..).map(|line| line.at.0));
                }

                let all: Vec<u64> = (0..total).step_by(step as usize).collect();
                let omitted = all.len().saturating_sub(tail as usize);
                assert_eq!(shown, all[omitted..], "{total} {step} {tail}");
                assert_eq!(source.omitted, omitted as u64);
            }
        }
    }
}
