//! The parts that all actors and sessions use: restarts, clocks, the lease and threads.

pub mod awake_clock;
pub mod lease;
pub mod supervise;
pub mod task_failures;
pub mod threads;
