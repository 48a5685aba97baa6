//! The name, types and limits of a kind of request.

use std::{marker::PhantomData, time::Duration};

/// A kind of traffic. Each has its own connection to a server, so that a snapshot never delays a
/// heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Channel {
    /// Messages of Raft, on the threads of consensus.
    Consensus,
    /// Small requests and answers.
    Calls,
    /// Snapshots, content and logs.
    Bulk,
}

/// A kind of request, with the request type `Q` and the answer type `A`. The crate that sends and
/// answers the request defines it as a constant.
pub struct Method<Q, A> {
    pub(crate) name: &'static str,
    pub(crate) channel: Channel,
    pub(crate) timeout: Duration,
    pub(crate) bytes_max: usize,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Method<Q, A> {
    /// Creates a method with a `name` such as `raft/vote`. By default the timeout is 5 s, and the
    /// request and the answer may each have 1 MiB.
    pub const fn new(name: &'static str, channel: Channel) -> Self {
        Self {
            name,
            channel,
            timeout: Duration::from_secs(5),
            bytes_max: 1 << 20,
            types: PhantomData,
        }
    }

    /// Sets the timeout from the call to the answer. Streamed bytes that follow the answer may take
    /// longer.
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the maximum size in bytes of an encoded request or answer. Streamed bytes that follow
    /// are not counted, so their reader must limit them.
    pub const fn bytes_max(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }
}
