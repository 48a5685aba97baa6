//! Confines and supervises a process, such as a phase of a build or an instance of a service. This
//! crate does not depend on the logic of builds, targets or Raft.
//!
//! - `shim`: the single-threaded supervisor of one container or process, and its files on disk
//! - `runtime`: the async API to start a shim, adopt it after a restart, stop it and wait for it
//! - `spool`: the file that stores a command's output as frames
//! - `cgroup`: control groups, version 1, hybrid and 2
//! - `freeze`: freezes control groups, with a process that enforces the thaw
//! - `live_file`: reflinks, and whether a file has writers
//! - `egress`: the hosts that a container may reach, and the relay to them
//! - `hub`: a private network between a few containers
//! - `volume`: a file system with limits on bytes and inodes
//! - `scratch_disk`: such a file system without a name, which vanishes with its last user
//! - `user_namespace`: maps of user and group ids
//! - `overlay`: read-only layers that containers with different ids share
//! - `layer_root`: a thread that writes a layer of an image, and can reach nothing else
//! - `isolation`: checks which isolation features this machine and user support
//! - `privileges`: confines a helper process of our own
//! - `syscalls`: the system calls that a confined process may make

pub mod cgroup;
pub mod egress;
pub mod freeze;
pub mod hub;
pub mod isolation;
pub mod layer_root;
pub mod live_file;
pub mod overlay;
pub mod privileges;
pub mod runtime;
mod scratch_disk;
pub mod scrub;
pub mod shim;
pub mod spool;
pub mod syscalls;
mod user_namespace;
pub mod volume;
