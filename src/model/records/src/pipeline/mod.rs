//! Pipelines: where their source is, and when they build.

mod access;
mod action;
mod address;
pub mod scheduling;
mod state;
pub mod submodule;

pub use self::{
    access::{AllowedSources, GitLogin, OpenLogins, SourceAccess, SourceAccessEdit},
    action::PipelineAction,
    address::{Address, AddressError, Transport},
    state::{
        CONCURRENCY_MAX, ConsideredRef, Pipeline, PipelineEdit, RETAINED_RELEASES_MAX, Retention,
        SKIPPED_AT_ONCE_MAX, SkipReason, Source, considered_key,
    },
};
