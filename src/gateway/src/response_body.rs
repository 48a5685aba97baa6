//! The body of an answer: the gateway's own, or an instance's, which may stall only so long and
//! keeps its request in flight. Knows nothing of routes or retries.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::{
    body::{BodyError, BoxError, Idle},
    endpoint::InFlight,
    tally::Tally,
};

/// Body of an answer.
#[derive(Debug)]
pub enum ResponseBody {
    /// The gateway's own.
    Own(Option<Bytes>),
    /// An instance's, as it arrives.
    Passed(Box<Passed>),
}

/// State of [`ResponseBody::Passed`].
#[derive(Debug)]
pub struct Passed {
    body: Incoming,
    idle: Idle,
    tally: Tally,
    _in_flight: InFlight,
}

impl ResponseBody {
    /// Passes on an instance's body; `in_flight` ends with it.
    pub fn passed(body: Incoming, idle_limit: Duration, tally: Tally, in_flight: InFlight) -> Self {
        Self::Passed(Box::new(Passed {
            body,
            idle: Idle::new(idle_limit),
            tally,
            _in_flight: in_flight,
        }))
    }
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let passed = match self.get_mut() {
            Self::Own(bytes) => {
                return Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))));
            }
            Self::Passed(passed) => passed,
        };
        let Poll::Ready(next) = Pin::new(&mut passed.body).poll_frame(cx) else {
            ready!(passed.idle.poll(cx));
            passed.tally.broken();
            return Poll::Ready(Some(Err(BodyError::Stalled.into())));
        };
        passed.idle.reset();
        if let Some(Err(_)) = &next {
            passed.tally.broken();
        }
        Poll::Ready(next.map(|frame| frame.map_err(Into::into)))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Own(bytes) => bytes.is_none(),
            Self::Passed(passed) => passed.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Own(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64))
            }
            Self::Passed(passed) => passed.body.size_hint(),
        }
    }
}
