//! Fetches and formats the errors that only the new release of a rollout printed.

use serde_json::Value;

use crate::human;
use swell_api::{processes::NewErrorView, rollout::RolloutView};
use swell_client::{Client, api};

/// The new errors of a rollout, for people and for programs.
#[derive(Debug, Default)]
pub struct NewErrors {
    pub text: String,
    /// Null if there are none, or if the caller may not read them.
    pub value: Value,
}

impl NewErrors {
    /// Asks for the errors, if there are any. A refusal becomes a line of the text, because the
    /// rest of a report is still useful.
    pub async fn of(client: &Client, rollout: &RolloutView) -> Self {
        if !rollout.has_new_errors {
            return Self::default();
        }

        let release = &rollout.release;
        match client.send(api::get_rollout_errors(&rollout.id)).await {
            Ok(answer) => Self {
                text: answer.view.errors.iter().map(|error| lines(release, error)).collect(),
                value: answer.value["errors"].clone(),
            },
            Err(error) => {
                let why = human::one_line(&error.to_string(), 200);
                let text = format!("{release} printed new errors, which cannot be shown: {why}\n");
                Self { text, value: Value::Null }
            }
        }
    }
}

fn lines(release: &str, error: &NewErrorView) -> String {
    let location = error.location.as_ref().map(|place| format!("   ({place})")).unwrap_or_default();
    format!(
        "Only {release} printed this, {} in service {}:\n  {}\n",
        human::count(error.count, "time"),
        error.service,
        human::printable(&format!("{}{location}", error.message)).replace('\n', " ")
    )
}
