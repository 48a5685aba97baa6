//! The parts that all actors are made of: the reconciler loop, restarts, clocks and threads.

pub mod awake_clock;
pub mod controller;
pub mod leader_context;
pub mod leader_projections;
pub mod lease;
pub mod periodic;
pub mod reconciler;
pub mod supervise;
pub mod task_failures;
pub mod threads;
