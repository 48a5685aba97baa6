//! Fetches and formats the errors that began with a rollout.

use serde_json::Value;

use crate::human;
use swell_api::{
    fleet::DeploymentView, progress::failure_details::new_error, rollout::RolloutView,
};
use swell_client::{Client, api};
use swell_records::health::HealthState;

/// The new errors of a rollout, for people and for programs.
#[derive(Debug, Default)]
pub struct NewErrors {
    pub text: String,
    /// Null if there are none, or if the caller may not read them.
    pub value: Value,
}

impl NewErrors {
    /// The errors of the open or the last rollout, if `deployment` is degraded or down.
    pub async fn behind_trouble(client: &Client, deployment: &DeploymentView) -> Self {
        let state = deployment.health.state.known();
        let is_in_trouble = matches!(state, Some(HealthState::Degraded | HealthState::Down));
        let last = deployment.history.first().map(|past| &past.rollout);
        if is_in_trouble
            && let Some(id) = deployment.rollout.as_ref().or(last)
            && let Ok(rollout) = client.send(api::get_rollout(id)).await
        {
            return Self::of(client, &rollout.view).await;
        }
        Self::default()
    }

    /// Asks for the errors, if there are any. A refusal becomes a line of the text, because the
    /// rest of a report is still useful.
    pub async fn of(client: &Client, rollout: &RolloutView) -> Self {
        if !rollout.has_new_errors {
            return Self::default();
        }

        match client.send(api::get_rollout_errors(&rollout.id)).await {
            Ok(answer) => Self {
                text: answer.view.errors.iter().map(|error| new_error(rollout, error)).collect(),
                value: answer.value["errors"].clone(),
            },
            Err(error) => {
                let why = human::one_line(&error.to_string(), 200);
                let text = format!("services printed new errors, which cannot be shown: {why}\n");
                Self { text, value: Value::Null }
            }
        }
    }
}
