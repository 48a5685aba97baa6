//! What the dashboard needs to offer a remedy as a button.

use serde::{Deserialize, Serialize};
use swell_records::remedy::Remedy;
use swell_values::ids::DeploymentId;
use utoipa::ToSchema;

/// An action with its arguments. Each action has only the arguments that it needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RemedyButton {
    /// Name of the action, such as `roll-back` or `unfreeze`. Ignore a button whose action you do
    /// not know.
    pub action: String,
    /// Name of the pipeline, or of an accessory, such as `shop+db`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pipeline: Option<String>,
    /// Name of the environment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub environment: Option<String>,
    /// Id of the release, such as `shop@12`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// Id of the rollout or task, or name of the target or service, that the action is about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

impl RemedyButton {
    /// The button for `remedy`. There is none if the dashboard's action would do something else
    /// than the command line, as for a deploy with a consent.
    pub(super) fn of(remedy: &Remedy) -> Option<Self> {
        Some(match remedy {
            Remedy::Deploy { deployment, release, consent } if *consent == Default::default() => {
                Self::on_deployment("deploy", deployment).with_release(release.as_ref())
            }
            Remedy::RollBack { deployment, to } => {
                Self::on_deployment("roll-back", deployment).with_release(to.as_ref())
            }
            Remedy::MoveData { deployment, service, .. } => {
                Self { id: Some(service.to_string()), ..Self::on_deployment("move", deployment) }
            }
            Remedy::LiftHold(deployment) => Self::on_deployment("lift-hold", deployment),
            Remedy::Abort(rollout) => Self::on("abort", rollout),
            Remedy::Resume(rollout) => Self::on("resume", rollout),
            Remedy::Promote { rollout, .. } => Self::on("promote", rollout),
            Remedy::SkipRehearsal(rollout) => Self::on("skip-rehearsal", rollout),
            Remedy::AcceptPlan(rollout) => Self::on("accept-plan", rollout),
            Remedy::Approve(rollout) => Self::on("approve", rollout),
            Remedy::OverrideFreeze(rollout) => Self::on("override-freeze", rollout),
            Remedy::ClearQuarantine { environment, release } => {
                Self::on_environment("clear-quarantine", environment).with_release(Some(release))
            }
            Remedy::Unfreeze(environment) => Self::on_environment("unfreeze", environment),
            Remedy::Cordon(target) => Self::on("cordon", target),
            Remedy::Uncordon(target) => Self::on("uncordon", target),
            Remedy::Drain { target, .. } => Self::on("drain", target),
            Remedy::CancelTask(task) => Self::on("cancel-task", task),
            Remedy::ResolveTask { task, .. } => Self::on("resolve-task", task),
            _ => return None,
        })
    }

    fn on(action: &str, id: &impl ToString) -> Self {
        Self { action: action.into(), id: Some(id.to_string()), ..Self::default() }
    }

    fn on_environment(action: &str, name: &impl ToString) -> Self {
        Self { action: action.into(), environment: Some(name.to_string()), ..Self::default() }
    }

    fn on_deployment(action: &str, deployment: &DeploymentId) -> Self {
        let pipeline = Some(deployment.pipeline.to_string());
        Self { pipeline, ..Self::on_environment(action, &deployment.environment) }
    }

    fn with_release(self, release: Option<&impl ToString>) -> Self {
        Self { release: release.map(ToString::to_string), ..self }
    }
}
