//! Keeps deployments apart by giving each its own user and data directories. The sandbox enforces
//! what is chosen here.
//!
//! - `confinement`: the user, directories and privileges of one instance
//! - `id_claims`: allocates user ids to deployments, across all agents of a machine
//! - `exclusive`: named users and fixed ports, which two environments cannot share
//! - `data_dirs`: the directories that a service keeps across releases
//! - `bound_data`: remembers those directories, and refuses to replace them with empty ones

mod bound_data;
pub(crate) mod confinement;
pub(crate) mod data_dirs;
pub(crate) mod exclusive;
mod id_claims;
