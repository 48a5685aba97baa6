//! Tests of the rules, with one file for each topic: which commands are applied, and which are
//! rejected with which code.

#![allow(clippy::unwrap_used)]

mod analysis;
mod archive;
mod attempts;
#[cfg(test)]
mod backups;
mod backward;
mod bakes;
mod batches;
mod bounds;
mod branches;
mod builds;
mod commands;
mod deploys;
#[cfg(test)]
mod event_chain;
mod events;
mod fleet;
mod gates;
mod health;
mod incidents;
mod judging;
mod leases;
mod lifecycle;
mod lost;
mod once;
mod planning;
mod processes;
mod progress;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod provenance;
#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod reports;
mod restarts;
mod retention;
mod rollback;
mod rollouts;
mod scheduling;
mod selectors;
mod shared_failures;
mod sizes;
mod splits;
mod steps;
mod stragglers;
mod time;
mod unreached;
mod uploads;
mod waits;
mod wakeups;
mod warm;
mod watch;
