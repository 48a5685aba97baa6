//! The tests of clones that only the full tier runs.

mod backups;
mod django;
mod kills;
mod obstacles;
