//! The commands with which machines join and renew their keys.

mod action;
mod rejection;

pub use self::{
    action::{Applicant, Claims, IdentityAction},
    rejection::IdentityRejection,
};
