//! The server's end of a session's WebSocket (RFC 6455), with one frame per message. A buffer
//! exists only while a frame is in transit, so an idle session stays small however much it has
//! carried.

use std::{
    io::{self, Cursor},
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use axum::{
    extract::{FromRequestParts, WebSocketUpgrade},
    response::{IntoResponse as _, Response},
};
use bytes::{Buf as _, Bytes, BytesMut};
use futures::{Sink, Stream};
use hyper::{
    StatusCode,
    header::{CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE},
    http::request::Parts,
    upgrade::{OnUpgrade, Upgraded},
};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tungstenite::{
    handshake::derive_accept_key,
    protocol::frame::{
        FrameHeader,
        coding::{CloseCode, Control, Data, OpCode},
    },
};

use crate::problem::Problem;
use swell_wire::{interfaces::LinkClosed, protocol::FRAME_BYTES_MAX};

/// Size of one read, in bytes. This is one TLS record.
const READ_BYTES: usize = 16 << 10;

/// Number of bytes that are buffered before they are written even without a flush.
const WRITE_BYTES: usize = 4096;

/// Maximum payload of a control frame (RFC 6455, 5.5).
const CONTROL_BYTES_MAX: usize = 125;

/// A request to open a session.
pub struct SessionUpgrade {
    connection: OnUpgrade,
    accept_key: String,
}

impl<S: Send + Sync> FromRequestParts<S> for SessionUpgrade {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, state: &S) -> Result<Self, Problem> {
        let refused = |detail: String| {
            let hint = "agents, gateways and runners connect here by themselves";
            Problem::new(StatusCode::UPGRADE_REQUIRED, "not_a_websocket", detail, hint)
        };

        // axum validates the request, but removes the connection from it, so clone that first.
        let connection = request.extensions.get::<OnUpgrade>().cloned();
        drop(
            WebSocketUpgrade::from_request_parts(request, state)
                .await
                .map_err(|rejection| refused(rejection.body_text()))?,
        );

        let opening = connection.zip(request.headers.get(SEC_WEBSOCKET_KEY));
        let (connection, key) =
            opening.ok_or_else(|| refused("sessions need HTTP/1.1".to_owned()))?;
        Ok(Self { connection, accept_key: derive_accept_key(key.as_bytes()) })
    }
}

impl SessionUpgrade {
    /// Returns the response that opens the session. Once that is sent, `serve` runs in its own
    /// task.
    pub fn accept<F>(self, serve: impl FnOnce(SessionSocket) -> F + Send + 'static) -> Response
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Self { connection, accept_key } = self;
        tokio::spawn(async move {
            match connection.await {
                // Serve in a new task to save memory: this task is as large as `serve`, the
                // connection and the session together.
                Ok(connection) => {
                    drop(tokio::spawn(serve(SessionSocket::new(TokioIo::new(connection)))))
                }
                Err(error) => tracing::debug!(%error, "session ended before it began"),
            }
        });

        let headers = [
            (CONNECTION, "upgrade"),
            (UPGRADE, "websocket"),
            (SEC_WEBSOCKET_ACCEPT, accept_key.as_str()),
        ];
        (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
    }
}

/// A frame that the server sends.
#[derive(Debug)]
pub enum Frame {
    Binary(Vec<u8>),
    /// A text frame, whose payload must be UTF-8.
    Text(Bytes),
}

/// The reason why a session cannot receive any more messages.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("the connection broke off: {0}")]
    Io(#[from] io::Error),
    #[error("a frame of {0} bytes exceeds the limit")]
    TooLarge(u64),
    #[error("a WebSocket frame must be binary, masked and not fragmented")]
    Malformed,
}

/// A stream of the payloads that a client sends, and a sink of frames for that client. A payload
/// has at most [`FRAME_BYTES_MAX`] bytes. The stream ends when the client closes the session, and
/// must not be read after an error.
pub struct SessionSocket<T = TokioIo<Upgraded>> {
    connection: T,
    /// The receive buffer. It grows with the bytes that arrive, not with the length that a header
    /// announces.
    received: BytesMut,
    unsent: Cursor<Vec<u8>>,
    /// The last ping, whose pong is sent with the next frame. Only the sink writes, so that the
    /// stream and the sink never replace each other's waker.
    ping: Option<Bytes>,
    is_closed: bool,
}

impl<T> SessionSocket<T> {
    fn new(connection: T) -> Self {
        Self {
            connection,
            received: BytesMut::new(),
            unsent: Cursor::default(),
            ping: None,
            is_closed: false,
        }
    }

