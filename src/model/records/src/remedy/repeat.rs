//! The ways in which a refused command can be sent again.

use serde::{Deserialize, Serialize};
use swell_values::ids::TargetName;

use crate::restore::MigrationChoice;

/// What to change in a refused command. It names no command, so it is right for whichever command
/// was refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Repeat {
    /// Nothing, once the person has checked that the command still applies.
    IfStillWanted,
    /// Lets a deploy wait for the end of a freeze.
    Queue,
    AllowOutage,
    AllowEmptyData,
    /// Accepts the loss of a database file that an instance on this target has written.
    AllowDataLoss(TargetName),
    AllowOlder,
    Migration(MigrationChoice),
    /// Deploys a release that is quarantined in another environment.
    ForceDeploy,
    /// Applies an accessory whose definition is unchanged.
    ForceApply,
    /// Removes a server although no majority is left.
    ForceServerRemoval,
    /// Removes a secret that a release uses.
    ForceSecretRemoval,
    /// Gives the reason that the command needs.
    WithReason,
    /// Rolls back to the release that the rules choose.
    WithoutRelease,
    ReplaceDomain,
    ShareDomain,
    /// The person corrects the value that the refusal names.
    WithValidValue,
    WithAnotherName,
    WithAnotherHost,
    /// The person chooses among these names.
    WithOneOf(Vec<String>),
    /// The person names the release to roll back to.
    WithRollbackRelease,
    /// The person names the release that defines an accessory.
    WithDefiningRelease,
    /// The person names the target that data moves from.
    WithSource,
    /// The person names another target that data moves to.
    WithDestination,
    WithInstanceCount,
    /// The person approves the plan as it is now.
    WithNewPlan,
    WithNewIdempotencyKey,
    /// The person uploads the image that a Dockerfile describes.
    WithImage,
    WithTeam,
    WithOwnTeam,
    WithOwnPipeline,
    WithOwnRepository,
}
