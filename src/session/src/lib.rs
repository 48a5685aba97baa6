//! The side of agents, gateways, runners and their simulations toward the servers. Must not know
//! what their messages say.
//!
//! - `enrollment`: joining a cluster, and renewing the certificate
//! - `credential`: a machine's proof of who it is, and connections that show it
//! - `servers`: the servers that a machine knows, and the one that it asks next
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
    backoff::Backoff,
    credential::Credential,
    enrollment::{JoinError, join},
    error::{SessionError, refusal_text},
    servers::Servers,
    session::{Client, Session},
};
