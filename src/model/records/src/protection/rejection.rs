//! The reasons for which a protected environment rejects a release or a person.

use serde::{Deserialize, Serialize};
use swell_values::ids::{EnvironmentName, PipelineName, ReleaseId, RolloutId, TaskId};

use super::Loss;

/// Why a release or a person is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProtectionRejection {
    #[error("{release} was uploaded by {uploader}, who is not an uploader of {environment}")]
    Upload { environment: EnvironmentName, release: ReleaseId, uploader: String },
    #[error("{release} uses the host's network, and {environment} requires private networks")]
    HostNetwork { environment: EnvironmentName, release: ReleaseId, service: Option<String> },
    #[error("{release} was built with caches that {environment} had not admitted")]
    UntrustedCache { environment: EnvironmentName, release: ReleaseId, git_ref: String },
    #[error("{release} has the same content as {original}, which is quarantined in {environment}")]
    QuarantinedCopy { environment: EnvironmentName, release: ReleaseId, original: ReleaseId },
    #[error("{release} has the same content as {stable}, so this rollback would change nothing")]
    RollbackToCopy { release: ReleaseId, stable: ReleaseId },
    #[error("the protected environment {protected} would share targets with {other}")]
    SharedTargets { protected: EnvironmentName, other: EnvironmentName },
    #[error("task {task} of {other} has not ended on a target that would belong to {protected}")]
    SharedWithTask { protected: EnvironmentName, other: EnvironmentName, task: TaskId },
    #[error("this weakens the protection of {environment} ({})", listed(losses))]
    Weakened { environment: EnvironmentName, losses: Vec<Loss> },
    #[error("{environment} takes only releases that were built here from {}, and {release} is not one", branches.join(" or "))]
    Branch { environment: EnvironmentName, release: ReleaseId, branches: Vec<String> },
    #[error(
        "{environment} takes only releases that are healthy in {from}, and {release} is not the stable release there"
    )]
    NotPromoted { environment: EnvironmentName, release: ReleaseId, from: EnvironmentName },
    #[error("{release} was rolled back in {other}, and is quarantined there")]
    QuarantinedElsewhere { release: ReleaseId, other: EnvironmentName },
    #[error("{name} is not an approver of {environment}")]
    NotApprover { name: String, environment: EnvironmentName, approvers: Vec<String> },
    #[error("{0} cannot approve, because no account at the identity provider has that name")]
    NoAccount(String),
    #[error("{name} cannot approve {rollout}, because {name} pushed its release or asked for it")]
    OwnRelease { name: String, rollout: RolloutId },
    #[error("{name} has approved {rollout} already")]
    ApprovedAlready { name: String, rollout: RolloutId },
    #[error("{0} does not wait for {1}")]
    NotAwaited(RolloutId, String),
    #[error("{0} has not been approved, and promoting cannot skip an approval")]
    NotApproved(RolloutId),
    #[error("automatic deploys of {pipeline} to {environment} are on hold, by {by}")]
    OnHold { environment: EnvironmentName, pipeline: PipelineName, by: String },
}

fn listed(losses: &[Loss]) -> String {
    losses.iter().map(Loss::to_string).collect::<Vec<_>>().join("; ")
}

impl ProtectionRejection {
    /// The stable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Upload { .. } => "upload_not_allowed",
            Self::HostNetwork { .. } => "host_network",
            Self::UntrustedCache { .. } => "untrusted_cache",
            Self::QuarantinedCopy { .. } => "quarantined",
            Self::RollbackToCopy { .. } => "same_content",
            Self::SharedTargets { .. } | Self::SharedWithTask { .. } => "shared_targets",
            Self::Weakened { .. } => "weakens_protection",
            Self::Branch { .. } => "branch_not_allowed",
            Self::NotPromoted { .. } => "not_promoted",
            Self::QuarantinedElsewhere { .. } => "quarantined_elsewhere",
            Self::NotApprover { .. } | Self::NoAccount(_) => "not_approver",
            Self::OwnRelease { .. } => "own_release",
            Self::ApprovedAlready { .. } | Self::NotAwaited(..) => "illegal_transition",
            Self::NotApproved(_) => "not_approved",
            Self::OnHold { .. } => "on_hold",
        }
    }

    /// Whether the rejection depends on who asked, so that another person could succeed.
    pub fn is_about_person(&self) -> bool {
        matches!(self, Self::NotApprover { .. } | Self::NoAccount(_) | Self::OwnRelease { .. })
    }
}
