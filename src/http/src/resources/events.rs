//! `/v1/events`: the event log in pages, as server-sent events, or over a WebSocket, all with the same cursors.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension, Json,
    body::Body,
    extract::{
        State,
        ws::{Message, WebSocket, WebSocketUpgrade, rejection::WebSocketUpgradeRejection},
    },
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use futures::{SinkExt, Stream, StreamExt, stream};
use hyper::{
    HeaderMap,
    header::{ACCEPT, CACHE_CONTROL, CONTENT_TYPE},
};
use serde::Deserialize;
use serde_json::json;
use utoipa::{IntoParams, ToSchema};

use crate::{
    app::App,
    archive,
    event_reads::{read_audited, read_events, read_subject},
    event_stream::{EventStream, StreamItem, SubjectFilter},
    input::Params,
    page::{self, Page},
    problem::{Problem, ProblemView},
    quotas::Share,
    request_classes::Slot,
    shared_event_tail::json_of,
    views::event::EventView,
};
use swell_artifacts::segments::events::{NewestEvents, Wanted};
use swell_model::{
    archive::ArchiveKind,
    event::{Event, EventSeq, Subject},
    units::{Millis, Timestamp},
};
use swell_projections::event_tail::EncodedEvent;

/// How many events one read of a page returns.
const READ_EVENTS_MAX: usize = 256;
/// How many events one page decodes, for a filter that few of them match. The page may then be short, with a cursor.
const DECODED_MAX: usize = 2000;
/// How many events about one build or rollout are shown with it.
const ABOUT_MAX: usize = 200;
/// Events about a build or rollout that happened so long after its end are not looked for in the archive.
const ABOUT_AFTER_END: Millis = Millis(3_600_000);
/// How long a WebSocket client may take to accept a frame.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Filters and position of an event list or stream.
#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct EventQuery {
    /// Returns only events after this one, such as `120.3`; `0.0` starts with the oldest. Without it, a stream starts with the
    /// next event (or after `Last-Event-ID`), and a page with the oldest.
    after: Option<String>,
    /// Returns only events about these subjects, separated by commas: `rollout/r7`, or all of a kind: `build/`.
    subject: Option<String>,
    /// Pages only: `audit` returns only what people did, changes of tokens, and denials.
    #[param(inline)]
    only: Option<Only>,
    /// Pages only: `next` of the previous page. Cannot be combined with `after`.
    cursor: Option<String>,
    /// Pages only: number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    limit: Option<usize>,
}

/// Part of the event log that has an index.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum Only {
    Audit,
}

/// Lists events, or follows them: as server-sent events (`Accept: text/event-stream`), over a WebSocket (an upgrade), or else as a
/// page. Streams send a `cursor` at the start and as a heartbeat, from which a client can resume. Old events are read from the archive: pages
/// and streams from there are slower, and a page may be short, with a cursor. A cursor after which this server lacks events fails with 410
/// and the current one.
#[utoipa::path(
    get, path = "/v1/events", operation_id = "listEvents", tag = "events",
    params(EventQuery),
    responses(
        (status = OK, content((Page<EventView> = "application/json"), (String = "text/event-stream"))),
        (status = GONE, body = ProblemView, content_type = "application/problem+json"),
    ),
)]
pub async fn events(
    State(app): State<App>,
    Params(query): Params<EventQuery>,
    Extension(slot): Extension<Slot>,
    Extension(share): Extension<Arc<Share>>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, Problem> {
    let filter = SubjectFilter::parse(query.subject.as_deref())?;
    if query.after.is_some() && query.cursor.is_some() {
        let hint = "send `after` for the first page, then only `cursor`, with `next` of the previous page";
        return Err(Problem::unprocessable("`after` and `cursor` are both given", hint));
    }
    let last_id = headers.get("last-event-id").and_then(|id| id.to_str().ok()).filter(|id| !id.is_empty()).map(str::to_owned);
    let after: Option<EventSeq> = page::cursor(&last_id.or(query.after).or(query.cursor))?;
    let streams = headers.get(ACCEPT).and_then(|kind| kind.to_str().ok()).is_some_and(|kind| kind.contains("text/event-stream"));
    if upgrade.is_err() && !streams {
        let selection = Selection { filter, only: query.only };
        return one_page(&app, after, selection, query.limit).await.map(IntoResponse::into_response);
    }
    if query.only.is_some() {
        return Err(Problem::invalid("`only` selects events of a page, not of a stream", "leave it out, or ask for pages"));
    }
    let stream = EventStream::start(app, share, after, filter).await?;
    match upgrade {
        Ok(upgrade) => Ok(upgrade.max_message_size(4096).on_upgrade(move |socket| over_websocket(socket, stream, slot))),
        Err(_) => Ok(over_sse(stream)),
    }
}

/// The events that a page is asked for.
struct Selection {
    filter: SubjectFilter,
    only: Option<Only>,
}

impl Selection {
    /// The index that has them all, and as a rule the fewest others. The audit has every join of a machine, and the subject `cluster` every
    /// change of the fleet's presence.
    fn index(&self) -> Wanted<'_> {
        match (self.filter.wanted(), self.only) {
            (Wanted::All | Wanted::About(Subject::Cluster), Some(Only::Audit)) => Wanted::Audited,
            (wanted, _) => wanted,
        }
    }

    fn matches(&self, event: &Event) -> bool {
        self.filter.matches(event) && self.only.is_none_or(|Only::Audit| event.is_audited())
    }
}

