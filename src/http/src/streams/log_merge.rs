//! Merges the output of several targets by time, holding at most one page per target. Agents are
//! asked for pages only as fast as the client reads.

use std::{collections::VecDeque, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep_until};

use crate::streams::{
    log_relay::{LogReader, NoPage},
    log_source::{LogSource, Wanted, gap_sentence, utc},
};
use swell_api::build::log::ServiceLogEntry;
use swell_wire::service_logs::{LogStart, ServiceLine};

/// Maximum number of targets whose output is merged. Further targets follow in groups of this size.
pub const GROUP_MAX: usize = 50;

/// Interval at which a followed target is polled for new output.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// Delay before a target that did not respond is asked again. The delay is needed because the other
/// targets wait while it is asked.
const SILENT_PAUSE: Duration = Duration::from_secs(20);

/// The most targets that one reader asks at once.
const ASKED_MAX: usize = 16;

/// Maximum number of consecutive full pages (16 MiB) from one followed target for which the other
/// targets wait. A target that prints endlessly must not hide the others.
const FOLLOWED_PAGES_MAX: u32 = 512;

/// The same for a log that is not followed (8 GiB), which is more than a target keeps.
const PAGES_MAX: u32 = 1 << 18;

/// The number of full pages that a page without lines counts as, since it takes much longer.
const EMPTY_PAGE_COST: u32 = 16;

/// The log of one target.
struct Source {
    target: u32,
    name: String,
    log: LogSource,
    /// Number of consecutive full pages. Unless it is 0, the next page may have lines that are
    /// older than those of other targets.
    full_pages: u32,
    /// Time at which to request the next page. `None` after the last page.
    due: Option<Instant>,
    /// Whether the last page was missing. The reader is notified only once.
    is_missing: bool,
}

/// The merged log of several targets.
pub struct MergedLog {
    reader: LogReader,
    wanted: Wanted,
    sources: Vec<Source>,
    /// The numbers and names of the targets of later groups.
    waiting: VecDeque<(u32, String)>,
    /// The reference time for an age in `wanted`, so that the range does not depend on how late a
    /// target responds.
    began: Instant,
    /// Whether the reader is yet to be told how many lines the tail leaves out.
    reports_omitted: bool,
}

impl MergedLog {
    /// Creates the merged log of `targets`, given as number and name. Unless it is followed, the
    /// log ends after the existing lines.
    pub fn new(reader: LogReader, targets: Vec<(u32, String)>, wanted: Wanted) -> Self {
        let waiting = targets.into();
        let began = Instant::now();
        let reports_omitted = wanted.tail.is_some_and(|lines| lines > 0);
        Self { reader, wanted, sources: Vec::new(), waiting, began, reports_omitted }
    }

    /// Polls the targets that are due, and returns the entries that are next in time order,
    /// possibly none. Returns `None` at the end of the log.
    pub async fn next(&mut self) -> Option<Vec<ServiceLogEntry>> {
        let due = |source: &Source| if source.log.lines.is_empty() { source.due } else { None };
        if self.sources.iter().all(|source| due(source).is_none()) {
            self.begin_group();
        }
        sleep_until(self.sources.iter().filter_map(due).min()?).await;
        let now = Instant::now();
        let reader = &self.reader;
        let mut asking = Vec::new();
        for source in
            self.sources.iter_mut().filter(|source| due(source).is_some_and(|due| due <= now))
        {
            asking.push(source.refill(reader, self.began, now, self.wanted.follow));
        }

        let notices: Vec<_> = stream::iter(asking).buffer_unordered(ASKED_MAX).collect().await;
        let notices = notices.into_iter().flatten().chain(self.omitted_notice());
        let mut entries: Vec<_> = notices.map(|text| ServiceLogEntry::Notice { text }).collect();
        entries.extend(std::iter::from_fn(|| self.earliest()));
        if self.sources.iter().all(|source| source.full_pages == 0) {
            // Poll the targets together next time, so that their new lines are merged too.
            let soon = now + FOLLOW_EVERY;
            for source in self.sources.iter_mut() {
                source.due = source.due.map(|due| due.max(soon));
            }
        }
        Some(entries)
    }

