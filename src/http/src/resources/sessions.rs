//! `/v1/{agents,gateways,runners}/session`: WebSockets with one MessagePack message a frame, handed over as a [`Link`].
//! Knows nothing of what the messages mean but the first, which is held to the token.

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    extract::{
        State,
        ws::{CloseFrame, Message, Utf8Bytes, WebSocket, WebSocketUpgrade, close_code, rejection::WebSocketUpgradeRejection},
    },
    response::Response,
};
use futures::{SinkExt, StreamExt, stream};
use hyper::StatusCode;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::attempts::runner_of;
use crate::{
    admission::Admission, app::App, caller::Caller, link_sink::LinkSink, peer::Peer, problem::Problem, request_classes::Slot,
    server_list::ServerList,
};
use swell_model::{
    interfaces::{Link, LinkClosed, Outgoing},
    routing::messages::GatewayToServer,
    wire::{FRAME_BYTES_MAX, ROUTES_BYTES_MAX, SILENCE_MAX},
};

/// What is read at once, in bytes; larger frames take several reads. The buffer is cleared whenever a session's task runs: most sessions are
/// at rest and receive nothing but heartbeats.
const READ_BYTES: usize = 1024;

/// The same for runners, which are few and send logs.
const RUNNER_READ_BYTES: usize = 32 << 10;

/// What is buffered before it is written without a flush, in bytes.
const WRITE_BYTES: usize = 4096;

/// How long a goodbye may take.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

type Upgrade = Result<WebSocketUpgrade, WebSocketUpgradeRejection>;

/// An agent's session.
pub async fn agent(
    State(app): State<App>,
    caller: Caller,
    Extension(slot): Extension<Slot>,
    Extension(peer): Extension<Arc<Peer>>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let admission = Admission::of(&app, caller)?;
    Ok(bounded(upgrade, FRAME_BYTES_MAX)?.on_upgrade(move |socket| async move {
        let _slot = slot;
        let mut link = link(socket, servers_for(&app, &peer), FRAME_BYTES_MAX);
        // On the heap only while it lasts: a session at rest is small.
        if Box::pin(admission.agent(&app, &mut link)).await {
            app.sessions.agent(&mut link).await;
        }
        end(link.outgoing).await;
    }))
}

/// A runner's session, under the name of its token.
pub async fn runner(
    State(app): State<App>,
    caller: Caller,
    Extension(slot): Extension<Slot>,
    Extension(peer): Extension<Arc<Peer>>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let name = runner_of(&caller.0)?;
    Ok(bounded(upgrade, FRAME_BYTES_MAX)?.read_buffer_size(RUNNER_READ_BYTES).on_upgrade(move |socket| async move {
        let _slot = slot;
        let mut link = link(socket, servers_for(&app, &peer), FRAME_BYTES_MAX);
        app.sessions.runner(name, &mut link).await;
        end(link.outgoing).await;
    }))
}

/// A gateway's session. Its first frame is its hello.
pub async fn gateway(
    State(app): State<App>,
    caller: Caller,
    Extension(slot): Extension<Slot>,
    Extension(peer): Extension<Arc<Peer>>,
    upgrade: Upgrade,
) -> Result<Response, Problem> {
    let admission = Admission::of(&app, caller)?;
    Ok(bounded(upgrade, ROUTES_BYTES_MAX)?.on_upgrade(move |mut socket| async move {
        let _slot = slot;
        match receive(&mut socket).await {
            Ok(GatewayToServer::Hello(hello)) => {
                let mut link = link(socket, servers_for(&app, &peer), ROUTES_BYTES_MAX);
                if let Some(hello) = admission.gateway(&app, hello, &mut link.outgoing).await {
                    app.sessions.gateway(hello, &mut link).await;
                }
                end(link.outgoing).await;
            }
            Ok(_) => close(socket, "the first message must be a hello").await,
            Err(reason) => close(socket, reason).await,
        }
    }))
}

