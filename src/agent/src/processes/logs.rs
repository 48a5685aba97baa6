//! Reads the output of a deployment's running and ended processes on this target as one sequence of
//! lines, a page at a time. A page takes bounded memory and time, however much there is. Blocking.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use super::{
    kept_output::KeptOutput,
    run_lines::{ReadLine, RunLines},
};
use swell_values::{ids::ServiceName, units::Timestamp};
use swell_wire::service_logs::{
    LOG_GAPS_MAX, LOG_PAGE_BYTES, LOG_RUNS_MAX, LogGap, LogPage, LogScan, LogSearch, ServiceLine,
};

/// Time after which a page is returned although it is not full, so that other readers get a turn.
pub(crate) const PAGE_WITHIN: Duration = Duration::from_millis(250);

/// The output of a deployment.
pub(crate) struct DeploymentLog<'a> {
    /// The directory of the deployment.
    pub folder: &'a Path,
    /// The service to read, or `None` for all.
    pub service: Option<&'a ServiceName>,
    pub kept: &'a KeptOutput,
}

impl DeploymentLog<'_> {
    /// Reads the page that `scan` asks for. At least one line is read, even after `deadline`.
    pub fn read_page(&self, scan: LogScan, now: Timestamp, deadline: Instant) -> LogPage {
        let mut pager = Pager::new(scan, now);
        let mut merged = self.open(&mut pager);
        if pager.scan.skip == LogScan::COUNT && pager.scan.began.is_none() {
            // The counted lines will be read again. With exact positions to return to, rotation
            // cannot shift them unnoticed.
            let starts = merged.heads.values().map(|(head, _)| (head.line.run, head.start));
            pager.page.next.extend(starts);
            return LogPage { has_more: true, ..pager.page };
        }

        let mut skipped_to = pager.scan.reached;
        while let Some(read) = merged.next() {
            if pager.scan.began.is_some_and(|began| began < read.line.at && read.line.at <= now) {
                break;
            }
            if pager.is_skipping() {
                skipped_to = read.line.at;
            }
            pager.add(read);
            if pager.weight >= LOG_PAGE_BYTES || Instant::now() >= deadline {
                pager.page.has_more = !merged.heads.is_empty();
                break;
            }
        }

        for service in merged.damaged {
            pager.add_gap(LogGap::Unreadable { service });
        }
        for (service, until) in self.kept.deleted(self.folder) {
            if self.includes(&service) && until > skipped_to && until >= pager.scan.filter.since {
                pager.add_gap(LogGap::Deleted { service, until });
            }
        }
        pager.page
    }

    fn includes(&self, service: &ServiceName) -> bool {
        self.service.is_none_or(|wanted| wanted == service)
    }

    fn open(&self, pager: &mut Pager) -> Merged {
        let mut runs = self.kept.runs(self.folder);
        runs.retain(|_, (service, _)| self.includes(service));
        while runs.len() > LOG_RUNS_MAX {
            runs.pop_first();
            pager.add_gap(LogGap::TooManyRuns);
        }
        pager.page.next.retain(|run, _| runs.contains_key(run));

        let mut merged = Merged::default();
        for (run, (service, dir)) in runs {
            let after = pager.page.next.get(&run).copied();
            let lines = RunLines::open(&dir, &service, run, after, pager.page.now);
            merged.advance(Box::new(lines));
        }
        merged
    }
}

/// The lines of several processes in the order of their times.
#[derive(Default)]
struct Merged {
    /// The next line of each process, by its time and its run.
    heads: BTreeMap<(Timestamp, u64), (ReadLine, Box<RunLines>)>,
    /// The services of the processes whose output could not be read to its end.
    damaged: Vec<ServiceName>,
}

impl Merged {
    fn next(&mut self) -> Option<ReadLine> {
        let (_, (head, rest)) = self.heads.pop_first()?;
        self.advance(rest);
        Some(head)
    }

    fn advance(&mut self, mut lines: Box<RunLines>) {
        match lines.next() {
            Some(head) => drop(self.heads.insert((head.line.at, head.line.run), (head, lines))),
            None => self.damaged.extend(lines.damaged_service().cloned()),
        }
    }
}

/// Fills a page with the lines that a scan selects.
struct Pager {
    scan: LogScan,
    search: Option<LogSearch>,
    page: LogPage,
    weight: usize,
}

impl Pager {
    fn new(mut scan: LogScan, now: Timestamp) -> Self {
        scan.filter.resolve(now);
        let search = scan.filter.search.as_deref().and_then(LogSearch::new);
        let next = std::mem::take(&mut scan.after);
        let page = LogPage { next, reached: scan.reached, now, ..LogPage::default() };
        Self { scan, search, page, weight: 0 }
    }

    fn is_skipping(&self) -> bool {
        self.page.skipped < self.scan.skip
    }

    fn add(&mut self, ReadLine { line, end, lost_bytes, is_split, .. }: ReadLine) {
        let was_read_before = self.page.next.insert(line.run, end).is_some();
        self.page.reached = line.at;
        if lost_bytes > 0 && line.at >= self.scan.filter.since {
            self.add_rotation(&line, was_read_before);
        }
        if !self.scan.filter.overlaps(line.at, line.at) {
            return;
        }
        if is_split {
            self.add_gap(if self.search.is_some() { LogGap::CutLine } else { LogGap::SplitLine });
        }
        if self.search.as_ref().is_some_and(|search| !search.matches(&line.text)) {
            return;
        }
        if self.is_skipping() {
            self.page.skipped += 1;
            return;
        }

        self.weight += line.weight();
        self.page.lines.push(line);
    }

    /// Notes that rotation has deleted the output before `line`.
    fn add_rotation(&mut self, line: &ServiceLine, was_read_before: bool) {
        let service = line.service.clone();
        if !was_read_before {
            return self.add_gap(LogGap::Deleted { service, until: line.at });
        }
        if self.scan.skip != LogScan::COUNT {
            // The lines to skip are gone, and skipping others instead would hide them.
            self.scan.skip = 0;
        }
        self.add_gap(LogGap::Overtaken { service, until: line.at });
    }

    /// Reports `gap`, unless it lies among lines that the reader does not want.
    fn add_gap(&mut self, gap: LogGap) {
        let is_anywhere = matches!(gap, LogGap::Unreadable { .. } | LogGap::TooManyRuns);
        if (is_anywhere || !self.is_skipping()) && self.page.gaps.len() < LOG_GAPS_MAX {
            self.page.gaps.insert(gap);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
