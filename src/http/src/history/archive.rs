//! Reads records and events that were moved from state to the archive, with limits per request.
//! Lists that begin in state continue here.

use std::sync::Arc;

use hyper::StatusCode;
use serde::de::DeserializeOwned;
use tokio::sync::SemaphorePermit;

use crate::{app::App, problem::Problem, reads::page::DECODED_MAX};
use swell_artifacts::{
    segments::{
        Limits, SegmentError, SegmentReader,
        events::{EventsRead, NewestEvents, Wanted, events_after, events_before, newest_about},
        records::{self, Order, RecordsRead},
    },
    store::StoreError,
};
use swell_raft::View;
use swell_records::{
    archive::{ArchiveKind, SegmentSummary, segments_of},
    build::Build,
    cluster::Cluster,
    event::Event,
    pipeline::Pipeline,
    rollout::{Rollout, RolloutHead},
    tables::{ReadTables, TablesError, key},
};
use swell_rules::authorization::access::Rights;
use swell_values::{event_seq::EventSeq, ids::PipelineName, subject::Subject, units::Timestamp};

/// The error code for a request that has reached its limit on archive reads.
const OVER_LIMIT: &str = "archive_limit";

/// The segments of `kind` that state refers to, those with the newest content first.
pub fn roots<T: ReadTables>(
    tables: &T,
    kind: ArchiveKind,
) -> Result<Vec<SegmentSummary>, TablesError> {
    Ok(segments_of(tables, kind)?.into_iter().map(|segment| segment.summary).collect())
}

/// The last event that is in the archive and no longer in the event log.
pub fn sealed_up_to<T: ReadTables>(tables: &T) -> Result<EventSeq, TablesError> {
    Ok(Cluster::load(tables)?.events_archived_to)
}

/// One read of the archive. If its segments are merged meanwhile, the read is repeated with the
/// current segments.
struct ArchiveRead<'a> {
    app: &'a App,
    kind: ArchiveKind,
    reader: SegmentReader,
    _permit: SemaphorePermit<'a>,
    is_repeated: bool,
}

impl<'a> ArchiveRead<'a> {
    /// Begins a read with a request's full limits.
    async fn begin(app: &'a App, kind: ArchiveKind) -> Result<Self, Problem> {
        // The semaphore is never closed while the app exists.
        let permit = app.archive_reads.acquire().await.map_err(Problem::internal)?;
        let reader = SegmentReader::new(Arc::clone(&app.content), Limits::default());
        Ok(Self { app, kind, reader, _permit: permit, is_repeated: false })
    }

    /// The segments that state currently refers to.
    async fn roots(&self) -> Result<Vec<SegmentSummary>, Problem> {
        let kind = self.kind;
        self.app.read(move |view| Ok(roots(view, kind)?)).await
    }

    /// Returns the result, or `None` if the read must be repeated because a segment was merged
    /// away. A read is repeated only once.
    fn answer<T>(&mut self, read: Result<T, SegmentError>) -> Option<Result<T, Problem>> {
        let was_merged = matches!(read, Err(SegmentError::Store(StoreError::NotFound(_))));
        if was_merged && !std::mem::replace(&mut self.is_repeated, true) {
            return None;
        }
        Some(read.map_err(problem))
    }
}

fn problem(error: SegmentError) -> Problem {
    match error {
        SegmentError::OverLimit { .. } => {
            let hint = "ask for fewer items, or for those of one pipeline or subject; recent items are read without the archive";
            Problem::new(StatusCode::SERVICE_UNAVAILABLE, OVER_LIMIT, error.to_string(), hint)
        }
        SegmentError::Damaged { .. } | SegmentError::UnknownFormat { .. } => {
            tracing::error!(%error, "archive cannot be read");
            let hint = "records that are not archived yet can still be read";
            Problem::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "archive_unreadable",
                error.to_string(),
                hint,
            )
        }
        error => Problem::internal(error),
    }
}

/// The archived record with `number`; `pipeline` is needed for releases only.
pub async fn find<R: DeserializeOwned>(
    app: &App,
    kind: ArchiveKind,
    pipeline: Option<&PipelineName>,
    number: u64,
) -> Result<Option<R>, Problem> {
    let mut archive = ArchiveRead::begin(app, kind).await?;
    loop {
        let roots = archive.roots().await?;
        let found = records::find(&mut archive.reader, roots, pipeline, number).await;
        if let Some(answer) = archive.answer(found) {
            return answer;
        }
    }
}

/// Up to `limit` archived records in `order`.
pub async fn page<R: DeserializeOwned>(
    app: &App,
    kind: ArchiveKind,
    order: &Order,
    limit: usize,
) -> Result<RecordsRead<R>, Problem> {
    let mut archive = ArchiveRead::begin(app, kind).await?;
    loop {
        let roots = archive.roots().await?;
        let page = records::page(&mut archive.reader, roots, order, limit).await;
        if let Some(answer) = archive.answer(page) {
            return answer;
        }
    }
}

