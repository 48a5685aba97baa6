//! Parses a Dockerfile and plans its steps, with the semantics of BuildKit. Pure: it reads no
//! files and runs nothing.
//!
//! [`Dockerfile::parse`] reads the text, [`Dockerfile::base_images`] says which images a build
//! needs, and [`Dockerfile::plan`] turns both into steps in which every variable is expanded. The
//! text may be hostile, so all work is bounded.

mod chmod;
mod config;
mod copy;
mod dockerfile;
mod error;
mod expand;
mod ignore;
mod instruction;
mod lines;
mod paths;
mod pattern;
mod plan;
mod planner;
mod run;
mod scope;
mod settings;
#[cfg(test)]
mod tests;
mod words;

pub use chmod::Chmod;
pub use config::{Config, HealthCheck};
pub use dockerfile::{Dockerfile, Summary};
pub use error::Error;
pub use ignore::{Ignore, ignore_file_names};
pub use lines::TEXT_BYTES_MAX;
pub use pattern::{has_wildcard, matches_name, matches_path};
pub use plan::{
    Action, BUILD_VARIABLES, Base, Copy, Download, InlineFile, Mount, Network, Options, Plan, Run,
    SCRIPT_PATH, Source, Stage, Step, Workdir, variables_named_in,
};
