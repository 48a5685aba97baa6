//! Live event streams. All are served from one shared in-memory tail, so a stream that keeps up
//! never reads the database. A stream that is further behind reads the event store, under a
//! separate concurrency limit, until it reaches the tail.

use std::{sync::Arc, time::Duration};

use tokio::{sync::watch, time::Instant};

use crate::{
    app::App,
    history::{
        archive,
        event_reads::{read_events, read_subject},
    },
    limits::quotas::Share,
    problem::Problem,
    streams::shared_event_tail::encode,
};
use hyper::StatusCode;
use swell_artifacts::segments::events::Wanted;
use swell_projections::event_tail::{EncodedEvent, Read};
use swell_records::event::Event;
use swell_rules::authorization::access::Rights;
use swell_values::{event_seq::EventSeq, subject::Subject};

/// Maximum number of events that one read returns.
const READ_EVENTS_MAX: usize = 256;
/// How long a stream that is filtered by rights collects new events, so that it reads those rights
/// only a few times a second.
const COLLECT_FOR: Duration = Duration::from_millis(150);
/// Maximum number of subjects in one filter.
const SUBJECTS_MAX: usize = 32;

/// The subjects that a client wants. An empty filter matches all events.
#[derive(Debug, Clone, Default)]
pub struct SubjectFilter {
    wanted: Vec<String>,
    /// The subject, if the filter names exactly one. The tail has an index by subject.
    only: Option<Subject>,
}

impl SubjectFilter {
    /// Parses `rollout/r7,build/,cluster`: subjects, or kinds that end in a slash.
    pub fn parse(text: Option<&str>) -> Result<Self, Problem> {
        let wanted: Vec<String> =
            text.into_iter().flat_map(|text| text.split(',')).map(str::to_owned).collect();
        let is_valid = |subject: &String| {
            matches!(subject.as_str(), "cluster" | "archive" | "scheduler")
                || subject.split_once('/').is_some_and(|(kind, _)| !kind.is_empty())
        };
        if wanted.len() > SUBJECTS_MAX || !wanted.iter().all(is_valid) {
            let hint = format!(
                "write up to {SUBJECTS_MAX} of `rollout/r7`, `build/`, `cluster`, separated by commas"
            );
            return Err(Problem::invalid("`subject` is not a filter of subjects", hint));
        }

        let only = match wanted.as_slice() {
            [only] => only.parse().ok(),
            _ => None,
        };
        Ok(Self { wanted, only })
    }

    /// The subject, if the filter names exactly one. The tail and the event store have an index by
    /// subject.
    pub fn only(&self) -> Option<&Subject> {
        self.only.as_ref()
    }

    /// The events that are read from the archive for this filter; [`matches`](Self::matches)
    /// selects among them.
    pub fn wanted(&self) -> Wanted<'_> {
        self.only.as_ref().map_or(Wanted::All, Wanted::About)
    }

    /// Whether the event is about one of the subjects.
    pub fn matches(&self, event: &Event) -> bool {
        if self.wanted.is_empty() {
            return true;
        }
        let subject = event.subject.to_string();
        let is_wanted = |wanted: &String| {
            if wanted.ends_with('/') {
                subject.starts_with(wanted.as_str())
            } else {
                subject == *wanted
            }
        };
        self.wanted.iter().any(is_wanted)
    }
}

/// An item of an event stream.
pub enum StreamItem {
    Event(EncodedEvent),
    /// All events up to this cursor were sent or filtered out.
    Cursor(EventSeq),
    /// The stream ends; the client may reconnect.
    End(Problem),
}

/// One client's position in the event log.
pub struct EventStream {
    app: App,
    rights: Arc<Rights>,
    share: Arc<Share>,
    /// The newest event when the stream began. Each read of older events counts against the
    /// client's quota as one request, as a page would.
    history_end: EventSeq,
    filter: SubjectFilter,
    /// All events up to this cursor were sent or filtered out.
    cursor: EventSeq,
    newest: watch::Receiver<EventSeq>,
    heartbeat_at: Instant,
}

impl EventStream {
    /// Starts a stream of the events after `after`, or by default of new events. Fails if events
    /// after `after` were deleted.
    pub async fn start(
        app: App,
        rights: Arc<Rights>,
        share: Arc<Share>,
        after: Option<EventSeq>,
        filter: SubjectFilter,
    ) -> Result<Self, Problem> {
        let newest = app.events.newest();
        // Use the newest event in state, because the tail may lag slightly. A client that has just
        // made a change does not want to see it again.
        let history_end = *app.node.last_event().borrow();
        let cursor = after.unwrap_or(history_end);
        let heartbeat_at = Instant::now() + app.options.heartbeat;
        let stream = Self { app, rights, share, history_end, filter, cursor, newest, heartbeat_at };
        if stream.read_tail().is_none() {
            let permit = stream.app.events.database_read_permit().await?;
            let events = stream.app.node.events();
            let check = stream.app.read(move |view| match archive::sealed_up_to(view)? {
                // The events after the cursor are in the archive.
                sealed if cursor < sealed => Ok(()),
                _ => read_events(&events, cursor, 1).map(drop),
            });
            check.await?;
            drop(permit);
        }
        Ok(stream)
    }

    /// The stream's current position.
    pub fn cursor(&self) -> EventSeq {
        self.cursor
    }

