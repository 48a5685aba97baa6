//! The feature level keeps out of the log what the program of some server could not apply, so that
//! versions can be mixed.

use super::{
    rejection::ServerRejection,
    state::{FeatureLevels, ServerInfo},
};
use crate::command::Action;

/// The level that brought `action`. A new kind of action gets an arm here, with a new
/// [`FeatureLevels::max`].
fn level_of(_action: &Action) -> u32 {
    1
}

/// Checks `action` before it is proposed: in the log it would stop every server that cannot decode
/// it. The cluster's `level` is read only for actions that some cluster of this program forbids.
///
/// # Errors
/// When the cluster's level is too low for it.
pub fn check_action(action: &Action, level: impl FnOnce() -> u32) -> Result<(), ServerRejection> {
    check_needed(level_of(action), level)
}

pub(super) fn check_needed(
    needed: u32,
    level: impl FnOnce() -> u32,
) -> Result<(), ServerRejection> {
    match (needed > FeatureLevels::SUPPORTED.min).then(level) {
        Some(level) if level < needed => Err(ServerRejection::LevelTooLow { needed, level }),
        _ => Ok(()),
    }
}

/// Checks that the program of a server can run at `level`.
///
/// # Errors
/// When it is too old or too new for that.
pub fn check_program(info: &ServerInfo, level: u32) -> Result<(), ServerRejection> {
    if info.feature_levels.contains(level) {
        return Ok(());
    }
    let (name, version) = (info.name.clone(), info.version.clone());
    Err(ServerRejection::LevelUnsupported { name, version, supported: info.feature_levels, level })
}
