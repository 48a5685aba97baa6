//! A gateway as clients and operators meet it: real sockets on loopback, real hyper servers behind
//! it.
#![allow(clippy::unwrap_used)]

mod clients;
mod connections;
mod correctness;
mod framing;
mod https;
mod resilience;
mod split;
mod state;
pub(super) mod support;
