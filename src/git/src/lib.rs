//! Git as a client: the git command, mirrors of repositories, bundles. Must not know of Raft, HTTP
//! or builds.
//!
//! - `command`: runs git, with a time-out and bounded output; `process`, `vfork`: its processes,
//!   and how they start
//! - `confinement`, `jail`: what a git command can reach; `files`: files that it shares with this
//!   process
//! - `sources`: the addresses that the operator allows, and their credentials; `key_file`: keys for
//!   ssh
//! - `commit_files`: reads files of commits without a check-out
//! - `mirror`: remote repositories, fetched once a machine and then read locally; submodules and
//!   LFS
//! - `packs`: keeps the packs of a mirror few
//! - `bundle`: a push's new objects as one file
//! - `names`: checks object ids and names of refs
//! - `leftovers`: removes what a killed git leaves in a repository
//! - `damage`: tells whether a repository has lost objects
//! - `error`: errors, read from git's messages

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
