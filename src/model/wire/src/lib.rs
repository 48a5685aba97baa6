//! The messages between processes, and what both ends compute from them. Agents, gateways and
//! runners know the model only up to this layer.
//!
//! - `protocol`: versions, limits, and the session of an agent
//! - `frames`: splits what several teams share into frames of bounded size
//! - `desired`, `task`, `data`, `service_logs`, `processes`, `distribution`, `fleet`: between
//!   servers and agents
//! - `names`: what agents know about accessories, gateways and other targets
//! - `build`: between servers and runners
//! - `cause`: the part of a program's output that explains its failure
//! - `routing`: between servers and gateways
//! - `history`: a day of each service's requests, CPU and memory
//! - `identity`: joining the cluster
//! - `content`: between the servers' content stores
//! - `interfaces`: traits between crates that must not import each other

pub mod build;
pub mod cause;
pub mod clone;
pub mod content;
pub mod data;
pub mod desired;
pub mod distribution;
pub mod fleet;
pub mod frames;
pub mod history;
pub mod identity;
pub mod interfaces;
pub mod names;
pub mod processes;
pub mod protocol;
pub mod routing;
pub mod service_logs;
pub mod task;
