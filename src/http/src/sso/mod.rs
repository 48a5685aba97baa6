//! A server's part in single sign-on, apart from the handlers.
//!
//! - `connection`: the discovered provider, and the sealing of its secrets
//! - `flow`: sign-ins that have begun, of which the servers store nothing
//! - `renewals`: asks the provider about each person again

pub mod connection;
pub mod flow;
pub mod renewals;
