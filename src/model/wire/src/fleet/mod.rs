//! What an agent tells programs on its own machine.

pub mod local_status;
