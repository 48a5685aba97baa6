//! The command line of `swell`: the tree of commands, and the client commands that talk to a
//! server.
//!
//! `main` reads the command line with [`parse`], runs the roles (`server`, `agent` …) itself and
//! hands every other command to [`run`]. Knows the API over HTTP and nothing of servers, storage or
//! actors.
//!
//! The command line:
//! - `args`, `globals`: the tree of commands, and the options that all of them take
//! - `help`: the commands in groups, as `swell --help` lists them
//! - `roles`, `role_file`, `flag_values`: arguments of the roles, their configuration files, and
//!   parsers of values
//! - `past_time`: times that people type, such as `02:14` or `2h`
//! - `start`: parses, runs the command and turns its result into an exit code
//!
//! The commands:
//! - `commands`: a file for each command or noun
//! - `follow`: follows a build or rollout to its end
//!
//! Shared by all commands:
//! - `context`: what a command runs in: output, settings, client, clock
//! - `client`, `response`, `retry`, `sse`: requests to the API, the result of one try, waits
//!   between retries, and streams of events
//! - `views`, `problem`: reading the API's answers and errors
//! - `config`, `credentials`, `trust`: settings with their origin, tokens, and the authorities of
//!   servers
//! - `failure`, `check`: exit codes and failures, and results of `swell doctor`
//! - `output`, `human`, `suggest`: what is printed, numbers and times for people, and names for
//!   mistyped ones
//! - `traffic`, `once`: shares and figures of traffic as text, and reports that say each thing once
//! - `recovery`: the work on backups and data folders that `main` supplies
//! - `new_file`: files that commands write, never over another and never half
//! - `interrupt`: Ctrl-C and SIGTERM

pub mod args;
mod build_caps;
mod check;
mod client;
mod commands;
mod config;
mod context;
mod credentials;
pub mod failure;
mod flag_values;
mod follow;
mod globals;
pub mod help;
mod human;
mod interrupt;
mod new_file;
mod once;
mod output;
mod past_time;
mod problem;
pub mod recovery;
mod response;
mod retry;
pub mod role_file;
pub mod roles;
mod sse;
mod start;
mod suggest;
mod traffic;
mod trust;
mod views;

pub use args::{Cli, Command};
pub use check::Check;
pub use commands::cluster::ClusterCommand;
pub use config::KEYS;
pub use context::Hooks;
pub use failure::{Exit, Failure};
pub use globals::Globals;
pub use start::{parse, run};

#[cfg(test)]
mod tests;
