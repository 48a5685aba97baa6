//! `/v1/events`: the event log in pages, as server-sent events, or over a WebSocket, all with the
//! same cursors.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension,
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
use serde_json::json;

use crate::{
    app::App,
    auth::{browser, rights::CallerRights},
    history::{
        archive,
        event_pages::{Selection, newest_first, oldest_first},
        event_stream::{EventStream, StreamItem, SubjectFilter},
    },
    input::Params,
    limits::{quotas::Share, request_classes::Slot},
    problem::Problem,
    reads::page::{self, Page},
    streams::shared_event_tail::json_of,
};
use swell_api::{
    event::{EventQuery, EventView, Order, StreamNotice},
    problem::ProblemView,
};
use swell_artifacts::segments::events::NewestEvents;
use swell_projections::event_tail::EncodedEvent;
use swell_records::archive::ArchiveKind;
use swell_values::{
    event_seq::EventSeq,
    subject::Subject,
    units::{Millis, Timestamp},
};

/// Maximum number of events that are shown with one build or rollout.
const ABOUT_MAX: usize = 200;
/// The archive is searched for a build's or rollout's events only up to this long after its end.
const ABOUT_AFTER_END: Millis = Millis(3_600_000);
/// How long a WebSocket client may take to accept a frame.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

/// Lists or follows events. The response is a stream of server-sent events for
/// `Accept: text/event-stream`, a WebSocket for an upgrade request, and otherwise a page. Streams
/// send a `cursor` at the start and as a heartbeat, from which a client can resume. Old events are
/// read from the archive, which is slower, and such a page may be short and still have a cursor. If
/// this server lacks events after the given cursor, the request fails with 410 and the current
/// cursor.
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
    CallerRights(rights): CallerRights,
    Params(query): Params<EventQuery>,
    Extension(slot): Extension<Slot>,
    Extension(share): Extension<Arc<Share>>,
    headers: HeaderMap,
    upgrade: Result<WebSocketUpgrade, WebSocketUpgradeRejection>,
) -> Result<Response, Problem> {
    let filter = SubjectFilter::parse(query.subject.as_deref())?;
    if query.after.is_some() && query.cursor.is_some() {
        let hint =
            "send `after` for the first page, then only `cursor`, with `next` of the previous page";
        return Err(Problem::unprocessable("`after` and `cursor` are both given", hint));
    }

    let is_newest_first = query.order == Some(Order::Newest);
    if is_newest_first && query.after.is_some() {
        return Err(Problem::unprocessable(
            "`after` is given with `order=newest`",
            "use `since` to say how far back the list goes",
        ));
    }

    let last_id = headers
        .get("last-event-id")
        .and_then(|id| id.to_str().ok())
        .filter(|id| !id.is_empty())
        .map(str::to_owned);
    let after: Option<EventSeq> = page::cursor(&last_id.or(query.after).or(query.cursor))?;
    let streams = headers
        .get(ACCEPT)
        .and_then(|kind| kind.to_str().ok())
        .is_some_and(|kind| kind.contains("text/event-stream"));
    let EventQuery { only, by, pipeline, since, until, .. } = query;

    if upgrade.is_err() && !streams {
        let selection = Selection {
            rights,
            filter,
            only,
            by,
            pipeline,
            since: since.map(Timestamp),
            until: until.map(Timestamp),
        };
        let page = match is_newest_first {
            true => newest_first(&app, after, selection, query.limit).await,
            false => oldest_first(&app, after, selection, query.limit).await,
        };
        return page.map(IntoResponse::into_response);
    }

    if only.is_some()
        || by.is_some()
        || pipeline.is_some()
        || since.or(until).is_some()
        || is_newest_first
    {
        return Err(Problem::invalid(
            "a stream can only be filtered by `subject`",
            "leave the other filters out, or ask for pages",
        ));
    }

    let stream = EventStream::start(app, rights, share, after, filter).await?;
    match upgrade {
        Ok(upgrade) => Ok(upgrade
            .protocols([browser::SUBPROTOCOL])
            .max_message_size(4096)
            .on_upgrade(move |socket| over_websocket(socket, stream, slot))),
        Err(_) => Ok(over_sse(stream)),
    }
}

