//! Feature flags.

mod state;
pub mod watch;

pub use self::state::{
    Evaluation, FLAGS_WITHHELD, Flag, FlagAction, FlagEdit, FlagSet, FlagValues, OFF, ON,
};
