//! The requirements of a protected environment.

mod action;
mod admission;
mod rejection;
mod state;

pub use self::{
    action::ProtectionAction,
    admission::{Admissions, Lineage},
    rejection::ProtectionRejection,
    state::{Authors, Clearance, FreezeWindow, Loss, Period, Promotion, Protection, Sharing},
};
pub use crate::statement::Statement;
