//! What the agent keeps in its data directory, and what it has reported to the servers. This module
//! starts no process and opens no connection.
//!
//! - `data_folder`: the data directory's lock, the agent's identity, and the last desired state
//! - `address_book`: the names of accessories and services, and the addresses of other machines
//! - `data_use`: keeps starts and probes in step with the jobs on their data
//! - `layout`: the paths of each deployment
//! - `journal`: the durable state of one deployment
//! - `attempt_key`: identifies a task attempt, and names its directory
//! - `layers`: the unpacked layers of images
//! - `parked`: what a deployment that has left needs to start on its data again
//! - `ballast`: reserved space that is freed when the disk is full
//! - `reports`: the newest report on each deployment, and its confirmations

pub(crate) mod address_book;
pub(crate) mod attempt_key;
pub(crate) mod ballast;
pub(crate) mod data_folder;
pub(crate) mod data_use;
pub(crate) mod journal;
pub(crate) mod layers;
pub(crate) mod layout;
pub(crate) mod parked;
pub(crate) mod reports;
