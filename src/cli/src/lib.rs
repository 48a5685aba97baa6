//! The command line of `swell`: the tree of commands, and the client commands that talk to a
//! server.
//!
//! `main` reads the command line with [`parse`], runs the roles (`server`, `agent` …) itself and
//! hands every other command to [`run`]. This crate uses only the HTTP API, and does not depend on
//! the server's code, storage or actors.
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
//! - `commands`: one file for each command or group of subcommands
//! - `install`, `downloads`: turn this machine into a member of a cluster, with good defaults
//! - `follow`: follows a build or rollout until it ends
//!
//! Shared by all commands:
//! - `context`: the output, settings, client and clock that a command uses
//! - `input`: converts arguments for the requests of `swell_client`
//! - `config`, `credentials`, `trust`: settings with their origin, tokens, and the CA certificates
//!   of servers
//! - `failure`, `check`: exit codes and failures, and results of `swell doctor`
//! - `output`, `human`, `suggest`: printing, formatting of numbers and times, and suggestions for
//!   mistyped names
//! - `traffic`: traffic shares and metrics as text
//! - `recovery`: the operations on backups and data directories that `main` supplies
//! - `new_file`: writes output files atomically, without overwriting existing ones
//! - `interrupt`: Ctrl-C and SIGTERM

pub mod args;
mod build_caps;
mod check;
mod commands;
mod config;
mod context;
mod credentials;
pub mod downloads;
pub mod failure;
mod flag_values;
mod follow;
mod globals;
pub mod help;
mod human;
mod input;
mod install;
mod interrupt;
mod new_file;
mod output;
mod past_time;
pub mod recovery;
pub mod role_file;
pub mod roles;
mod start;
mod suggest;
mod traffic;
mod trust;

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
