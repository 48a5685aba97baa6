//! The client as a whole: the tree of commands, and every command against a scripted server.

mod backup;
mod data;
mod failover;
mod fake;
mod fake_recovery;
pub mod fixtures;
mod follow;
mod hints;
mod incidents;
mod incomplete;
mod leaves;
mod login;
mod looking_back;
mod newer_server;
mod output;
mod overview;
mod rehearsals;
mod remedies;
mod traffic;
mod tree;
mod unhealthy;
mod units;
