//! Reuse of work from earlier builds: caches, or the whole artifact if the inputs are unchanged.
//!
//! - `keys`: the digests that a runner looks up
//! - `messages`: a runner's requests, and the offers that it gets
//! - `offer`: which earlier work a build may reuse, and which builds may reuse its own
//! - `state`, `apply`: the records, and the commands on them

mod messages;
pub mod state;

pub use self::{
    messages::{
        CacheAction, CacheCall, CacheKey, CacheOutcome, CacheResult, Lookup, NewCache, Offer,
        OfferedCache, Reuse,
    },
    state::{BuildByInputs, CacheByUse, CacheTotals, SavedCache},
};
