//! The sessions of agents and gateways, and the actors that notice when they are gone.

pub mod absence_clock;
pub mod certificates;
pub mod disconnect_reason;
pub mod fleet_check;
pub mod gateway_sessions;
pub(crate) mod machine_versions;
pub mod restored_state;
pub mod session_bounds;
pub mod sessions;
pub mod survey;
