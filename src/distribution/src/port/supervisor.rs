//! The agent's side of the peer port: keeps the child running, and answers its requests. The child
//! may be compromised, so its requests are bounded and checked like those of any peer.

use std::{convert::Infallible, io, net::SocketAddr, os::fd::OwnedFd, sync::Arc, time::Duration};

use socket2::SockRef;
use swell_system::sockets;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, UnixStream},
    process::Command,
    task::JoinSet,
    time::sleep,
};

use super::{
    channel::{self, Head, Settings},
    child::{self, PEER_PORT_COMMAND},
};
use crate::{
    answers::{Answer, Answers, CHUNK_BYTES},
    state::Options,
};

/// Maximum connections on the peer port of a target.
const CONNECTIONS_MAX: usize = 512;
/// Maximum connections on the peer port of a regional cache.
const CACHE_CONNECTIONS_MAX: usize = 4096;

/// Delay before another attempt to open the port.
const LISTEN_AGAIN_AFTER: Duration = Duration::from_secs(5);

/// Serves `address` until it is dropped.
pub(crate) async fn serve(
    address: SocketAddr,
    options: &Options,
    answers: Arc<Answers>,
) -> Infallible {
    let settings = Settings {
        key_pem: options.key.pem().to_owned(),
        connections_max: if options.cache.is_some() {
            CACHE_CONNECTIONS_MAX
        } else {
            CONNECTIONS_MAX
        },
    };
    loop {
        let port = listen(address).await;
        if let Err(error) = serve_through_child(port, &settings, &answers).await {
            tracing::warn!(%error, "the process of the peer port failed, and is started again");
        }
        sleep(LISTEN_AGAIN_AFTER).await;
    }
}

async fn listen(address: SocketAddr) -> TcpListener {
    let mut has_warned = false;
    loop {
        match sockets::listen(address) {
            Ok(listener) => return listener,
            Err(error) if !std::mem::replace(&mut has_warned, true) => {
                let hint = "give each agent of a machine its own `peer_port`";
                tracing::warn!(%address, %error, hint, "failed to open the peer port, so no neighbor can fetch from this target");
            }
            Err(_) => {}
        }
        sleep(LISTEN_AGAIN_AFTER).await;
    }
}

async fn serve_through_child(
    port: TcpListener,
    settings: &Settings,
    answers: &Arc<Answers>,
) -> io::Result<()> {
    let (mut control, other_end) = UnixStream::pair()?;
    channel::send(&mut control, settings).await?;
    tokio::select! {
        ended = run_child(port, other_end) => ended,
        failed = answer_all(&control, settings.connections_max, answers) => failed,
    }
}

/// Runs the child until it exits. Dropping the future kills it.
async fn run_child(port: TcpListener, control: UnixStream) -> io::Result<()> {
    // The program of this crate's tests has no subcommands.
    if cfg!(test) {
        return child::serve(port, control, || Ok(())).await;
    }

    // This path still leads to the running program after an upgrade has replaced its file.
    let mut process = Command::new("/proc/self/exe")
        .arg0("swell")
        .arg(PEER_PORT_COMMAND)
        .env_clear()
        .current_dir("/")
        .stdin(OwnedFd::from(control.into_std()?))
        .stdout(OwnedFd::from(port.into_std()?))
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    Err(io::Error::other(process.wait().await?.to_string()))
}

async fn answer_all(
    control: &UnixStream,
    at_once: usize,
    answers: &Arc<Answers>,
) -> io::Result<()> {
    let mut requests = JoinSet::new();
    loop {
        let socket = channel::offer_socket(control).await?;
        socket.readable().await?;
        requests.spawn(answer(socket, Arc::clone(answers)));

        while requests.try_join_next().is_some() {}
        if requests.len() >= at_once {
            requests.join_next().await;
        }
    }
}

async fn answer(mut socket: UnixStream, answers: Arc<Answers>) -> io::Result<()> {
    // A larger buffer would take much of a piece at once, and so defeat the limit on uploads.
    SockRef::from(&socket).set_send_buffer_size(CHUNK_BYTES)?;
    let request = channel::receive(&mut socket).await?;
    let answered = tokio::select! {
        answered = answers.answer(request) => answered,
        () = closed(&mut socket) => return Ok(()),
    };
    let Answer { length, mut chunks } = match answered {
        Ok(answer) => answer,
        Err(refusal) => return channel::send(&mut socket, &Head::Err(refusal)).await,
    };

    channel::send(&mut socket, &Head::Ok(length)).await?;
    loop {
        let chunk = tokio::select! {
            chunk = chunks.recv() => chunk,
            () = closed(&mut socket) => None,
        };
        let Some(chunk) = chunk else { return Ok(()) };
        socket.write_all(&chunk).await?;
    }
}

/// Waits until the client has left. The child sends nothing after the request.
async fn closed(socket: &mut UnixStream) {
    socket.read_u8().await.ok();
}
