//! The recorded list of what is wrong now.

pub mod kind;
mod state;

pub use self::{
    kind::ConditionKind,
    state::{Condition, RecordedCondition},
};
