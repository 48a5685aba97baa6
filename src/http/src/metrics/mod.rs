//! The metrics that a server offers to Prometheus.
//!
//! - `declarations`: the name, kind, labels and meaning of each metric
//! - `meters`: the counters that this server keeps in memory

pub mod declarations;
pub mod meters;
