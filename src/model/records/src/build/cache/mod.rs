//! Reuse of work from earlier builds: caches, or the whole artifact if the inputs are unchanged.
//!
//! - `messages`: a runner's requests, and the offers that it gets
//! - `state`: the records

mod messages;
pub mod state;

pub use self::{
    messages::{
        CacheAction, CacheCall, CacheKey, CacheOutcome, CacheResult, Lookup, NewCache, Offer,
        OfferedCache, Reuse,
    },
    state::{BuildByInputs, CacheByUse, CacheTotals, SavedCache},
};
