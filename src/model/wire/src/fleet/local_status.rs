//! What an agent tells a person on its own machine. No server takes part in this.

use serde::{Deserialize, Serialize};
use swell_records::fleet::observation::Report;
use swell_values::ids::TargetName;

/// The socket in the agent's data directory. Each connection gets one [`LocalStatus`] as JSON.
pub const SOCKET: &str = "status.sock";

/// What a target runs at this moment.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LocalStatus {
    pub target: TargetName,
    /// The server with which the agent has a session.
    pub server: Option<String>,
    pub deployments: Vec<Report>,
}