/// Up to `limit` events after `cursor` that are `wanted`, from the archive.
pub async fn events(
    app: &App,
    cursor: EventSeq,
    wanted: Wanted<'_>,
    limit: usize,
) -> Result<EventsRead, Problem> {
    let mut archive = ArchiveRead::begin(app, ArchiveKind::Events).await?;
    loop {
        let roots = archive.roots().await?;
        let events = events_after(&mut archive.reader, roots, cursor, wanted, limit).await;
        if let Some(answer) = archive.answer(events) {
            return answer;
        }
    }
}

/// Returns about `limit` archived events before `before`, newest first. The result includes every
/// event in its range that is `wanted` and within `window`, but may include others too.
pub async fn earlier_events(
    app: &App,
    before: EventSeq,
    window: (Timestamp, Timestamp),
    wanted: Wanted<'_>,
    limit: usize,
) -> Result<Vec<Event>, Problem> {
    let mut archive = ArchiveRead::begin(app, ArchiveKind::Events).await?;
    loop {
        let roots = archive.roots().await?;
        let events = events_before(&mut archive.reader, roots, before, window, wanted, limit).await;
        if let Some(answer) = archive.answer(events) {
            return answer;
        }
    }
}

/// The newest archived events about `subject` that happened within `window`, oldest first, at most
/// `limit`.
pub async fn events_about(
    app: &App,
    subject: &Subject,
    window: (Timestamp, Timestamp),
    limit: usize,
) -> Result<NewestEvents, Problem> {
    let mut archive = ArchiveRead::begin(app, ArchiveKind::Events).await?;
    loop {
        let roots = archive.roots().await?;
        let events = newest_about(&mut archive.reader, roots, subject, window, limit).await;
        if let Some(answer) = archive.answer(events) {
            return answer;
        }
    }
}

/// Part of a list in descending order. If more items may follow, it also has the key of the last
/// record that was examined.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part<R, K> {
    pub items: Vec<R>,
    pub more_below: Option<K>,
}

/// A record that is listed by its number, newest first.
pub trait Numbered: DeserializeOwned + Send + 'static {
    const KIND: ArchiveKind;

    fn number(&self) -> u64;
    fn pipeline(&self) -> &PipelineName;

    fn created_at(&self) -> Timestamp;

    /// Whether the record is in state, either still or again.
    fn is_live(&self, view: &View) -> Result<bool, TablesError>;
}

impl Numbered for Build {
    const KIND: ArchiveKind = ArchiveKind::Builds;

    fn created_at(&self) -> Timestamp {
        self.created_at
    }

    fn pipeline(&self) -> &PipelineName {
        &self.pipeline
    }

    fn number(&self) -> u64 {
        self.id.0
    }

    fn is_live(&self, view: &View) -> Result<bool, TablesError> {
        Ok(view.get::<Build>(&key(self.id.0))?.is_some())
    }
}

impl Numbered for Rollout {
    const KIND: ArchiveKind = ArchiveKind::Rollouts;

    fn created_at(&self) -> Timestamp {
        self.created_at
    }

    fn pipeline(&self) -> &PipelineName {
        &self.pipeline
    }

    fn number(&self) -> u64 {
        self.id.0
    }

    fn is_live(&self, view: &View) -> Result<bool, TablesError> {
        Ok(view.get::<RolloutHead>(&key(self.id.0))?.is_some())
    }
}

/// Extends `live`, the part of a list that is in state, with archived records, up to `limit` items
/// in total. `order` must describe the same list from the same starting point. `keep` is the list's
/// filter, if it has one in addition to the pipeline.
pub async fn continued<R: Numbered>(
    app: &App,
    rights: Arc<Rights>,
    order: &Order,
    limit: usize,
    live: Part<R, u64>,
    keep: Option<impl Fn(&R) -> bool + Send + 'static>,
) -> Result<Part<R, u64>, Problem> {
    if let Order::Number { pipeline: Some(name), .. } = order
        && !app.read_here(|view| Ok(rights.sees_pipeline(view, name)?))?
    {
        return Ok(live);
    }

    let roots = app.read(|view| Ok(roots(view, R::KIND)?)).await?;
    let newest = roots.iter().filter_map(|segment| segment.numbers.max()).max();
    // Usually all archived records are older than those on the page.
    if newest.is_none_or(|newest| live.more_below.is_some_and(|floor| newest <= floor)) {
        return Ok(live);
    }

    // Use a single read: every read costs one block per pipeline among its records, however few
    // records it returns.
    let may_hide =
        !rights.is_administrator() && matches!(order, Order::Number { pipeline: None, .. });
    let count = if keep.is_some() || may_hide { DECODED_MAX } else { limit };
    let read = read_or_fewer(count, limit, |count| page::<R>(app, R::KIND, order, count)).await?;
    let read = until_former_pipeline(app, order, read, R::created_at)?;
    let more_below = read.more_after.map(|(_, number)| number);
    let archived = app.read(move |view| {
        let mut items = Vec::new();
        for record in read.records {
            // If a record is also in state, the version in state wins.
            if keep.as_ref().is_none_or(|keep| keep(&record))
                && rights.sees_pipeline(view, record.pipeline())?
                && !record.is_live(view)?
            {
                items.push(record);
            }
        }
        Ok(Part { items, more_below })
    });
    Ok(merge(live, archived.await?, limit, R::number))
}

