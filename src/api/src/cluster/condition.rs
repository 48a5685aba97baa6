//! The API's views of conditions.

use serde::{Deserialize, Serialize};
use swell_records::{
    condition::{Condition, ConditionKind},
    remedy::{Look, Remedy},
    rollout::RolloutHead,
};
use swell_values::{subject::Subject, units::Timestamp};
use utoipa::ToSchema;

use crate::{
    open::Open,
    reason,
    remedy::{self, RemedyView},
};

/// The conditions that hold now.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ConditionsView {
    /// The first 500 conditions, most severe first.
    pub items: Vec<ConditionView>,
    /// Number of all conditions.
    pub count: usize,
}

/// Something that is wrong, or that needs a person. It leaves the list when it is over.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ConditionView {
    /// Stays the same while the condition lasts, even if its kind changes.
    pub id: String,
    /// Kind of the condition.
    #[schema(value_type = ConditionKind)]
    pub kind: Open<ConditionKind>,
    /// Whether something is broken. False for a notice about a build or a rollout.
    pub failure: bool,
    /// Resource that the condition is about, such as `gateway/edge-1` or `rollout/r7`. For a
    /// deployment, this is its environment.
    pub subject: String,
    /// Name of the pipeline. Null if the condition is not about one pipeline.
    pub pipeline: Option<String>,
    /// Name of the environment, if the condition is about a deployment or a rollout.
    pub environment: Option<String>,
    /// The problem, in a sentence.
    pub summary: String,
    /// The cause of the problem, or the relevant numbers.
    pub detail: Option<String>,
    /// What to do about it.
    pub remedy: String,
    /// The remedies that `remedy` names, best first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<RemedyView>,
    /// Time at which the condition began. Null for a failure that is too new to notify anybody.
    pub since: Option<u64>,
}

impl ConditionView {
    pub fn new(condition: Condition, remedies: &[Remedy], since: Option<Timestamp>) -> Self {
        let environment = match &condition.subject {
            Subject::Environment(name) => Some(name.to_string()),
            _ => None,
        };
        Self {
            id: condition.id,
            kind: Open::Known(condition.kind),
            failure: condition.kind.is_failure(),
            subject: condition.subject.to_string(),
            pipeline: condition.pipeline.map(|name| name.to_string()),
            environment,
            summary: condition.summary,
            detail: condition.detail,
            remedy: condition.remedy,
            remedies: remedy::views(remedies),
            since: since.map(|since| since.0),
        }
    }

    /// The notice for a rollout that needs a decision or was rolled back. `waits_for` comes from
    /// the rollout's view, and `remedies` are those of its deployment.
    pub fn rollout(
        kind: ConditionKind,
        rollout: &RolloutHead,
        waits_for: Option<String>,
        mut remedies: Vec<Remedy>,
    ) -> Self {
        let RolloutHead { id, release, environment, .. } = rollout;
        let is_blocked = rollout.started_at.is_none();
        let summary = match kind {
            ConditionKind::RolledBack => format!("{release} was rolled back in {environment}"),
            _ if is_blocked => {
                format!("The rollout of {release} to {environment} waits for approval")
            }
            _ => format!("The rollout of {release} to {environment} needs a decision"),
        };
        let detail = match waits_for {
            Some(wait) if is_blocked => Some(format!("Before it begins, {wait}")),
            Some(wait) => Some(format!("It waits for {wait}")),
            None => reason::why(rollout),
        };
        let since = rollout.ended_at.or(rollout.paused.as_ref().map(|pause| pause.at));

        remedies.push(Look::Why(Subject::Rollout(*id)).into());
        let subject = Subject::Rollout(*id).to_string();
        Self {
            id: format!("{subject}/notice"),
            kind: Open::Known(kind),
            failure: false,
            subject,
            pipeline: Some(rollout.pipeline.to_string()),
            environment: Some(environment.to_string()),
            summary,
            detail,
            remedy: remedy::hint(&remedies),
            remedies: remedy::views(&remedies),
            since: since.map(|since| since.0),
        }
    }
}
