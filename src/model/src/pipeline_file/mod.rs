//! `swell.toml`: how a repository is built, run and rolled out.
//!
//! - [`PipelineFile::parse`] parses a text and reports all of its problems at once.
//! - [`PathFilter`] decides whether a push is built.
//! - [`expand`] replaces `${…}` on a target.
//! - [`json_schema`] returns the published schema.

mod analysis;
mod build;
mod check;
mod deploy;
mod destination;
mod diagnostic;
mod file;
mod gates;
mod health;
mod interpolate;
pub(crate) mod paths;
mod quantities;
mod read;
mod schema;
mod service;
mod settings;
mod task;

pub use self::destination::{DESTINATIONS_MAX, Destination, HOST_BYTES_MAX, is_host_name};
pub use analysis::{Analysis, AnalysisMode, Inconclusive, Judge, Sticky};
pub use build::{Build, Cache, Image, Network, Package, Test};
pub use deploy::{Deploy, Order, Rollback, Spread, Strategy, WAVES_MAX};
pub use diagnostic::{Diagnostic, render_all};
pub(crate) use file::CACHES_MAX;
pub use file::{FILE_BYTES_MAX, PipelineFile};
pub use gates::{Compare, Gate, OnFailure};
pub use health::{Health, Probe};
pub use interpolate::{InterpolationError, Variable, expand, variables};
pub use paths::PathFilter;
pub use quantities::Thousandths;
pub use schema::json_schema;
pub(crate) use service::INSTANCES_MAX;
pub use service::{Limits, Port, SecretUse, Service, Signal, Start, Stop};
pub use task::{EnvironmentSettings, Task};

#[cfg(test)]
mod tests;
