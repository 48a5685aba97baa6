//! The words in which a build or a rollout is followed. The command line prints them, and so does a
//! server during a `git push`. This module does no I/O, and the time is an argument.

pub mod failure_details;
pub mod lines;
pub mod narrator;
pub mod once;
mod output;
pub mod rehearsal;
pub mod resource;
pub mod traffic;
pub mod words;
