//! What clients can hold in the gateway, and who gives way when it runs out: connections, HTTP/2
//! streams, and buffers in memory and on disk. These modules must not know about HTTP.

pub mod budget;
mod buffer_file;
pub mod ledger;
pub mod pace;
pub mod slot;
pub mod spool;

use std::{path::PathBuf, sync::Arc};

use crate::config::GatewayConfig;
use budget::Budget;

/// The budgets that all threads of a gateway share.
#[derive(Debug)]
pub struct Capacity {
    pub connections: Arc<Budget>,
    pub streams: Arc<Budget>,
    pub memory: Arc<Budget>,
    pub disk: Arc<Budget>,
    buffer_dir: PathBuf,
    body_memory_max: usize,
}

impl Capacity {
    pub fn new(config: &GatewayConfig) -> Arc<Self> {
        let limits = &config.limits;
        let buffer_dir = config.buffer_dir.as_ref().or(config.data_dir.as_ref());
        Arc::new(Self {
            connections: Budget::new("connections", limits.connections_max as u64),
            streams: Budget::new("streams", limits.streams_max as u64),
            memory: Budget::new("memory", limits.buffer_memory_max.0),
            disk: Budget::new("disk", limits.buffer_disk_max.0),
            buffer_dir: buffer_dir.cloned().unwrap_or_else(std::env::temp_dir),
            body_memory_max: limits.body_memory_max.0 as usize,
        })
    }

    /// Every budget, for the metrics.
    pub fn budgets(&self) -> [&Budget; 4] {
        [&self.connections, &self.streams, &self.memory, &self.disk]
    }
}