    fn begin_group(&mut self) {
        let count = self.waiting.len().min(GROUP_MAX);
        let source = |(target, name)| Source {
            target,
            name,
            log: LogSource::new(self.wanted.clone()),
            full_pages: 0,
            due: Some(Instant::now()),
            is_missing: false,
        };
        self.sources = self.waiting.drain(..count).map(source).collect();
    }

    /// Says once, when all targets have counted their lines, how many of them are left out.
    fn omitted_notice(&mut self) -> Option<String> {
        let is_counting = |source: &Source| source.log.is_counting() && !source.is_missing;
        if !self.reports_omitted || self.sources.iter().any(is_counting) {
            return None;
        }
        self.reports_omitted = false;
        let tail = self.wanted.tail?;
        let omitted = self.sources.iter().map(|source| source.log.omitted);
        let earlier = omitted.fold(0, u64::saturating_add);
        (earlier > 0).then(|| {
            format!(
                "showing the last {tail} lines of each target, and not the {earlier} before; \
                 choose a span of time to see those"
            )
        })
    }

    /// Takes the earliest line, unless a page that was not read yet may have an earlier one.
    fn earliest(&mut self) -> Option<ServiceLogEntry> {
        if self.sources.iter().any(|source| source.log.lines.is_empty() && source.full_pages > 0) {
            return None;
        }
        let heads = self
            .sources
            .iter_mut()
            .filter_map(|source| Some((source.log.lines.front()?.at, source)));
        let (_, source) = heads.min_by_key(|(at, _)| *at)?;
        let ServiceLine { at, service, run, stderr, text, is_partial } =
            source.log.lines.pop_front()?;
        Some(ServiceLogEntry::Log {
            at: at.0,
            target: source.name.clone(),
            service: service.to_string(),
            run,
            stderr,
            text,
            partial: is_partial,
        })
    }
}

impl Source {
    /// Reads the next page. Returns a notice for each part of the output that is missing.
    async fn refill(
        &mut self,
        reader: &LogReader,
        began: Instant,
        now: Instant,
        follow: bool,
    ) -> Vec<String> {
        let mut scan = self.log.scan.clone();
        if let Some(age) = &mut scan.filter.age_max {
            age.0 = age.0.saturating_add(began.elapsed().as_millis() as u64);
        }

        let page = reader.page(self.target, LogStart::Lines(scan.clone())).await;
        let was_missing = std::mem::replace(&mut self.is_missing, page.is_err());
        let full_pages = std::mem::take(&mut self.full_pages);
        self.due = follow.then_some(
            now + if page == Err(NoPage::NoAnswer) { SILENT_PAUSE } else { FOLLOW_EVERY },
        );

        let name = &self.name;
        let page = match page {
            Ok(page) => page,
            Err(_) if was_missing => return Vec::new(),
            Err(NoPage::NotConnected) => {
                return vec![format!(
                    "{name} is not connected, so its output is missing; try again once it is back"
                )];
            }
            Err(NoPage::NoAnswer) => {
                return vec![format!(
                    "{name} did not answer, so output is missing; try again with --target {name}"
                )];
            }
        };

        let cost = if page.lines.is_empty() { EMPTY_PAGE_COST } else { 1 };
        self.log.scan = scan;
        let (has_more, gaps) = self.log.take(page);
        let mut notices: Vec<_> = gaps.iter().map(|gap| gap_sentence(name, gap)).collect();
        let pages_max = if follow { FOLLOWED_PAGES_MAX } else { PAGES_MAX };
        if has_more && full_pages < pages_max {
            self.full_pages = full_pages + cost;
            self.due = Some(now);
        } else if has_more && !follow {
            notices.push(format!(
                "{name} has more output than is read at once; continue with --target {name} \
                 --since {}",
                utc(self.log.scan.reached)
            ));
        }
        notices
    }
}
