//! Certificates from ACME authorities (RFC 8555) for the host names that gateways serve. The
//! certificates of machines are in `identity`.
//!
//! - `state`: records and actions, when an order is due, and who gets a key
//! - `apply`: adding, removing, and the results of orders

pub(crate) mod apply;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
