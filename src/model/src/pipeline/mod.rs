//! Pipelines: registered repositories, and the effect of a push on them.

mod address;
pub(crate) mod apply;
pub mod push;
mod removal;
mod state;

pub use self::address::{Address, AddressError, Transport};
pub use self::state::{
    CONCURRENCY_MAX, ConsideredRef, ConsideredRefByCommit, Pipeline, PipelineEdit, RETAINED_RELEASES_MAX, Retention,
    SKIPPED_AT_ONCE_MAX, SkipReason, Source, considered_key,
};
