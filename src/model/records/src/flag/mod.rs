//! Feature flags.

mod state;

pub use self::state::{
    Evaluation, FLAGS_WITHHELD, Flag, FlagAction, FlagEdit, FlagSet, FlagValues, OFF, ON,
};
