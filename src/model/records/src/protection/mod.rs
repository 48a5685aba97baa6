//! The requirements of a protected environment.

mod action;
mod rejection;
mod state;

pub use self::{
    action::ProtectionAction,
    rejection::ProtectionRejection,
    state::{Authors, Clearance, FreezeWindow, Period, Promotion, Protection, Statement},
};