    /// Removes the first frame from the receive buffer, if it is complete.
    fn take_frame(&mut self) -> Result<Option<(OpCode, Bytes)>, ReceiveError> {
        let mut cursor = Cursor::new(&self.received[..]);
        let Some((header, length)) =
            FrameHeader::parse(&mut cursor).map_err(|_| ReceiveError::Malformed)?
        else {
            return Ok(None);
        };
        let FrameHeader {
            is_final: true,
            rsv1: false,
            rsv2: false,
            rsv3: false,
            opcode,
            mask: Some(mask),
        } = header
        else {
            return Err(ReceiveError::Malformed);
        };

        let bytes_max = match opcode {
            OpCode::Data(Data::Binary) => FRAME_BYTES_MAX,
            OpCode::Data(_) => return Err(ReceiveError::Malformed),
            OpCode::Control(_) => CONTROL_BYTES_MAX,
        };
        let bytes = usize::try_from(length)
            .ok()
            .filter(|bytes| *bytes <= bytes_max)
            .ok_or(ReceiveError::TooLarge(length))?;
        if cursor.remaining() < bytes {
            return Ok(None);
        }

        self.received.advance(self.received.len() - cursor.remaining());
        let mut payload = self.received.split_to(bytes);
        // The bytes after a frame would keep the frame's buffer alive, so copy them. This is
        // skipped after small frames, because copying after each of them would take quadratic time.
        if self.received.is_empty() || bytes > READ_BYTES {
            self.received = BytesMut::from(&self.received[..]);
        }
        unmask(&mut payload, mask);
        Ok(Some((opcode, payload.freeze())))
    }

    fn append(&mut self, opcode: OpCode, payload: &[u8]) -> Result<(), LinkClosed> {
        let header = FrameHeader { opcode, ..FrameHeader::default() };
        let unsent = self.unsent.get_mut();
        unsent.reserve(header.len(payload.len() as u64) + payload.len());
        header.format(payload.len() as u64, unsent).map_err(closed)?;
        unsent.extend_from_slice(payload);
        Ok(())
    }
}

impl<T: AsyncRead + Unpin> Stream for SessionSocket<T> {
    type Item = Result<Bytes, ReceiveError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            match self.take_frame()? {
                Some((OpCode::Data(_), payload)) => return Poll::Ready(Some(Ok(payload))),
                Some((OpCode::Control(Control::Close), _)) => return Poll::Ready(None),
                // Copy the payload, so that it does not keep the buffer alive.
                Some((OpCode::Control(Control::Ping), payload)) => {
                    self.ping = Some(Bytes::copy_from_slice(&payload))
                }
                Some((OpCode::Control(_), _)) => {}
                None => {
                    let mut space = [MaybeUninit::uninit(); READ_BYTES];
                    let mut read = ReadBuf::uninit(&mut space);
                    ready!(Pin::new(&mut self.connection).poll_read(context, &mut read))?;
                    if read.filled().is_empty() {
                        return Poll::Ready(None);
                    }
                    self.received.extend_from_slice(read.filled());
                }
            }
        }
    }
}

impl<T: AsyncWrite + Unpin> Sink<Frame> for SessionSocket<T> {
    type Error = LinkClosed;

    fn poll_ready(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), LinkClosed>> {
        if self.unsent.get_ref().len() < WRITE_BYTES {
            Poll::Ready(Ok(()))
        } else {
            self.poll_flush(context)
        }
    }

    fn start_send(mut self: Pin<&mut Self>, frame: Frame) -> Result<(), LinkClosed> {
        if self.is_closed {
            return Err(LinkClosed);
        }
        if let Some(ping) = self.ping.take() {
            self.append(OpCode::Control(Control::Pong), &ping)?;
        }
        match frame {
            Frame::Binary(payload) => self.append(OpCode::Data(Data::Binary), &payload),
            Frame::Text(payload) => self.append(OpCode::Data(Data::Text), &payload),
        }
    }

    fn poll_flush(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), LinkClosed>> {
        let Self { connection, unsent, .. } = &mut *self;
        while unsent.has_remaining() {
            match ready!(Pin::new(&mut *connection).poll_write(context, unsent.chunk()))
                .map_err(closed)?
            {
                0 => return Poll::Ready(Err(LinkClosed)),
                written => unsent.advance(written),
            }
        }
        *unsent = Cursor::default();
        Pin::new(connection).poll_flush(context).map_err(closed)
    }

    fn poll_close(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), LinkClosed>> {
        if !std::mem::replace(&mut self.is_closed, true) {
            self.append(
                OpCode::Control(Control::Close),
                &u16::from(CloseCode::Normal).to_be_bytes(),
            )?;
        }
        self.poll_flush(context)
    }
}

/// Removes the client's mask from a payload (RFC 6455, 5.3).
fn unmask(payload: &mut [u8], mask: [u8; 4]) {
    let (words, rest) = payload.as_chunks_mut();
    for word in words {
        *word = (u32::from_ne_bytes(*word) ^ u32::from_ne_bytes(mask)).to_ne_bytes();
    }
    for (byte, mask) in rest.iter_mut().zip(mask) {
        *byte ^= mask;
    }
}

fn closed(error: impl std::fmt::Display) -> LinkClosed {
    tracing::debug!(%error, "a session takes no more frames");
    LinkClosed
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
