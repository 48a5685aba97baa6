//! The peer port: calls, streams and the mesh's connections between servers, over mutual TLS. This
//! crate only transports messages. Their meaning and any retries are up to its callers.
//!
//! - `method`: the name, types and limits of a request, which both sides share
//! - `peers`: the handle that sends requests and registers their handlers
//! - `dial`, `accept`: connections to and from other servers
//! - `authenticator`: the interface for certificates, which the server role implements
//! - `wire`: requests and answers as HTTP/2 bodies

mod accept;
mod authenticator;
mod dial;
mod error;
mod method;
mod peers;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod wire;

pub use authenticator::Authenticator;
pub use error::PeerError;
pub use method::{Channel, Method};
pub use peers::Peers;
pub use wire::{ByteStream, PeerStream, no_bytes};
