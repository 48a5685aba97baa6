//! How an artifact reaches a target: in checked pieces, from its neighbors, a regional cache or the
//! servers. This crate carries out what `model::distribution` decides. Must not know what an
//! artifact contains, nor what is done with it.
//!
//! - `distributor`: the agent's handle; it keeps, fetches and removes archives as the plan says
//! - `download`, `exchange`: the task that fetches one artifact, and its requests
//! - `remote`, `upstream`: one source of pieces, and the order in which caches and servers are
//!   tried
//! - `archive`: the pieces of one artifact on the disk
//! - `listener`, `answers`, `limits`: the peer port
//! - `cache`: the bounded store of a regional cache
//! - `state`, `news`: what the tasks share, and what the servers are to be told
//!
//! The peer port speaks HTTP/1.1 over TLS 1.3, with a key on both sides. `AREA` is `swarm` for a
//! neighbor and `cache` for a cache.
//!
//! | request | answer |
//! |---|---|
//! | `GET /AREA/DIGEST/manifest` | the manifest |
//! | `GET /AREA/DIGEST/pieces/NUMBER` | one piece |
//! | `GET /swarm/DIGEST/pieces` | a stream of bitmaps of the same length, each with the pieces that the neighbor has by then |
//!
//! A request to a cache names the asking target in the header `swell-target`. 403 means that the
//! key has no permission, 404 that the machine lacks the piece, and 503 with `Retry-After` that it
//! is busy.

mod answers;
mod archive;
mod cache;
mod distributor;
mod download;
mod error;
mod exchange;
mod limits;
mod listener;
mod news;
mod remote;
mod state;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
mod upstream;

pub use self::{
    distributor::{Distributor, Obtained},
    error::{FetchError, SourceError},
    state::Options,
};
