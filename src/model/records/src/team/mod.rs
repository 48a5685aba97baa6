//! Teams, what they own, and the grants that give people roles in them.

mod action;
mod grant;
mod rejection;
mod state;

pub use self::{
    action::{Allowance, TeamAction},
    grant::{Grant, GrantByScope, Grantee, Scope, TeamRole},
    rejection::TeamRejection,
    state::{Owned, Ownership, ServiceAccount, ServiceAccountId, Team},
};
