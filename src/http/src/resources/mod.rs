//! A file for each kind of resource of the API. Table of contents.

pub mod artifact_imports;
pub mod artifacts;
pub mod attempts;
pub mod audit;
pub mod authority;
pub mod backup;
pub mod blobs;
pub mod builds;
pub mod cluster;
pub mod environments;
pub mod events;
pub mod git;
pub mod health;
pub mod joins;
pub mod lifecycle;
pub mod logs;
pub mod members;
pub mod pipelines;
pub mod plans;

pub mod reconfigurations;
pub mod releases;
pub mod repositories;
pub mod restarts;
pub mod rollbacks;
pub mod rollouts;
pub mod runners;
pub mod service_logs;
pub mod sessions;
pub mod targets;
pub mod tokens;
pub mod why;
