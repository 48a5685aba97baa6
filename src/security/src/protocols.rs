//! The protocol names that a client offers in its TLS hello on the API port. They choose threads,
//! and prove nothing.

/// HTTP/1.1, which machines speak.
pub const HTTP1: &[u8] = b"http/1.1";

/// Offered besides for the session of an agent.
pub const AGENT_SESSION: &[u8] = b"swell-agent-session";
