//! Authenticates each request and session, and applies the access rules and limits to it.

pub mod access;
pub mod admission;
pub mod authentication;
pub mod authorization;
mod named;
pub mod service_output;
