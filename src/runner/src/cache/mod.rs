//! The storage of build caches. `layers` stores them on this runner. `remote` transfers them to and
//! from the servers.

pub(super) mod layers;
pub(super) mod remote;
