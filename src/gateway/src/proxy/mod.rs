//! Answers one request, by passing it through the stages that `path` lists. These modules must not
//! know how connections are accepted.

mod error_page;
mod exchange;
mod inbound;
mod own_answer;
mod path;
pub mod problem;
mod stages;
mod state;
#[cfg(test)]
mod testing;

pub use inbound::Inbound;
pub use state::{Https, Proxy, SecureListener};
