//! Merges the output of several targets by time, holding at most one page per target. Agents are
//! asked for pages only as fast as the client reads.

use std::{collections::VecDeque, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep_until};

use crate::streams::log_relay::{LogReader, NoPage};
use swell_api::build::log::ServiceLogEntry;
use swell_wire::service_logs::{LogPage, LogStart, ServiceLine};

/// Interval at which a followed target is polled for new output.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// Delay before a target that did not respond is asked again. The delay is needed because the other
/// targets wait while it is asked.
const SILENT_PAUSE: Duration = Duration::from_secs(20);

/// The most targets that one reader asks at once.
const ASKED_MAX: usize = 16;

/// Maximum number of consecutive full pages (16 MiB) from one target for which the other targets
/// wait. A target that prints endlessly must not hide the others.
const FULL_PAGES_MAX: u32 = 512;

/// The log of one target.
struct Source {
    target: u32,
    name: String,
    start: LogStart,
    /// The reference time for an age in `start`, so that the range does not depend on how late the
    /// target responds.
    began: Instant,
    lines: VecDeque<ServiceLine>,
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
    sources: Vec<Source>,
    follow: bool,
}

impl MergedLog {
    /// Creates the merged log of `targets`, given as number and name. Without `follow`, the log
    /// ends after the existing lines.
    pub fn new(
        reader: LogReader,
        targets: Vec<(u32, String)>,
        start: &LogStart,
        follow: bool,
    ) -> Self {
        let due = Some(Instant::now());
        let source = |(target, name)| Source {
            target,
            name,
            start: start.clone(),
            began: Instant::now(),
            lines: VecDeque::new(),
            full_pages: 0,
            due,
            is_missing: false,
        };
        Self { reader, sources: targets.into_iter().map(source).collect(), follow }
    }

    /// Polls the targets that are due, and returns the entries that are next in time order,
    /// possibly none. Returns `None` at the end of the log.
    pub async fn next(&mut self) -> Option<Vec<ServiceLogEntry>> {
        let due = |source: &Source| if source.lines.is_empty() { source.due } else { None };
        sleep_until(self.sources.iter().filter_map(due).min()?).await;
        let now = Instant::now();
        let reader = &self.reader;
        let mut asking = Vec::new();
        for source in
            self.sources.iter_mut().filter(|source| due(source).is_some_and(|due| due <= now))
        {
            asking.push(source.refill(reader, now, self.follow));
        }

        let notices: Vec<_> = stream::iter(asking).buffer_unordered(ASKED_MAX).collect().await;
        let mut entries: Vec<_> = notices.into_iter().flatten().collect();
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

    /// Takes the earliest line, unless a page that was not read yet may have an earlier one.
    fn earliest(&mut self) -> Option<ServiceLogEntry> {
        if self.sources.iter().any(|source| source.lines.is_empty() && source.full_pages > 0) {
            return None;
        }
        let heads =
            self.sources.iter_mut().filter_map(|source| Some((source.lines.front()?.at, source)));
        let (_, source) = heads.min_by_key(|(at, _)| *at)?;
        let ServiceLine { at, service, run, stderr, text } = source.lines.pop_front()?;
        Some(ServiceLogEntry::Log {
            at: at.0,
            target: source.name.clone(),
            service: service.to_string(),
            run,
            stderr,
            text,
        })
    }
}

impl Source {
    /// Reads the next page. Returns a notice if output is missing.
    async fn refill(
        &mut self,
        reader: &LogReader,
        now: Instant,
        follow: bool,
    ) -> Option<ServiceLogEntry> {
        let mut start = self.start.clone();
        if let LogStart::Tail { age_max: Some(age), .. } = &mut start {
            age.0 = age.0.saturating_add(self.began.elapsed().as_millis() as u64);
        }

        let page = reader.page(self.target, start).await;
        let was_missing = std::mem::replace(&mut self.is_missing, page.is_err());
        let full_pages = std::mem::take(&mut self.full_pages);
        self.due = follow.then_some(
            now + if page == Err(NoPage::NoAnswer) { SILENT_PAUSE } else { FOLLOW_EVERY },
        );

        let remark = match page {
            Ok(LogPage { lines, next, has_more, .. }) => {
                self.lines = lines.into();
                self.start = LogStart::After(next);
                if has_more && full_pages < FULL_PAGES_MAX {
                    self.full_pages = full_pages + 1;
                    self.due = Some(now);
                }
                (has_more && self.due.is_none())
                    .then_some("has more output than is shown at once")?
            }
            Err(_) if was_missing => return None,
            Err(NoPage::NotConnected) => "is not connected; its output is missing",
            Err(NoPage::NoAnswer) => "did not answer; its output is missing",
        };
        Some(ServiceLogEntry::Notice { text: format!("{} {remark}", self.name) })
    }
}
