//! Follows a build or rollout until it ends.
//!
//! The server computes the state. This module polls that state, draws it, and turns the final state
//! into an exit code. The words are in `swell_api::progress`.

mod kind;
mod live;
mod new_errors;
mod tree;

pub use kind::{ResourceKind, exit_of};
pub use live::follow;
pub use new_errors::NewErrors;
pub use swell_api::progress::{
    failure_details::{failed_targets, other_details, other_failed_targets},
    lines::{counts, verdict},
    once::Once,
    rehearsal::rehearsal_details,
    resource::{FollowedResource, address_lines, service_notes, short_ref},
};

use swell_values::units::Millis;

/// The flags of commands that follow what they start.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct FollowArgs {
    /// Return at once instead of following the progress; the work continues
    #[arg(long, short = 'd')]
    pub detach: bool,
    /// Stop waiting after this time, such as 10m, with exit code 6; the work continues
    #[arg(long, value_name = "TIME", conflicts_with = "detach")]
    pub timeout: Option<Millis>,
}
