//! Decides whether a principal may do an action on a resource. Commands, reads, streams and git all
//! ask here.
//!
//! - `decision`: the one pure function
//! - `rights`, `resource`: read its inputs from state
//! - `subjects`: its answers for subjects, events and artifacts
//! - `visible`: its answers for all pipelines and repositories at once, for lists

mod decision;
mod resource;
mod rights;
mod subjects;
mod visible;

pub use swell_records::access::{Lack, Permission};

pub use self::{
    decision::{Facts, Holder, Owner, decide},
    resource::{Resource, team_of_image_name},
    rights::{Rights, may_vouch},
    visible::Visible,
};
