//! Outbound network access for a container. The container's network has only loopback. Sockets
//! listen inside it, and a relay process outside serves them. Without the relay, the container
//! reaches nothing.
//!
//! - `namespace`: the container's addresses, and the sockets on them
//! - `process`: starts the relay without privileges, and collects its ledger
//! - `relay`: serves the sockets; `dns`: answers DNS queries; `upstream`: connects to a listed host
//! - `inspect`, `client_hello`: check that TLS and HTTP traffic names that host

mod client_hello;
mod dns;
mod inspect;
mod namespace;
mod process;
mod relay;
mod spec;
mod upstream;

pub(crate) use self::{namespace::raise_loopback, process::RelayProcess};
pub use self::{process::read_ledger, spec::EgressSpec};
