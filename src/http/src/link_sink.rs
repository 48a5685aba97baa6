//! The sending half of a session, which may fail more than once: a session is closed after a send failed, and `SinkExt::sink_map_err`
//! panics at the second error. Knows nothing of frames.

use std::{
    fmt::Display,
    pin::Pin,
    task::{Context, Poll},
};

use futures::{Sink, SinkExt as _};
use swell_model::interfaces::LinkClosed;

/// Turns each error of a sink into [`LinkClosed`].
pub struct LinkSink<S>(pub S);

impl<T, S: Sink<T, Error: Display> + Unpin> Sink<T> for LinkSink<S> {
    type Error = LinkClosed;

    fn poll_ready(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), LinkClosed>> {
        self.0.poll_ready_unpin(context).map_err(closed)
    }

    fn start_send(mut self: Pin<&mut Self>, frame: T) -> Result<(), LinkClosed> {
        self.0.start_send_unpin(frame).map_err(closed)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), LinkClosed>> {
        self.0.poll_flush_unpin(context).map_err(closed)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Result<(), LinkClosed>> {
        self.0.poll_close_unpin(context).map_err(closed)
    }
}

fn closed(error: impl Display) -> LinkClosed {
    tracing::debug!(%error, "a session takes no more frames");
    LinkClosed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sink_whose_receiver_is_gone_fails_again_and_again() {
        let mut sink = LinkSink(futures::channel::mpsc::channel::<u8>(1).0);
        assert!(sink.send(1).await.is_err());
        assert!(sink.send(2).await.is_err());
    }
}