/// Received frames are bounded by [`FRAME_BYTES_MAX`], sent ones by `sent_bytes_max`. Buffers begin small: most sessions are at rest.
fn bounded(upgrade: Upgrade, sent_bytes_max: usize) -> Result<WebSocketUpgrade, Problem> {
    let upgrade = upgrade.map_err(|rejection| {
        let hint = "agents, gateways and runners connect here by themselves";
        Problem::new(StatusCode::UPGRADE_REQUIRED, "not_a_websocket", rejection.body_text(), hint)
    })?;
    let upgrade = upgrade.read_buffer_size(READ_BYTES).write_buffer_size(WRITE_BYTES);
    Ok(upgrade.max_message_size(FRAME_BYTES_MAX).max_frame_size(FRAME_BYTES_MAX).max_write_buffer_size(2 * sent_bytes_max))
}

/// A machine that joined may move to any server; a token works only where the machine is.
fn servers_for(app: &App, peer: &Peer) -> Option<Arc<ServerList>> {
    peer.key.is_some().then(|| Arc::clone(&app.server_list))
}

/// A link over `socket` that sends frames of at most `sent_bytes_max`. It ends at the first frame that cannot be read. A text frame with
/// `servers` goes before the first message, and before the next one when they have changed.
fn link<In, Out>(socket: WebSocket, servers: Option<Arc<ServerList>>, sent_bytes_max: usize) -> Link<In, Out>
where
    In: DeserializeOwned + Send + 'static,
    Out: Serialize + Send + 'static,
{
    let (sending, receiving) = socket.split();
    let incoming = stream::unfold(receiving, |mut receiving| async move {
        match next_message(&mut receiving).await {
            Ok(message) => Some((message, receiving)),
            Err(reason) => {
                tracing::debug!(reason, "a session receives nothing more");
                None
            }
        }
    });
    let mut sent = Utf8Bytes::default();
    let outgoing = LinkSink(sending).with_flat_map(move |message: Out| {
        let news = servers.as_ref().and_then(|servers| servers.news(&mut sent));
        stream::iter(news.map(|list| Ok(Message::Text(list))).into_iter().chain([frame(&message, sent_bytes_max)]))
    });
    Link { incoming: incoming.fuse().boxed(), outgoing: Box::pin(outgoing) }
}

fn frame(message: &impl Serialize, bytes_max: usize) -> Result<Message, LinkClosed> {
    let frame = rmp_serde::to_vec_named(message).map_err(|error| {
        tracing::error!(%error, "failed to encode a message, closing the session");
        LinkClosed
    })?;
    if frame.len() > bytes_max {
        tracing::error!(bytes = frame.len(), "message exceeds the frame limit, closing the session");
        return Err(LinkClosed);
    }
    Ok(Message::binary(frame))
}

async fn end<Out>(mut outgoing: Outgoing<Out>) {
    if !matches!(timeout(CLOSE_WITHIN, outgoing.close()).await, Ok(Ok(()))) {
        tracing::debug!("the other side was gone before the session was closed");
    }
}

/// The next message of any kind that carries one. Pings are answered below us.
async fn next_message<In: DeserializeOwned>(
    receiving: &mut (impl futures::Stream<Item = Result<Message, axum::Error>> + Unpin),
) -> Result<In, &'static str> {
    loop {
        match receiving.next().await {
            Some(Ok(Message::Binary(frame))) => {
                return rmp_serde::from_slice(&frame).map_err(|error| {
                    tracing::warn!(%error, "failed to decode a frame, closing the session");
                    "a frame cannot be read"
                });
            }
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
            Some(Ok(Message::Text(_))) => return Err("frames are binary"),
            Some(Ok(Message::Close(_))) | None => return Err("it was closed"),
            Some(Err(error)) => {
                tracing::debug!(%error, "a session broke off");
                return Err("it broke off");
            }
        }
    }
}

async fn receive<In: DeserializeOwned>(socket: &mut WebSocket) -> Result<In, &'static str> {
    let first = timeout(SILENCE_MAX.as_duration(), next_message(socket)).await;
    first.unwrap_or(Err("silent for too long"))
}

async fn close(mut socket: WebSocket, reason: &'static str) {
    if socket.send(close_frame(reason)).await.is_err() {
        tracing::debug!(reason, "session ended before it was closed");
    }
}

fn close_frame(reason: &'static str) -> Message {
    Message::Close(Some(CloseFrame { code: close_code::NORMAL, reason: Utf8Bytes::from_static(reason) }))
}
