//! Tests of a whole gateway from the outside, with real loopback sockets and real hyper servers as
//! instances.
#![allow(clippy::unwrap_used)]

mod clients;
mod connections;
mod correctness;
mod framing;
mod https;
mod limits;
mod recording;
mod resilience;
mod responses;
mod restarts;
mod split;
mod state;
pub(super) mod support;
