//! The only way out of a container, whose network has nothing but loopback: sockets that listen
//! inside it, served by a process outside. Without that process nothing is reached. Must not know
//! of builds.
//!
//! - `namespace`: the container's addresses, and the sockets on them
//! - `process`: starting the relay without privileges, and taking its ledger
//! - `relay`: serving the sockets; `dns`: answering look-ups; `upstream`: connecting to a listed
//!   host
//! - `inspect`, `client_hello`: holding TLS and HTTP to the name of that host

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
