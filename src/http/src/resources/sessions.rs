//! `/v1/{agents,gateways,runners}/session`: WebSockets with one MessagePack message per frame,
//! passed on as a [`Link`]. Only the first message is interpreted here, to check it against the
//! token.

use std::{sync::Arc, time::Duration};

use axum::{Extension, extract::State, response::Response};
use bytes::Bytes;
use futures::{SinkExt, StreamExt, future, stream};
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::timeout;

use super::attempts::runner_of;
use crate::{
    app::App,
    auth::{caller::Caller, peer::Peer},
    enforcement::admission::Admission,
    limits::request_classes::Slot,
    problem::Problem,
    streams::{
        server_list::ServerList,
        session_socket::{Frame, ReceiveError, SessionSocket, SessionUpgrade},
    },
};
use swell_wire::{
    interfaces::{Link, LinkClosed, Outgoing},
    protocol::{FRAME_BYTES_MAX, ROUTES_BYTES_MAX, SILENCE_MAX},
    routing::messages::GatewayToServer,
};

/// Timeout for closing a session.
const CLOSE_WITHIN: Duration = Duration::from_secs(5);

/// An agent's session.
pub async fn agent(
    State(app): State<App>,
    caller: Caller,
    Extension(slot): Extension<Slot>,
    Extension(peer): Extension<Arc<Peer>>,
    upgrade: SessionUpgrade,
) -> Result<Response, Problem> {
    let admission = Admission::of(&app, caller)?;
    Ok(upgrade.accept(move |socket| {
        let mut link = link(socket, servers_for(&app, &peer), FRAME_BYTES_MAX);
        async move {
            let _slot = slot;
            // Boxed so that this future is freed after admission, which keeps an idle session
            // small.
            if Box::pin(admission.agent(&app, &mut link)).await {
                app.sessions.agent(&mut link).await;
            }
            Box::pin(end(link.outgoing)).await;
        }
    }))
}

/// A runner's session, under the name of its token.
pub async fn runner(
    State(app): State<App>,
    caller: Caller,
    Extension(slot): Extension<Slot>,
    Extension(peer): Extension<Arc<Peer>>,
    upgrade: SessionUpgrade,
) -> Result<Response, Problem> {
    let name = runner_of(&caller.0)?;
    Ok(upgrade.accept(move |socket| async move {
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
    upgrade: SessionUpgrade,
) -> Result<Response, Problem> {
    let admission = Admission::of(&app, caller)?;
    Ok(upgrade.accept(move |socket| async move {
        let _slot = slot;
        let mut link = link(socket, servers_for(&app, &peer), ROUTES_BYTES_MAX);
        if let Ok(Some(GatewayToServer::Hello(hello))) =
            timeout(SILENCE_MAX.as_duration(), link.incoming.next()).await
        {
            if let Some(hello) = admission.gateway(&app, hello, &mut link.outgoing).await {
                app.sessions.gateway(hello, &mut link).await;
            }
        } else {
            tracing::debug!("session did not begin with a hello, closing it");
        }
        end(link.outgoing).await;
    }))
}

/// Returns the list of servers for a machine that joined with a certificate, because it may move to
/// any server. A machine that uses a token gets no list, and stays with its server.
fn servers_for(app: &App, peer: &Peer) -> Option<Arc<ServerList>> {
    peer.key.is_some().then(|| Arc::clone(&app.server_list))
}

/// Creates a link over `socket` that sends frames of at most `sent_bytes_max` bytes. The link ends
/// at the first frame that cannot be read. A text frame with `servers` precedes the first message,
/// and the next message after each change of that list.
fn link<In, Out>(
    socket: SessionSocket,
    servers: Option<Arc<ServerList>>,
    sent_bytes_max: usize,
) -> Link<In, Out>
where
    In: DeserializeOwned + Send + 'static,
    Out: Serialize + Send + 'static,
{
    let (sending, receiving) = socket.split();
    let incoming = receiving.scan((), |(), payload| future::ready(message(payload)));
    let mut sent = Bytes::new();
    let outgoing = sending.with_flat_map(move |message: Out| {
        let news = servers.as_ref().and_then(|servers| servers.news(&mut sent));
        stream::iter(
            news.map(|list| Ok(Frame::Text(list)))
                .into_iter()
                .chain([frame(&message, sent_bytes_max)]),
        )
    });
    Link { incoming: incoming.fuse().boxed(), outgoing: Box::pin(outgoing) }
}

fn message<In: DeserializeOwned>(payload: Result<Bytes, ReceiveError>) -> Option<In> {
    let payload = payload
        .inspect_err(|error| tracing::debug!(%error, "a session receives nothing more"))
        .ok()?;
    let message = rmp_serde::from_slice(&payload);
    message
        .inspect_err(
            |error| tracing::warn!(%error, "failed to decode a frame, closing the session"),
        )
        .ok()
}

fn frame(message: &impl Serialize, bytes_max: usize) -> Result<Frame, LinkClosed> {
    let frame = rmp_serde::to_vec_named(message).map_err(|error| {
        tracing::error!(%error, "failed to encode a message, closing the session");
        LinkClosed
    })?;
    if frame.len() > bytes_max {
        tracing::error!(
            bytes = frame.len(),
            "message exceeds the frame limit, closing the session"
        );
        return Err(LinkClosed);
    }
    Ok(Frame::Binary(frame))
}

async fn end<Out>(mut outgoing: Outgoing<Out>) {
    if !matches!(timeout(CLOSE_WITHIN, outgoing.close()).await, Ok(Ok(()))) {
        tracing::debug!("the other side was gone before the session was closed");
    }
}
