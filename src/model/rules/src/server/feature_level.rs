//! The cluster's feature level keeps actions out of the Raft log that some server's version could
//! not apply. This allows servers of different versions in one cluster.

use swell_records::{
    command::Action,
    server::{FeatureLevels, ServerInfo, ServerRejection},
};

/// The feature level that introduced `action`. Add a match arm here for each new kind of action,
/// and raise [`FeatureLevels::max`].
fn level_of(_action: &Action) -> u32 {
    1
}

/// Checks `action` against the feature level before it is proposed. Once in the Raft log, the
/// action would stop every server that cannot decode it. `level` is called only if the action needs
/// more than the lowest level that this program supports.
///
/// # Errors
/// When the cluster's level is too low for the action.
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

/// Checks that a server's version can run at `level`.
///
/// # Errors
/// When the version is too old or too new for that level.
pub fn check_program(info: &ServerInfo, level: u32) -> Result<(), ServerRejection> {
    if info.feature_levels.contains(level) {
        return Ok(());
    }
    let name = info.name.clone();
    let version = info.version.clone();
    Err(ServerRejection::LevelUnsupported { name, version, supported: info.feature_levels, level })
}
