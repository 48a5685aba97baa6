//! What the standard library lacks about the machine this process runs on. Knows nothing of
//! Groundswell's own: every crate that does I/O may import it, and it imports none of ours.
//!
//! - `checksummed_file`: small files of one value that survive power cuts and tell when they are
//!   damaged
//! - `clock`: the wall clock
//! - `crash`: named points at which tests end this process or an actor
//! - `cron`: the times of a cron expression, by this machine's database of time zones
//! - `disk_space`: free space of a file system, asked before much is written
//! - `error_chain`: an error and its causes in one line
//! - `files`: small files that are replaced atomically, and errors that name the file
//! - `memory`: how much the machine has
//! - `metrics`: declarations of metrics, and their values in the text format of Prometheus
//! - `priority`: threads that run before others
//! - `removal`: removing a tree, whatever its modes and depth
//! - `sockets`: what becomes of an accepted connection before HTTP is spoken on it
//! - `value_log`: files to which values are appended, and which survive power cuts

pub mod checksummed_file;
pub mod clock;
pub mod crash;
pub mod cron;
pub mod disk_space;
pub mod error_chain;
pub mod files;
pub mod memory;
pub mod metrics;
pub mod priority;
pub mod removal;
pub mod sockets;
pub mod value_log;
