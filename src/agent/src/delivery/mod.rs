//! Brings to this target what its services need from the cluster: releases, secrets and flags.
//!
//! - `deliver`: fetches and unpacks a release
//! - `secrets`: fetches the secrets of a release, and stores them sealed
//! - `flags`: the feature flags of this target
//! - `ofrep`: the port on which services read their flags
//! - `calls`: the requests of tasks and volumes to the servers

pub(crate) mod calls;
pub(crate) mod deliver;
pub(crate) mod flags;
pub(crate) mod ofrep;
pub(crate) mod secrets;
