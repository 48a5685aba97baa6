//! The ALPN protocol names that a client offers on the API port. They only select the threads that
//! serve the connection, and do not authenticate anything.

/// HTTP/1.1, which machines speak.
pub const HTTP1: &[u8] = b"http/1.1";

/// Offered in addition for the session of an agent.
pub const AGENT_SESSION: &[u8] = b"swell-agent-session";
