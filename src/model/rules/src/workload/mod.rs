//! What runs on the targets, where it runs, and with which settings.
//!
//! - `placement`: on which targets each service runs, and how often
//! - `reported`: how many instances of each service the targets have
//! - `outage`: whether the running release serves hardly anybody
//! - `assignment`: the desired state of a target
//! - `reconcile`: which instances are replaced next, and why
//! - `precedence`: which activity of a deployment may go on
//! - `availability`: the one count of a deployment's unavailable targets
//! - `fence`: keeping everyone away from the old copy of data that has moved
//! - `port_leases`: the ports of services
//! - `labels`: the labels that machines may claim
//! - `task`: commands that run once, such as migrations
//! - `accessory`: databases and caches that are deployed apart from their application
//! - `data`: snapshots of the services' data, and its restores and moves
//! - `data_at_risk`: the database files that instances would lose
//! - `secret`: secrets, their versions, and who may use them
//! - `flag`: feature flags

pub mod accessory;
pub mod assignment;
pub mod availability;
pub mod data;
pub mod data_at_risk;
pub(crate) mod fence;
pub mod flag;
pub(crate) mod labels;
pub(crate) mod outage;
pub mod placement;
pub mod port_leases;
pub(crate) mod precedence;
pub mod reconcile;
pub(crate) mod reported;
pub mod secret;
pub mod task;
