//! Reads from the event store, starting at a cursor. Both pages and streams use these functions.

use hyper::StatusCode;

use crate::problem::Problem;
use swell_artifacts::segments::events::Wanted;
use swell_raft::{EventStore, EventsError};
use swell_records::event::Event;
use swell_values::{event_seq::EventSeq, subject::Subject};

/// Up to `limit` events after `after`, or 410 with the current cursor if they were deleted.
pub fn read_events(
    events: &EventStore,
    after: EventSeq,
    limit: usize,
) -> Result<Vec<Event>, Problem> {
    events.range(after, limit).map_err(|error| problem(events, error))
}

/// Up to `limit` events about `subject` after `after`, from the index of subjects.
pub fn read_subject(
    events: &EventStore,
    subject: &Subject,
    after: EventSeq,
    limit: usize,
) -> Result<Vec<Event>, Problem> {
    read_index(events, after, || {
        events.by_subject(subject, Some(after), false, limit).map_err(Problem::internal)
    })
}

/// Up to `limit` audited events after `after`, from the audit index.
pub fn read_audited(
    events: &EventStore,
    after: EventSeq,
    limit: usize,
) -> Result<Vec<Event>, Problem> {
    read_index(events, after, || events.audited(after, limit).map_err(Problem::internal))
}

/// Up to `limit` events between `after` and `before`, newest first, from the index that `wanted`
/// names.
pub fn read_newest(
    events: &EventStore,
    wanted: Wanted<'_>,
    after: EventSeq,
    before: EventSeq,
    limit: usize,
) -> Result<Vec<Event>, Problem> {
    let found = match wanted {
        Wanted::About(subject) => events.by_subject(subject, Some(before), true, limit),
        wanted => events.newest(before, matches!(wanted, Wanted::Audited), limit),
    };
    let mut found = found.map_err(Problem::internal)?;
    found.retain(|event| event.seq > after);
    let covered_after = match found.last() {
        Some(oldest) if found.len() == limit => oldest.seq,
        _ => after,
    };
    if events.is_fetching_after(covered_after) {
        return Err(problem(events, EventsError::Fetching));
    }
    Ok(found)
}

/// Runs `read` on an index, and checks that no events after `after` were deleted or are still being
/// fetched from another server. An index alone cannot show such gaps.
fn read_index(
    events: &EventStore,
    after: EventSeq,
    read: impl FnOnce() -> Result<Vec<Event>, Problem>,
) -> Result<Vec<Event>, Problem> {
    read_events(events, after, 1)?;
    if events.is_fetching_after(after) {
        return Err(problem(events, EventsError::Fetching));
    }
    let found = read()?;
    // Check again, because events may have been deleted during the read.
    read_events(events, after, 1)?;
    Ok(found)
}

fn problem(events: &EventStore, error: EventsError) -> Problem {
    match error {
        EventsError::Gone { .. } => {
            let hint = "read the current state, then follow events from `cursor`";
            Problem::new(StatusCode::GONE, "cursor_too_old", error.to_string(), hint)
                .cursor(events.last())
        }
        EventsError::Fetching => {
            let hint = "retry in a few seconds, or use another server";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, "behind", error.to_string(), hint)
                .retryable()
        }
        EventsError::Storage(error) => Problem::internal(error),
    }
}
