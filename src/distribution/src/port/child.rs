//! The process that serves the peer port. Its standard input is the control socket, and its
//! standard output is the listening socket.

use std::{io, os::fd::AsFd as _, sync::Arc};

use swell_security::PeerKey;
use tokio::{
    net::{TcpListener, UnixStream},
    sync::mpsc,
};
use tokio_rustls::TlsAcceptor;

use super::{
    channel::{self, Settings},
    http::Agent,
    listener,
};

/// The argument of `swell` that must lead to [`run_peer_port`].
pub const PEER_PORT_COMMAND: &str = "peer-port";

/// Serves the peer port on the calling thread until the agent exits. `confine` drops the privileges
/// before the first connection is accepted.
///
/// # Errors
///
/// Fails if `confine` fails, or if no agent started this process.
pub fn run_peer_port(confine: fn() -> io::Result<()>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let control =
            std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        // This fails for anything but a socket, such as a terminal.
        control.local_addr()?;
        let port = TcpListener::from_std(io::stdout().as_fd().try_clone_to_owned()?.into())?;
        serve(port, UnixStream::from_std(control)?, confine).await
    })
}

pub(super) async fn serve(
    port: TcpListener,
    mut control: UnixStream,
    confine: fn() -> io::Result<()>,
) -> io::Result<()> {
    let settings: Settings = channel::receive(&mut control).await?;
    let key = PeerKey::from_pem(&settings.key_pem).map_err(io::Error::other)?;
    let tls = TlsAcceptor::from(Arc::new(key.server_config()));
    confine()?;

    let (offers, sockets) = mpsc::channel(1);
    let agent = Arc::new(Agent::new(sockets));
    tokio::select! {
        never = listener::serve(port, tls, settings.connections_max, agent) => match never {},
        () = collect_sockets(&control, offers) => Ok(()),
    }
}

/// Returns when the agent has exited. The agent offers one socket at a time, so `offers` never
/// keeps this function from noticing that.
async fn collect_sockets(control: &UnixStream, offers: mpsc::Sender<UnixStream>) {
    while let Ok(socket) = channel::take_socket(control).await {
        if offers.send(socket).await.is_err() {
            return;
        }
    }
}