    /// The next items; waits until there are some, or until a heartbeat is due.
    pub async fn next(&mut self) -> Result<Vec<StreamItem>, Problem> {
        loop {
            if self.cursor < self.history_end {
                tokio::time::sleep_until(self.share.reserve(std::time::Instant::now()).into())
                    .await;
            }

            // Mark before reading, so that an event that arrives during the read is not missed.
            self.newest.mark_unchanged();
            let (events, read_up_to) = match self.read_tail() {
                Some(read) => read,
                None => self.read_state().await?,
            };
            let events = self.visible(events).await?;
            let has_advanced = read_up_to.is_some_and(|seq| seq > self.cursor);
            self.cursor = read_up_to.unwrap_or(self.cursor).max(self.cursor);
            if !events.is_empty() {
                self.heartbeat_at = Instant::now() + self.app.options.heartbeat;
                return Ok(events.into_iter().map(StreamItem::Event).collect());
            }
            if has_advanced && Instant::now() < self.heartbeat_at {
                continue;
            }

            // A steady flow of hidden events must not keep the heartbeat from being sent.
            if Instant::now() >= self.heartbeat_at {
                return Ok(self.heartbeat());
            }
            match tokio::time::timeout_at(self.heartbeat_at, self.newest.changed()).await {
                Ok(Ok(())) if self.rights.is_administrator() => {}
                Ok(Ok(())) => tokio::time::sleep(COLLECT_FOR).await,
                Ok(Err(_)) => {
                    let hint = "follow events at another server, with the same cursor";
                    return Err(Problem::new(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "stopped",
                        "the server is stopping",
                        hint,
                    ));
                }
                Err(_) => return Ok(self.heartbeat()),
            }
        }
    }

    fn heartbeat(&mut self) -> Vec<StreamItem> {
        self.heartbeat_at = Instant::now() + self.app.options.heartbeat;
        vec![StreamItem::Cursor(self.cursor)]
    }

    /// Keeps the events that the client may see now. Its rights are read after the events, so no
    /// event that follows a revocation gets through.
    async fn visible(&self, mut events: Vec<EncodedEvent>) -> Result<Vec<EncodedEvent>, Problem> {
        if events.is_empty() || self.rights.is_administrator() {
            return Ok(events);
        }

        let rights = Arc::clone(&self.rights);
        let filter = self.app.read(move |view| {
            let all = events.iter().map(|kept| &*kept.event);
            let hidden = rights.reload(view)?.hidden_events(view, all)?;
            events.retain(|kept| !hidden.contains(&kept.event.seq));
            Ok(events)
        });
        filter.await
    }

    /// Returns the matching events after the cursor, and the position up to which the tail was
    /// read. `None` if the tail does not reach back to the cursor.
    fn read_tail(&self) -> Option<(Vec<EncodedEvent>, Option<EventSeq>)> {
        self.app.events.read(|tail| {
            if let Some(only) = &self.filter.only {
                let Read::Events(events) = tail.read_subject(only, self.cursor, READ_EVENTS_MAX)
                else {
                    return None;
                };
                let is_all = events.len() < READ_EVENTS_MAX;
                let read_up_to = if is_all {
                    Some(tail.last())
                } else {
                    events.last().map(|kept| kept.event.seq)
                };
                return Some((events, read_up_to));
            }
            let Read::Events(mut events) = tail.read(self.cursor, READ_EVENTS_MAX) else {
                return None;
            };
            let read_up_to = events.last().map(|kept| kept.event.seq);
            events.retain(|kept| self.filter.matches(&kept.event));
            Some((events, read_up_to))
        })
    }

    /// Like `read_tail`, but reads the database. Only a few streams may do that at a time.
    async fn read_state(&self) -> Result<(Vec<EncodedEvent>, Option<EventSeq>), Problem> {
        let permit = self.app.events.database_read_permit().await?;
        let cursor = self.cursor;
        let filter = self.filter.clone();
        let events = self.app.node.events();
        if cursor < self.app.read(|view| Ok(archive::sealed_up_to(view)?)).await? {
            let read = archive::events(&self.app, cursor, filter.wanted(), READ_EVENTS_MAX).await?;
            let wanted = read.events.into_iter().filter(|event| filter.matches(event));
            let encoded = wanted.map(|event| EncodedEvent {
                encoded: encode(&event).into(),
                event: Arc::new(event),
            });
            let encoded = encoded.collect();
            drop(permit);
            return Ok((encoded, Some(read.up_to)));
        }

        let read = self.app.read(move |_| {
            let newest = events.last();
            let found = match filter.only() {
                Some(only) => read_subject(&events, only, cursor, READ_EVENTS_MAX)?,
                None => read_events(&events, cursor, READ_EVENTS_MAX)?,
            };
            let last = found.last().map(|event| event.seq);
            // Unless the read hit its limit, it found all of the subject's events up to `newest`.
            let is_all = filter.only().is_some() && found.len() < READ_EVENTS_MAX;
            let read_up_to =
                if is_all { Some(last.map_or(newest, |last| last.max(newest))) } else { last };
            let wanted = found.into_iter().filter(|event| filter.matches(event));
            let encoded = wanted.map(|event| EncodedEvent {
                encoded: encode(&event).into(),
                event: Arc::new(event),
            });
            Ok((encoded.collect(), read_up_to))
        });

        let read = read.await;
        drop(permit);
        read
    }
}
