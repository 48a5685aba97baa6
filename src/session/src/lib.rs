//! The client side of sessions with the servers, shared by agents, gateways, runners and their
//! simulations. This crate carries messages without interpreting them.
//!
//! - `enrollment`: joins a cluster, and renews the certificate
//! - `credential`: a machine's credential, and connections that present it
//! - `servers`: the servers that a machine knows, and which one it tries next
//! - `addresses`: lists of servers as text, and their order
//! - `session`: one session with one server
//! - `backoff`: how long an agent waits between sessions

mod addresses;
mod backoff;
mod credential;
mod enrollment;
mod error;
mod servers;
mod session;
#[cfg(test)]
mod tests;

pub use self::{
    backoff::ReconnectDelay,
    credential::Credential,
    enrollment::{JoinError, join},
    error::{SessionError, refusal_text},
    servers::Servers,
    session::{Client, Session},
};