async fn one_page(
    app: &App,
    after: Option<EventSeq>,
    selection: Selection,
    limit: Option<usize>,
) -> Result<Json<Page<EventView>>, Problem> {
    let limit = page::limit(limit)?;
    let events = app.node.events();
    let sealed_up_to = app.read(|view| Ok(archive::sealed_up_to(view)?)).await?;
    // Without a position, a page begins with the oldest event of all.
    let mut cursor = after.unwrap_or_default();
    if cursor < sealed_up_to {
        let indexed = selection.index();
        let decoded_max = if matches!(indexed, Wanted::All) { DECODED_MAX } else { limit };
        let read = archive::events(app, cursor, indexed, decoded_max).await?;
        let mut wanted = read.events.into_iter().filter(|event| selection.matches(event));
        let found: Vec<Event> = wanted.by_ref().take(limit).collect();
        let is_cut = wanted.next().is_some();
        let next = found.last().filter(|_| is_cut).map_or(read.up_to, |last| last.seq);
        let as_of = app.node.view().applied();
        return Ok(Json(Page { items: found.into_iter().map(EventView::from).collect(), next: Some(next.to_string()), as_of }));
    }
    app.read(move |view| {
        let indexed = match selection.index() {
            Wanted::Audited => Some(read_audited(&events, cursor, limit)?),
            Wanted::About(subject) => Some(read_subject(&events, subject, cursor, limit)?),
            Wanted::All => None,
        };
        if let Some(found) = indexed {
            let next = found.last().filter(|_| found.len() >= limit).map(|event| event.seq.to_string());
            let wanted = found.into_iter().filter(|event| selection.matches(event));
            return Ok(Json(Page { items: wanted.map(EventView::from).collect(), next, as_of: view.applied() }));
        }
        let (mut items, mut decoded) = (Vec::new(), 0);
        loop {
            let found = read_events(&events, cursor, READ_EVENTS_MAX)?;
            let is_last = found.is_empty();
            for event in found {
                cursor = event.seq;
                decoded += 1;
                if selection.matches(&event) {
                    items.push(EventView::from(event));
                }
                if items.len() >= limit || decoded >= DECODED_MAX {
                    break;
                }
            }
            if is_last || items.len() >= limit || decoded >= DECODED_MAX {
                let next = (!is_last && cursor < events.last()).then(|| cursor.to_string());
                return Ok(Json(Page { items, next, as_of: view.applied() }));
            }
        }
    })
    .await
}

/// The items of a stream, without end, as many at a time as there are: first its cursor, so that a client knows where it starts.
fn items(stream: EventStream) -> impl Stream<Item = Vec<StreamItem>> + Send {
    let first = vec![StreamItem::Cursor(stream.cursor())];
    let later = stream::unfold(Some(stream), |stream| async move {
        let mut stream = stream?;
        match stream.next().await {
            Ok(items) => Some((items, Some(stream))),
            Err(problem) => Some((vec![StreamItem::End(problem)], None)),
        }
    });
    stream::iter([first]).chain(later)
}

fn over_sse(stream: EventStream) -> Response {
    let frames = items(stream).flat_map(stream::iter).map(|item| Ok::<_, Infallible>(sse_frame(item)));
    // The last one keeps proxies from buffering events.
    let headers =
        [(CONTENT_TYPE.as_str(), "text/event-stream"), (CACHE_CONTROL.as_str(), "no-cache"), ("x-accel-buffering", "no")];
    (headers, Body::from_stream(frames)).into_response()
}

