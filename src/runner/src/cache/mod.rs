//! The caches of attempts: `steps` looks them up, restores and saves them; `layers` keeps them
//! here; `remote` moves them.

pub(super) mod layers;
mod remote;
mod steps;
