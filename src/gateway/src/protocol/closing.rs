//! Stream wrappers for responses that are sent before the request has ended, such as a 401 to an
//! upload. Closing a connection with unread bytes resets it. The other side then gets a write error
//! before it has read the response (RFC 9112, 9.6).

use std::{
    io::{self, ErrorKind, IoSlice},
    os::fd::AsFd,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
    sync::oneshot,
    time::{Sleep, sleep},
};

/// Maximum time spent reading and discarding the rest of an upload.
const LINGER_MAX: Duration = Duration::from_secs(10);

/// A connection to an instance that ignores write errors caused by the instance closing it. The
/// next read then returns the instance's response, or the end of the stream.
#[derive(Debug)]
pub struct Answerable(pub TcpStream, pub Handover);

/// A way to get the socket of an [`Answerable`] when hyper drops it.
#[derive(Debug, Clone, Default)]
pub struct Handover(Arc<Mutex<Option<oneshot::Sender<std::net::TcpStream>>>>);

impl Handover {
    /// Asks for the socket, which then stays open for as long as the receiver keeps it.
    pub fn ask(&self) -> oneshot::Receiver<std::net::TcpStream> {
        let (sender, receiver) = oneshot::channel();
        *self.0.lock() = Some(sender);
        receiver
    }
}

impl Drop for Answerable {
    fn drop(&mut self) {
        let Self(stream, Handover(wanted)) = self;
        if let Some(sender) = wanted.lock().take()
            && let Ok(socket) = stream.as_fd().try_clone_to_owned()
        {
            sender.send(socket.into()).ok();
        }
    }
}

fn unless_closed(written: io::Result<usize>, length: usize) -> io::Result<usize> {
    written.or_else(|error| {
        if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) {
            Ok(length)
        } else {
            Err(error)
        }
    })
}

impl AsyncRead for Answerable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Answerable {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0)
            .poll_write_vectored(cx, bufs)
            .map(|written| unless_closed(written, bufs.iter().map(|buf| buf.len()).sum()))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// A client connection with a lingering close. If it is shut down during an upload, it keeps
/// reading until the client closes too.
#[derive(Debug)]
pub struct Lingering<T> {
    io: T,
    is_uploading: Arc<AtomicBool>,
    /// The deadline for lingering. Set once the write side is shut down.
    until: Option<Pin<Box<Sleep>>>,
}

impl<T> Lingering<T> {
    /// `is_uploading` says whether the last request has a body that was not read to its end.
    pub fn new(io: T, is_uploading: Arc<AtomicBool>) -> Self {
        Self { io, is_uploading, until: None }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Lingering<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { io, is_uploading, until } = self.get_mut();
        if until.is_none() {
            ready!(Pin::new(&mut *io).poll_shutdown(cx))?;
        }

        let until = until.get_or_insert_with(|| Box::pin(sleep(LINGER_MAX)));
        let mut dropped = [0; 16 << 10];
        while is_uploading.load(Relaxed) && until.as_mut().poll(cx).is_pending() {
            let mut buf = ReadBuf::new(&mut dropped);
            if ready!(Pin::new(&mut *io).poll_read(cx, &mut buf)).is_err()
                || buf.filled().is_empty()
            {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}
