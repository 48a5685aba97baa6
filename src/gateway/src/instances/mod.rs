//! The instances of a service: their load and failures, the choice among them, and the rules for
//! trying another. These modules do no I/O.

pub mod affinity;
pub mod balance;
pub mod endpoint;
pub mod fair_share;
pub mod gap;
pub mod holders;
pub mod pools;
pub mod retry;
