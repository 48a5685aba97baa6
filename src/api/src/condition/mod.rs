//! The API's view of conditions, and the words for them.

mod view;
mod wording;

pub use view::{ConditionView, ConditionsView};
pub use wording::describe;
pub(crate) use wording::{NO_GATEWAY_REMEDY, advice};
