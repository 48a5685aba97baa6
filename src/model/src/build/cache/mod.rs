//! All that a build takes from earlier ones: caches, or the whole artifact where its inputs are
//! unchanged.
//!
//! - `keys`: the digests by which a runner asks; `messages`: what it asks and is offered
//! - `offer`: whose work a build may take, and for whom it may leave its own
//! - `state`, `apply`: the records, and the commands on them

pub(crate) mod apply;
pub mod keys;
mod messages;
pub mod offer;
pub(crate) mod state;
#[cfg(test)]
mod tests;

pub use self::{
    messages::{
        CacheAction, CacheCall, CacheKey, CacheOutcome, CacheResult, Lookup, NewCache, Offer,
        OfferedCache, Reuse,
    },
    state::{BuildByInputs, CacheByUse, CacheTotals, SavedCache},
};
