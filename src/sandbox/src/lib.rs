//! Confining and supervising a process: a phase of a build, or an instance of a service. Must not
//! know of builds, targets or Raft.
//!
//! - `shim`: the single-threaded process that owns one container or one process, and what it leaves
//!   on disk
//! - `runtime`: the asynchronous side: start a shim, adopt it after a restart, stop it, wait for it
//! - `spool`: the file in which output is kept, as frames
//! - `cgroup`: control groups, version 1, hybrid and 2
//! - `egress`: the hosts that a container may reach, and the relay to them
//! - `volume`: a file system of bounded bytes and inodes
//! - `overlay`: read-only layers that containers with different ids share
//! - `layer_root`: a thread that writes a layer of an image, and can reach nothing else
//! - `isolation`: what this machine and user allow
//! - `syscalls`: the system calls that a confined process may make

pub mod cgroup;
pub mod egress;
pub mod isolation;
pub mod layer_root;
pub mod overlay;
pub mod runtime;
pub mod shim;
pub mod spool;
pub mod syscalls;
pub mod volume;
