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

/// A kind of request `Q` with the answer `A`: a constant of the crate that sends and answers it.
pub struct Method<Q, A> {
    pub(crate) name: &'static str,
    pub(crate) channel: Channel,
    pub(crate) timeout: Duration,
    pub(crate) bytes_max: usize,
    types: PhantomData<fn(Q) -> A>,
}

impl<Q, A> Method<Q, A> {
    /// A method with a `name` such as `raft/vote`, 5 s for its answer, and 1 MiB for each of
    /// request and answer.
    pub const fn new(name: &'static str, channel: Channel) -> Self {
        Self {
            name,
            channel,
            timeout: Duration::from_secs(5),
            bytes_max: 1 << 20,
            types: PhantomData,
        }
    }

    /// Sets the time from the call to the answer. Bytes that follow the answer may take longer.
    pub const fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the most bytes of an encoded request or answer. Bytes that follow them are not counted:
    /// their reader bounds them.
    pub const fn bytes_max(self, bytes_max: usize) -> Self {
        Self { bytes_max, ..self }
    }
}
