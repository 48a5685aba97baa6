//! Certificates from ACME authorities (RFC 8555) for the host names that gateways serve. The
//! certificates of machines are in `identity`.

pub(crate) mod apply;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
