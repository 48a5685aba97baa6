//! Merges the output of several targets by time, holding at most one page of each. Agents are asked
//! only as fast as the client reads. Knows nothing of how pages travel.

use std::{collections::VecDeque, time::Duration};

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep_until};

use crate::streams::log_relay::{LogReader, NoPage};
use swell_api::log::ServiceLogEntry;
use swell_model::service_logs::{LogPage, LogStart, ServiceLine};

/// Interval at which a followed target is asked for news.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// Pause after a target did not answer, since the others wait while it is asked.
const SILENT_PAUSE: Duration = Duration::from_secs(20);

/// The most targets that one reader asks at once.
const ASKED_MAX: usize = 16;

/// The most full pages of a target in a row for which the others wait: 16 MiB. One that prints
/// without end must not hide them.
const FULL_PAGES_MAX: u32 = 512;

/// The log of one target.
struct Source {
    target: u32,
    name: String,
    start: LogStart,
    /// The time from which an age in `start` counts, however late the target answers.
    began: Instant,
    lines: VecDeque<ServiceLine>,
    /// Full pages in a row. Unless it is 0, the next page may have lines that come before those of
    /// other targets.
    full_pages: u32,
    /// Time to ask for the next page; None after the last.
    due: Option<Instant>,
    /// Whether the last page was missing, which is said once.
    is_missing: bool,
}

/// The merged log of several targets.
pub struct MergedLog {
    reader: LogReader,
    sources: Vec<Source>,
    follow: bool,
}

impl MergedLog {
    /// The log of `targets`, which are numbers with names. Without `follow` it ends after the lines
    /// that there are.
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

    /// Asks the targets that are due and returns the entries whose turn has come, which may be
    /// none. None at the end.
    pub async fn next(&mut self) -> Option<Vec<ServiceLogEntry>> {
        let due = |source: &Source| source.due.filter(|_| source.lines.is_empty());
        sleep_until(self.sources.iter().filter_map(due).min()?).await;
        let (now, reader) = (Instant::now(), &self.reader);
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
            // Asked together next time, their news is merged too.
            let soon = now + FOLLOW_EVERY;
            self.sources
                .iter_mut()
                .for_each(|source| source.due = source.due.map(|due| due.max(soon)));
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
    /// Reads the next page. Returns a notice where output is missing.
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
                (self.lines, self.start) = (lines.into(), LogStart::After(next));
                if has_more && full_pages < FULL_PAGES_MAX {
                    (self.full_pages, self.due) = (full_pages + 1, Some(now));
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
