//! `swell.toml`: how a repository is built, run and rolled out.
//!
//! - [`PipelineFile::parse`] parses a text and reports all of its problems at once.
//! - [`PathFilter`] decides whether a push is built.
//! - [`expand`] replaces `${…}` on a target.
//! - [`json_schema`] returns the published schema.

mod accessory;
mod analysis;
mod backup;
mod build;
mod check;
mod command;
mod data;
mod deploy;
mod destination;
mod diagnostic;
mod dockerfile;
mod file;
mod gates;
mod health;
mod image_ports;
mod interpolate;
mod parse;
pub mod paths;
mod ports;
mod products;
mod proxy;
mod publish;
mod quantities;
mod read;
mod schema;
mod service;
mod settings;
mod size;
mod static_files;
mod tags;
mod task;
#[cfg(test)]
mod tests;
mod written_forms;

pub use self::{
    analysis::{Analysis, AnalysisMode, Inconclusive, Judge, Resources, Sticky},
    backup::Backup,
    build::{Build, Cache, Image, Network, Package, Test},
    deploy::{Deploy, Order, Rollback, Spread, Strategy, WAVES_MAX},
    destination::{DESTINATIONS_MAX, Destination, HOST_BYTES_MAX, is_host_name},
    diagnostic::{Diagnostic, render_all},
    dockerfile::{BuiltImage, ImageBuild},
    file::{CACHES_MAX, FILE_BYTES_MAX, PipelineFile},
    gates::{Compare, Gate, GateCheck, OnFailure},
    health::{Health, Probe},
    image_ports::AmbiguousPorts,
    interpolate::{InterpolationError, Variable, expand, expand_some, names_address, variables},
    paths::PathFilter,
    ports::Port,
    products::{FILES_FOLDER, MAIN_IMAGE, PRODUCTS_MAX, Product},
    proxy::{AssetGlobs, Caller, ProxySettings},
    publish::Published,
    quantities::Thousandths,
    schema::json_schema,
    service::{
        INSTANCES_MAX, ImageSetting, Limits, SecretUse, Service, ServiceNetwork, Signal, Start,
        Stop,
    },
    size::{Oversize, RELEASE_BYTES_MAX},
    static_files::StaticFiles,
    task::{EnvironmentSettings, Task},
};
