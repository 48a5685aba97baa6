//! The commands that protect an environment, and those that admit a rollout to it.

use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, PipelineName, RolloutId};

use super::{FreezeWindow, Period, Protection};

/// Actions on the protection of environments. One that weakens a protection needs its `why`, and
/// also emits `environment.protection-weakened`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ProtectionAction {
    /// Replaces the requirements of an environment. Emits `environment.edited` for each changed
    /// requirement. Proposed by administrators. Rollouts that have not started must meet the new
    /// requirements.
    Protect {
        environment: EnvironmentName,
        protection: Protection,
        #[serde(default)]
        why: Option<String>,
    },
    /// Adds a freeze window, or replaces the one with its name: `environment.window-added`.
    /// Proposed by administrators.
    AddWindow {
        environment: EnvironmentName,
        window: FreezeWindow,
        #[serde(default)]
        why: Option<String>,
    },
    /// Removes a freeze window: `environment.window-removed`. Proposed by administrators.
    RemoveWindow {
        environment: EnvironmentName,
        name: String,
        #[serde(default)]
        why: Option<String>,
    },
    /// Opens a freeze window when its `period` begins: `environment.window-opened`. When the period
    /// ends, moves the window to `next`, or removes it if there is no next period:
    /// `environment.window-closed`. Proposed by the leader. Does nothing if neither is due.
    AdvanceWindow {
        environment: EnvironmentName,
        name: String,
        period: Period,
        next: Option<Period>,
    },
    /// Stops automatic deploys of a pipeline in an environment: `environment.deploys-suspended`.
    /// Proposed by people.
    Hold { environment: EnvironmentName, pipeline: PipelineName, why: Option<String> },
    /// Allows automatic deploys again: `environment.deploys-resumed`. Proposed by people.
    LiftHold { environment: EnvironmentName, pipeline: PipelineName },
    /// Adds an approval to a rollout that waits for one: `rollout.approved`. Proposed by people.
    Approve { rollout: RolloutId, why: Option<String> },
    /// Lets a rollout begin during a freeze: `rollout.freeze-overridden`. Proposed by
    /// administrators.
    OverrideFreeze { rollout: RolloutId, why: String },
    /// Records that the release has been healthy elsewhere for long enough:
    /// `rollout.promotion-met`. Proposed by the rollout's actor.
    RecordPromotion { rollout: RolloutId },
}
