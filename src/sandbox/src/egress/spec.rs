//! The network of a container that has one. Plain data; must not know how it is done.

use serde::{Deserialize, Serialize};

use swell_model::{build::network::NetworkSettings, pipeline_file::Destination};

/// All that a container may reach.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EgressSpec {
    /// Each stands once, and is allowed by `settings`.
    pub destinations: Vec<Destination>,
    pub settings: NetworkSettings,
    /// HOST:PORT of machines that are protected like this one, on every port.
    pub protected: Vec<String>,
    /// Whether the ledger has `*` for names that are not listed, since they may spell a secret.
    pub hides_names: bool,
}
