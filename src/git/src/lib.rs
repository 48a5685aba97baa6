//! Git as a client: the git command, mirrors of repositories, and bundles. This crate must not
//! depend on Raft, HTTP or builds.
//!
//! - `command`: runs git, with a timeout and bounded output
//! - `process`, `vfork`: start and stop git's processes
//! - `confinement`, `jail`: limit what a git command can reach
//! - `files`: accesses files that git shares with this process
//! - `sources`, `key_file`: the addresses that the operator allows, their credentials, and ssh keys
//! - `commit_files`: reads files of commits without a checkout
//! - `mirror`: local copies of remote repositories, one per machine, with submodules and LFS
//! - `packs`, `loose_refs`: limit the number of packs and loose refs
//! - `bundle`: a push's new objects as one file
//! - `names`: validates object ids and ref names
//! - `leftovers`: removes what a killed git leaves in a repository
//! - `damage`: detects whether a repository has lost objects
//! - `error`: errors, classified from git's messages

pub mod bundle;
pub mod command;
mod commit_files;
mod confinement;
pub mod damage;
pub mod error;
pub mod files;
mod jail;
mod key_file;
pub mod leftovers;
pub mod loose_refs;
mod mirror;
pub mod names;
mod packs;
pub mod process;
mod sources;
mod vfork;

pub use commit_files::{CommitFiles, CommitSummary};
pub use error::GitError;
pub use mirror::{Checkout, Mirror, Mirrors, RemoteRefs};
pub use sources::{CredentialSettings, GitSettings};