/// Reads `count` records, or only `fewer` if that exceeds the request's limits on a slow store.
async fn read_or_fewer<T, F>(
    count: usize,
    fewer: usize,
    read: impl Fn(usize) -> F,
) -> Result<T, Problem>
where
    F: Future<Output = Result<T, Problem>>,
{
    match read(count).await {
        Err(problem) if problem.code == OVER_LIMIT && fewer < count => {}
        read => return read,
    }
    read(fewer).await
}

/// Cuts a pipeline's list at the first record that is older than the pipeline. That record and all
/// older ones belong to an earlier pipeline of the same name.
pub fn until_former_pipeline<R>(
    app: &App,
    order: &Order,
    mut read: RecordsRead<R>,
    created_at: impl Fn(&R) -> Timestamp,
) -> Result<RecordsRead<R>, Problem> {
    let Order::Number { pipeline: Some(name), .. } = order else { return Ok(read) };
    let Some(pipeline) = app.read_here(|view| Ok(view.get::<Pipeline>(&key(name.as_str()))?))?
    else {
        return Ok(read);
    };
    if let Some(former) =
        read.records.iter().position(|record| created_at(record) < pipeline.created_at)
    {
        read.records.truncate(former);
        read.more_after = None;
    }
    Ok(read)
}

/// Merges both parts into one list of at most `limit` items. If a record is in both, the version in
/// state wins.
pub fn merge<R, K: Ord + Clone>(
    live: Part<R, K>,
    archived: Part<R, K>,
    limit: usize,
    key: impl Fn(&R) -> K,
) -> Part<R, K> {
    // Below this key, one of the parts has not been read.
    let floor = live.more_below.clone().max(archived.more_below.clone());
    let mut items: Vec<R> = live.items;
    items.extend(archived.items);
    // The sort is stable, so of two items with the same key, the one from state stays first.
    items.sort_by_key(|item| std::cmp::Reverse(key(item)));
    items.dedup_by(|after, before| key(after) == key(before));
    items.retain(|item| floor.as_ref().is_none_or(|floor| key(item) >= *floor));
    let is_cut = items.len() > limit;
    items.truncate(limit);
    let more_below = if is_cut { items.last().map(key) } else { floor };
    Part { items, more_below }
}

#[cfg(test)]
mod tests {
    use swell_values::units::Millis;

    use super::*;

    fn part(items: &[u64], more_below: Option<u64>) -> Part<u64, u64> {
        Part { items: items.to_vec(), more_below }
    }

    #[tokio::test]
    async fn slow_store_is_asked_for_fewer_records() {
        let over_limit = || problem(SegmentError::OverLimit { bytes: 1, took: Millis(5000) });
        let read = |count: usize| {
            std::future::ready(if count > 50 { Err(over_limit()) } else { Ok(count) })
        };
        assert_eq!(read_or_fewer(500, 50, read).await.ok(), Some(50));
        assert_eq!(read_or_fewer(40, 10, read).await.ok(), Some(40));
        assert_eq!(read_or_fewer(500, 60, read).await.ok(), None);
    }

    #[test]
    fn list_of_state_and_archive_has_no_gap_and_nothing_twice() {
        let merged = |live, archived, limit| merge(live, archived, limit, |item| *item);
        assert_eq!(
            merged(part(&[9, 7], None), part(&[8, 7, 3], None), 9),
            part(&[9, 8, 7, 3], None)
        );

        // State was only read down to 7. Archived records below that must wait, because state may
        // have newer ones there.
        assert_eq!(
            merged(part(&[9, 7], Some(7)), part(&[8, 3], None), 9),
            part(&[9, 8, 7], Some(7))
        );
        assert_eq!(
            merged(part(&[9, 2], None), part(&[8, 6], Some(6)), 9),
            part(&[9, 8, 6], Some(6))
        );
        assert_eq!(merged(part(&[9, 7], None), part(&[8], None), 2), part(&[9, 8], Some(8)));
        assert_eq!(merged(part(&[], None), part(&[], None), 2), part(&[], None));
    }
}
