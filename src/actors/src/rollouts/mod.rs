//! Actors that move rollouts forward, and look after deployments between rollouts.

pub mod attachments;
pub mod calendar;
pub mod failing_requests;
pub mod instances;
pub mod new_errors;
pub mod rollout;
pub mod watch;