/// Yields the items of an event stream endlessly, in batches of all that are available. The first
/// item is the cursor, so that the client knows where the stream starts.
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
    let frames =
        items(stream).flat_map(stream::iter).map(|item| Ok::<_, Infallible>(sse_frame(item)));
    // The last header keeps proxies from buffering events.
    let headers = [
        (CONTENT_TYPE.as_str(), "text/event-stream"),
        (CACHE_CONTROL.as_str(), "no-cache"),
        ("x-accel-buffering", "no"),
    ];
    (headers, Body::from_stream(frames)).into_response()
}

/// Returns the SSE frame of an item. All streams share the frame of an event.
fn sse_frame(item: StreamItem) -> Bytes {
    match item {
        StreamItem::Event(EncodedEvent { encoded, .. }) => Bytes::from_owner(encoded),
        // The `id` moves the client's `Last-Event-ID` past events that its filter excludes.
        StreamItem::Cursor(seq) => format!("event: cursor\nid: {seq}\ndata: {seq}\n\n").into(),
        StreamItem::End(problem) => format!("event: problem\ndata: {}\n\n", json!(problem)).into(),
    }
}

fn websocket_frame(item: StreamItem) -> String {
    match item {
        StreamItem::Event(EncodedEvent { encoded, .. }) => {
            format!("{{\"event\":{}}}", String::from_utf8_lossy(json_of(&encoded)))
        }
        StreamItem::Cursor(seq) => json!(StreamNotice::Cursor(seq)).to_string(),
        StreamItem::End(problem) => json!(StreamNotice::Problem(&problem)).to_string(),
    }
}

/// Sends text frames: `{"event": …}`, `{"cursor": "120.3"}`, `{"problem": …}`. The client's frames
/// are ignored, except a close.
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
        let frames: Vec<_> =
            items.into_iter().map(|item| Ok(Message::text(websocket_frame(item)))).collect();
        // `send_all` flushes only once, after the last frame.
        let sent =
            tokio::time::timeout(SEND_TIMEOUT, socket.send_all(&mut stream::iter(frames))).await;
        if !matches!(sent, Ok(Ok(()))) {
            return;
        }
    }
}

/// Returns the newest events about `subject`, oldest first, from the event log and the archive.
/// `from` and `to` are the times at which the subject was created and ended. Events from much later
/// are archived elsewhere, and are not read from the archive.
pub async fn about(
    app: &App,
    subject: Subject,
    from: Timestamp,
    to: Option<Timestamp>,
) -> Result<NewestEvents, Problem> {
    let events = app.node.events();
    let wanted = subject.clone();
    let read = app.read(move |view| {
        let newest =
            events.by_subject(&wanted, None, true, ABOUT_MAX + 1).map_err(Problem::internal)?;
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
        // Skip duplicates: archived events stay in the event log for a short while.
        newest.extend(
            archived
                .events
                .into_iter()
                .rev()
                .filter(|event| oldest.is_none_or(|oldest| event.seq < oldest)),
        );
    }
    is_truncated |= newest.len() > ABOUT_MAX;
    Ok(NewestEvents { events: newest.into_iter().take(ABOUT_MAX).rev().collect(), is_truncated })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::streams::shared_event_tail::encode;
    use swell_records::event::Event;
    use swell_rules::testing::{FILE, World, request};

    #[test]
    fn streams_share_the_frame_of_an_event() {
        let mut world = World::with_fleet(1, FILE).0;
        let event = world.ok(request(1)).events.remove(0);
        let encoded = EncodedEvent { encoded: encode(&event).into(), event: Arc::new(event) };
        let frame = sse_frame(StreamItem::Event(encoded.clone()));
        assert_eq!(frame.as_ptr(), encoded.encoded.as_ptr());
        assert_eq!(
            json_of(&frame),
            serde_json::to_vec(&EventView::from(Event::clone(&encoded.event))).unwrap_or_default()
        );
    }
}
