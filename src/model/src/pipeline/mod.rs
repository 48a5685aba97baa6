//! Pipelines: registered repositories, and the effect of a push on them.

mod access;
mod access_apply;
mod address;
pub mod affected;
pub(crate) mod apply;
pub mod push;
mod removal;
pub mod scheduling;
pub(crate) mod scheduling_apply;
mod state;
pub mod submodule;

pub use self::access::{GitLogin, OpenLogins, SourceAccess, SourceAccessEdit};
pub use self::address::{Address, AddressError, Transport};
pub use self::state::{
    CONCURRENCY_MAX, ConsideredRef, Pipeline, PipelineEdit, RETAINED_RELEASES_MAX, Retention,
    SKIPPED_AT_ONCE_MAX, SkipReason, Source, considered_key,
};
