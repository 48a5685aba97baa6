//! Operating system utilities that the standard library lacks. This crate imports no other
//! Groundswell crate, so every crate that does I/O may import it.
//!
//! - `backoff`: delays between retries that double up to a maximum
//! - `checksummed_file`: small single-value files that survive a power loss and detect damage
//! - `clock`: the wall clock
//! - `crash`: named points at which tests kill this process or an actor
//! - `cron`: the occurrences of a cron expression, using this machine's time zone database
//! - `disk_space`: the free space of a file system, checked before large writes
//! - `error_chain`: an error and its causes in one line
//! - `files`: small files that are replaced atomically, and errors that name the file
//! - `memory`: the machine's total memory
//! - `metrics`: declarations of metrics, and their values in the text format of Prometheus
//! - `priority`: raises the scheduling priority of threads
//! - `removal`: removes a directory tree, whatever its permissions and depth
//! - `sockets`: socket options and HTTP version detection for accepted connections
//! - `value_log`: append-only files of values that survive a power loss

pub mod backoff;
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