/// The frame of an item. All streams share an event's.
fn sse_frame(item: StreamItem) -> Bytes {
    match item {
        StreamItem::Event(EncodedEvent { encoded, .. }) => Bytes::from_owner(encoded),
        // The `id` moves the client's `Last-Event-ID` past events that it does not want.
        StreamItem::Cursor(seq) => format!("event: cursor\nid: {seq}\ndata: {seq}\n\n").into(),
        StreamItem::End(problem) => format!("event: problem\ndata: {}\n\n", json!(problem)).into(),
    }
}

fn websocket_frame(item: StreamItem) -> String {
    match item {
        StreamItem::Event(EncodedEvent { encoded, .. }) => {
            format!("{{\"event\":{}}}", String::from_utf8_lossy(json_of(&encoded)))
        }
        StreamItem::Cursor(seq) => json!({ "cursor": seq }).to_string(),
        StreamItem::End(problem) => json!({ "problem": problem }).to_string(),
    }
}

/// Sends text frames: `{"event": …}`, `{"cursor": "120.3"}`, `{"problem": …}`. The client's frames are ignored, except a close.
async fn over_websocket(mut socket: WebSocket, stream: EventStream, _slot: Slot) {
    let items = items(stream);
    let mut items = std::pin::pin!(items);
    loop {
        let items = tokio::select! {
            items = items.next() => items,
            received = socket.recv() => match received {
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => continue,
            },
        };
        let Some(items) = items else { return };
        let frames: Vec<_> = items.into_iter().map(|item| Ok(Message::text(websocket_frame(item)))).collect();
        // Flushes once, after the last.
        let sent = tokio::time::timeout(SEND_TIMEOUT, socket.send_all(&mut stream::iter(frames))).await;
        if !matches!(sent, Ok(Ok(()))) {
            return;
        }
    }
}

/// The newest events about `subject`, oldest first, from the event log and the archive. `from` and `to`: when it was created and when it
/// ended; none of its events that happened much later is archived with the others, and none is read.
pub async fn about(app: &App, subject: Subject, from: Timestamp, to: Option<Timestamp>) -> Result<NewestEvents, Problem> {
    let (events, wanted) = (app.node.events(), subject.clone());
    let read = app.read(move |view| {
        let newest = events.by_subject(&wanted, None, true, ABOUT_MAX + 1).map_err(Problem::internal)?;
        let archived = archive::roots(view, ArchiveKind::Events)?;
        Ok((newest, archived.iter().map(|segment| segment.last_at).max()))
    });
    let (mut newest, archived_to) = read.await?;
    let mut is_truncated = false;
    if newest.len() <= ABOUT_MAX && archived_to.is_some_and(|archived_to| archived_to >= from) {
        let to = to.map_or(Timestamp(u64::MAX), |to| to.plus(ABOUT_AFTER_END));
        let oldest = newest.last().map(|event| event.seq);
        let archived = archive::events_about(app, &subject, (from, to), ABOUT_MAX).await?;
        is_truncated = archived.is_truncated;
        // What is sealed leaves the event log a little later.
        newest.extend(archived.events.into_iter().rev().filter(|event| oldest.is_none_or(|oldest| event.seq < oldest)));
    }
    is_truncated |= newest.len() > ABOUT_MAX;
    Ok(NewestEvents { events: newest.into_iter().take(ABOUT_MAX).rev().collect(), is_truncated })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared_event_tail::encode;
    use swell_model::apply::testing::{World, request};

    #[test]
    fn audit_of_the_cluster_or_of_many_subjects_is_read_from_its_own_index() {
        let is_from_audit = |subject| {
            let filter = SubjectFilter::parse(Some(subject)).ok()?;
            Some(matches!(Selection { filter, only: Some(Only::Audit) }.index(), Wanted::Audited))
        };
        assert_eq!(["cluster", "token/", "build/b1"].map(is_from_audit), [true, true, false].map(Some));
    }

    #[test]
    fn streams_share_the_frame_of_an_event() {
        let mut world = World::with_fleet(1, swell_model::apply::testing::FILE).0;
        let event = world.ok(request(1)).events.remove(0);
        let encoded = EncodedEvent { encoded: encode(&event).into(), event: Arc::new(event) };
        let frame = sse_frame(StreamItem::Event(encoded.clone()));
        assert_eq!(frame.as_ptr(), encoded.encoded.as_ptr());
        assert_eq!(json_of(&frame), serde_json::to_vec(&EventView::from(Event::clone(&encoded.event))).unwrap_or_default());
    }
}
