//! What following a remedy does.

mod action;

pub use self::action::action;
