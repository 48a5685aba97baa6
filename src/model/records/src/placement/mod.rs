//! The targets on which each service runs, and where its data is.

mod action;
mod binding;
mod counts;
mod fence;
mod rejection;
pub mod state;

pub use self::{
    action::{DataMove, MovedData, PlacementAction},
    binding::{Binding, BoundData},
    counts::Counts,
    fence::{Fence, OldCopy},
    rejection::{FileAtRisk, PlacementRejection, StillRuns},
    state::{Absence, Demand, INSTANCES_PER_TARGET_MAX, PlacedService, Placement, Shortfall},
};
