//! The runner, which runs the attempts that a server assigns, from the checkout to the artifact.
//! Attempts survive a crash of the runner or of the server. This crate does not depend on the
//! scheduler or on Raft.
//!
//! - `service`: the whole runner; `converge`: converges the running attempts on the assignments
//! - `session`, `log_readers`, `client`, `git_relay`: communication with the servers; `cluster`,
//!   `transfer`: an attempt's interface to it
//! - `attempts`: all attempts of this runner; `job`: their inputs; `context`: their shared state
//! - `folder`: the on-disk state of an attempt
//! - `run`: starts or resumes an attempt, and runs it to its end
//! - `checkout`, `phase`, `upload`: the steps of an attempt; `phase_outcome`: interprets a phase's
//!   exit
//! - `sources`: the commit with its submodules and LFS files
//! - `secrets`: the secrets of the phases; `test_reports`, `junit`: the results of the tests
//! - `accessories`: the databases that run beside the tests; `accessory_plan`: their commands,
//!   variables and throwaway secrets; `accessory_shims`: their processes
//! - `base_images`: resolves the names of images, and waits for their pulls
//! - `image`: the image that the phases run in; `layers`: the unpacked layers of all images
//! - `cache_steps`: reuses files of earlier builds, or their whole artifact; `cache`: stores them
//! - `built`: the cached layers, the reports and the image of a Dockerfile build;
//!   `step_catalog`: the list of those layers
//! - `disk`: an attempt's size-limited file system, and the free space on the runner's disk
//! - `network`: the hosts that the phases may reach
//! - `log`: writes and reads an attempt's log; `follow`: reads it while it is written
//! - `report`: reports progress to the servers in order, with retries while there is no leader
//! - `host`: a fingerprint of this machine
//!
//! If the runner is killed with `kill -9` at any moment, the running phase continues in its shim,
//! and [`Attempts::run`] with the same job adopts it. A finished phase is not run again. An
//! unfinished checkout starts over. Uploads are simply repeated, because they are
//! content-addressed. The result of an attempt is written to disk before it is reported, unless the
//! disk is full. The report is retried until a server answers.
//!
//! If the machine itself has rebooted, files that phases wrote may be missing, so the attempt is
//! lost.
//!
//! Crash points, in the order in which they are passed: `attempt::acknowledging`, `attempt::begun`
//! (the directory exists), `attempt::before_checkout`, `attempt::checked_out` (not yet recorded),
//! `attempt::checkout_recorded`, for each phase that has a script `attempt::before_phase`,
//! `attempt::phase_recorded` (not yet started), `attempt::phase_started`, `attempt::phase_ended`
//! (not yet recorded), `attempt::phase_done`; then `attempt::packed`, `attempt::artifact_stored`,
//! `attempt::manifest_stored`, `attempt::upload_done`, `attempt::log_stored`,
//! `attempt::end_recorded`, `attempt::end_told`; and `attempt::discarding` (the directory has been
//! renamed). A Dockerfile passes `attempt::phase_recorded` to `attempt::phase_ended` for each
//! command, and `attempt::layer_written` (not yet recorded) for each step that runs. Each accessory
//! of the tests passes `attempt::accessory_started`.

mod accessories;
mod accessory_plan;
mod accessory_shims;
mod attempts;
mod base_images;
mod built;
mod cache;
mod cache_steps;
mod checkout;
mod client;
pub mod cluster;
mod context;
mod converge;
mod disk;
mod dockerfile;
mod folder;
mod follow;
mod git_relay;
mod host;
mod image;
mod job;
mod junit;
mod layers;
mod log;
mod log_readers;
mod network;
mod phase;
mod phase_outcome;
mod report;
mod run;
pub mod scale_hook;
mod secrets;
pub mod service;
mod session;
mod site_ca;
mod sources;
mod step_catalog;
mod test_reports;
mod transfer;
mod upload;

pub use self::{
    attempts::{AttemptError, Attempts},
    folder::FolderError,
    job::{AttemptJob, AttemptsOptions, GitSource},
    site_ca::{SYSTEM_BUNDLES, read_site_ca},
    transfer::FETCH_TIMEOUT,
};
pub use swell_sandbox::isolation::Level;
