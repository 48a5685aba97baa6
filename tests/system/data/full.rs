//! The tests of data that only the full tier runs.

pub mod disk;
mod failures;
mod kills;
mod lost_machine;
mod restores;
mod seaweed;
mod secrecy;
mod snapshots;
