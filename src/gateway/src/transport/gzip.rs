//! Compresses a body as it arrives. Whenever the source pauses, the client gets all that has come
//! so far, so a stream is never held back.

use std::{
    io::Write,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use hyper::body::{Body, Frame};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::protocol::body::BoxError;

/// A compressor takes about 350 KiB, and a slow client holds it for long.
static COMPRESSORS: Semaphore = Semaphore::const_new(128);

/// Higher levels cost much more time, and save little.
const LEVEL: u32 = 3;

/// The input that is compressed before other requests get a turn on the thread.
const TURN_BYTES: usize = 32 * 1024;

/// One of the limited number of compressors of this process.
#[derive(Debug)]
pub struct Compressor {
    encoder: GzEncoder<Vec<u8>>,
    _permit: SemaphorePermit<'static>,
}

impl Compressor {
    /// Returns `None` if all compressors are in use.
    pub fn try_new() -> Option<Self> {
        let permit = COMPRESSORS.try_acquire().ok()?;
        Some(Self { encoder: GzEncoder::new(Vec::new(), Compression::new(LEVEL)), _permit: permit })
    }
}

/// The compressed form of the body `B`.
#[derive(Debug)]
pub struct Gzip<B> {
    source: B,
    compressor: Compressor,
    /// The part of the source's last frame that is not compressed yet.
    input: Bytes,
    turn_bytes_left: usize,
    needs_flush: bool,
    is_finished: bool,
    trailers: Option<Frame<Bytes>>,
}

impl<B: Body<Data = Bytes, Error = BoxError> + Unpin> Gzip<B> {
    pub fn new(source: B, compressor: Compressor) -> Self {
        Self {
            source,
            compressor,
            input: Bytes::new(),
            turn_bytes_left: TURN_BYTES,
            needs_flush: false,
            is_finished: false,
            trailers: None,
        }
    }

    /// The next frame, as [`Body::poll_frame`] returns it.
    pub fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        loop {
            let output = std::mem::take(self.compressor.encoder.get_mut());
            if !output.is_empty() {
                return Poll::Ready(Some(Ok(Frame::data(output.into()))));
            }
            if self.is_finished {
                return Poll::Ready(self.trailers.take().map(Ok));
            }

            if self.input.is_empty() {
                ready!(self.poll_source(cx))?;
            } else {
                ready!(self.poll_compress(cx))?;
            }
        }
    }

    fn poll_compress(&mut self, cx: &Context<'_>) -> Poll<Result<(), BoxError>> {
        if self.turn_bytes_left == 0 {
            self.turn_bytes_left = TURN_BYTES;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }

        let piece = self.input.split_to(self.input.len().min(self.turn_bytes_left));
        self.turn_bytes_left -= piece.len();
        self.needs_flush = true;
        self.compressor.encoder.write_all(&piece)?;
        Poll::Ready(Ok(()))
    }

    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match Pin::new(&mut self.source).poll_frame(cx) {
            Poll::Ready(Some(frame)) => match frame?.into_data() {
                Ok(data) => self.input = data,
                Err(trailers) => self.trailers = Some(trailers),
            },
            Poll::Ready(None) => {
                self.is_finished = true;
                self.compressor.encoder.try_finish()?;
            }
            Poll::Pending if self.needs_flush => {
                self.needs_flush = false;
                self.compressor.encoder.flush()?;
            }
            Poll::Pending => return Poll::Pending,
        }
        Poll::Ready(Ok(()))
    }
}
