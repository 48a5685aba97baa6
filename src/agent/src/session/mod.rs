//! The agent's conversation with the servers. Instances keep running without it.
//!
//! - `connection`: the connection to one server, and failover to another
//! - `error`: the reasons why a session ends
//! - `log_answers`: sends the output of services to a server on request
//! - `process_answers`: reports on the processes of a rollout on request
//! - `disk_watch`: notices a full disk, so that the servers can be told
//! - `drain`: lets an agent drain its own target

pub(crate) mod connection;
mod disk_watch;
pub(crate) mod drain;
mod error;
mod log_answers;
mod process_answers;
