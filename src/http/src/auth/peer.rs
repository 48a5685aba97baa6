//! The remote end of a connection: its address and key, and a way to cut the connection at the
//! transport level, whatever protocol runs over it.

use std::{
    io::{self, IoSlice},
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
};

use futures::task::AtomicWaker;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::server::TlsStream;
use tokio_util::either::Either;

use swell_security::certificate::PublicKey;

/// A plain or encrypted connection. The TLS state is boxed, so that plain sessions do not pay for
/// its size.
pub type Transport = Either<TcpStream, Box<TlsStream<TcpStream>>>;

/// The remote end of one connection. Every request on the connection carries it as an extension.
pub struct Peer {
    pub address: IpAddr,
    /// The public key that the peer proved in the TLS handshake, if any.
    pub key: Option<PublicKey>,
    is_cut: AtomicBool,
    reader: AtomicWaker,
    writer: AtomicWaker,
    guard: OnceLock<Box<dyn Send + Sync>>,
}

impl Peer {
    /// Makes every read and write on the connection fail, including pending ones.
    pub fn cut(&self) {
        self.is_cut.store(true, Ordering::SeqCst);
        self.reader.wake();
        self.writer.wake();
    }

    /// Keeps `guard` until the connection ends. This is meant for upgrades, and a connection is
    /// upgraded at most once.
    pub fn hold(&self, guard: impl Send + Sync + 'static) {
        self.guard.get_or_init(|| Box::new(guard));
    }

    fn check(&self, waiter: &AtomicWaker, context: &Context<'_>) -> io::Result<()> {
        waiter.register(context.waker());
        if self.is_cut.load(Ordering::SeqCst) {
            Err(io::ErrorKind::ConnectionAborted.into())
        } else {
            Ok(())
        }
    }
}

/// A connection that [`Peer::cut`] can interrupt.
pub struct PeerStream {
    stream: Transport,
    peer: Arc<Peer>,
}

impl PeerStream {
    /// Wraps a connection. Fails if it has ended already.
    pub fn new(stream: Transport) -> io::Result<(Self, Arc<Peer>)> {
        let (socket, certificates) = match &stream {
            Either::Left(socket) => (socket, None),
            Either::Right(tls) => (tls.get_ref().0, tls.get_ref().1.peer_certificates()),
        };
        let peer = Arc::new(Peer {
            // An IPv6 socket reports IPv4 peers as mapped addresses.
            address: socket.peer_addr()?.ip().to_canonical(),
            key: certificates.and_then(|chain| PublicKey::of(chain.first()?).ok()),
            is_cut: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
            guard: OnceLock::new(),
        });
        Ok((Self { stream, peer: Arc::clone(&peer) }, peer))
    }
}

impl AsyncRead for PeerStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.peer.check(&self.peer.reader, context)?;
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for PeerStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.peer.check(&self.peer.writer, context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.peer.check(&self.peer.writer, context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
