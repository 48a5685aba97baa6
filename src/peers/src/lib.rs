//! The peer port: calls, streams and the mesh's connections between servers, over TLS with
//! certificates on both sides. Must not know what they say, nor when to try again.
//!
//! - `method`: the name, types and limits of a request, which both sides share
//! - `peers`: the handle that sends requests and registers their handlers
//! - `dial`, `accept`: connections to and from other servers
//! - `authenticator`: the certificates, which the role supplies
//! - `wire`: requests and answers as bodies of HTTP/2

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
