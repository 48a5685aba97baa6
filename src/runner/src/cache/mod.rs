//! Build caches. `steps` looks them up, restores them and saves them. `layers` stores them on this
//! runner. `remote` transfers them to and from the servers.

pub(super) mod layers;
mod remote;
mod steps;
