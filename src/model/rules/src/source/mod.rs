//! Where code comes from, and which commits are built.
//!
//! - `pipeline`: the settings of pipelines, and the files that affect them
//! - `repository`: the repositories that Groundswell hosts
//! - `trigger`: webhooks and polling, for repositories that are hosted elsewhere
//! - `push`: which pushes are built
//! - `tags`: which tags are built
//! - `branches`: whether a build still belongs to its ref

pub(crate) mod branches;
pub mod pipeline;
pub mod push;
pub mod repository;
pub mod tags;
pub mod trigger;
