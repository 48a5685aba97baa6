//! Turns this machine into a member of a cluster, for `swell setup` and `swell join`. A command
//! observes the machine, plans the missing steps, and performs them. Each step leaves a result that
//! the next observation sees, so a repeated command continues where the last one stopped.
//!
//! - `machine`: observes what is installed, and finds the machine's address
//! - `settings`: which settings each role needs, and how they enter its file
//! - `plan`: decides the steps, without I/O
//! - `checks`: whether the machine can run the roles
//! - `steps`, `cluster`: perform the steps on the machine, and those in the cluster
//! - `restored`: starts a restored server, and brings back the roles of the machine that was lost
//! - `saved_files`: fits the files of that machine to this one
//! - `systemd`, `files`: units, and the files that they read

pub mod checks;
pub mod cluster;
pub mod files;
pub mod machine;
pub mod plan;
pub mod restored;
pub mod saved_files;
pub mod settings;
pub mod steps;
mod systemd;

/// The path from which the units start the program.
pub const PROGRAM: &str = "/usr/bin/swell";
