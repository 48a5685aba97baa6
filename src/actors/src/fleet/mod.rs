//! The sessions of agents, gateways and runners.

pub mod absence_clock;
pub mod disconnect_reason;
pub mod gateway_sessions;
pub(crate) mod machine_versions;
pub mod restored_state;
pub mod runner_liveness;
pub mod runner_sessions;
pub mod session_bounds;
pub mod sessions;
pub mod survey;
