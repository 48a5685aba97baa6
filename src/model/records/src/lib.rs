//! What the cluster stores, and the commands and events that change it. This layer of the model
//! defines records and their indexes. The crate `rules` decides when they change.
//!
//! Each subject has a module with its records (`state`), its commands (`action`) and the reasons to
//! refuse them (`rejection`). These modules are shared by all subjects:
//! - `tables`: how records are stored and read
//! - `command`, `rejection`, `idempotency`: a request for a change, and its answer
//! - `remedy`: what a person can do about a refusal or a condition
//! - `event`, `change`: what people and subscribers learn about a change

pub mod access;
pub mod accessory;
pub mod archive;
pub mod authority;
pub mod backup;
mod backup_test;
pub mod build;
pub mod certificate;
pub mod change;
pub mod clone;
pub mod cluster;
pub mod command;
pub mod condition;
pub mod data;
pub mod domain;
pub mod event;
pub mod failing_requests;
pub mod flag;
pub mod fleet;
pub mod gate;
pub mod health;
pub mod idempotency;
pub mod identity;
pub mod image;
pub mod lifecycle;
pub mod notification;
mod obstacle;
pub mod person;
pub mod pipeline;
pub mod placement;
pub mod protection;
pub mod registry;
mod rehearsal;
pub mod rejection;
pub mod release;
pub mod release_content;
pub mod remedy;
pub mod repository;
pub mod restore;
pub mod rollout;
pub mod secret;
pub mod server;
mod statement;
mod switch_step;
pub mod tables;
pub mod task;
pub mod team;
pub mod token;
pub mod trigger;
