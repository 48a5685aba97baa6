//! What a restored cluster knows about the deployments that it leaves alone.

mod action;
pub mod inventory;
mod rejection;
pub mod state;

pub use self::{
    action::{Consent, MigrationChoice, RestoreAction},
    inventory::{HeldRelease, HeldService, Inventory, Sighting, flags_digest},
    rejection::{MissingTarget, RestoreRejection},
    state::{Detachment, Restore},
};
