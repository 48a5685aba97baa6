//! The API's views of a change's effects on dependent resources, and of the cleanup that remains
//! afterward.

use crate::data::{DataTransferView, RestorePlanView};
use serde::{Deserialize, Serialize};
use swell_records::lifecycle::Consequence;
use utoipa::{IntoParams, ToSchema};

use super::{services::change_sentence, targets::TargetSet};

/// Maximum number of consequences that are listed.
const LISTED_MAX: usize = 200;

/// Effect of a change on the dependents of a resource.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ImpactView {
    /// Whether this was a dry run, which changed nothing.
    pub dry_run: bool,
    /// The first 200 consequences, destructive ones first.
    pub consequences: Vec<ConsequenceView>,
    /// Number of further consequences.
    pub more: usize,
}

impl ImpactView {
    /// Creates the view, listing only the first consequences in `all`.
    pub fn new(dry_run: bool, all: &[Consequence]) -> Self {
        let consequences = all.iter().take(LISTED_MAX).map(ConsequenceView::from).collect();
        Self { dry_run, consequences, more: all.len().saturating_sub(LISTED_MAX) }
    }
}

/// What a restore or a move would do, or the transfer that has begun.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TransferStartView {
    /// What would happen, in sentences. Empty unless this was a dry run.
    pub consequences: Vec<ConsequenceView>,
    /// What a restore would bring back. Null unless this was the dry run of a restore.
    pub plan: Option<RestorePlanView>,
    /// The transfer. Null in a dry run.
    pub transfer: Option<DataTransferView>,
}

/// Effect of a change on one dependent.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct ConsequenceView {
    /// Stable code, such as `stops`.
    pub code: String,
    /// Name of the pipeline that is affected.
    pub pipeline: Option<String>,
    /// Whether something stops or is lost.
    pub destructive: bool,
    /// The effect in a sentence.
    pub detail: String,
}

impl From<&Consequence> for ConsequenceView {
    fn from(consequence: &Consequence) -> Self {
        let count = |number: u64, one: &str| {
            format!("{number} {one}{}", if number == 1 { "" } else { "s" })
        };
        let (code, pipeline, detail) = match consequence {
            Consequence::Stops { environment, pipeline, targets } => {
                let targets = count(*targets, "target");
                let detail = format!(
                    "{pipeline} stops on {targets} of {environment}; no other target serves it there"
                );
                ("stops", Some(pipeline), detail)
            }
            Consequence::Instances(change) => {
                let code = if change.stops > 0 { "stops" } else { "starts" };
                (code, Some(&change.deployment.pipeline), change_sentence(change))
            }
            Consequence::DataForgotten { deployment, service, target, more } => {
                let more = if *more == 0 { String::new() } else { format!(" and {more} more") };
                let detail = format!(
                    "the cluster forgets that {service} of {deployment} has data on {target}{more}, \
                     so a later deploy under that name may start empty, or may find the old files; \
                     a database in them still expects its old password"
                );
                ("data_forgotten", Some(&deployment.pipeline), detail)
            }
            Consequence::RolloutStranded { pipeline, rollout } => {
                let detail = format!(
                    "rollout {rollout} loses its canary, and then waits until you promote or abort \
                     it; better let it finish first"
                );
                ("rollout_stranded", Some(pipeline), detail)
            }
            Consequence::Abandoned(deployment) => {
                let detail = format!(
                    "{deployment} leaves the routes but keeps running there until the agent reaches a server"
                );
                ("abandoned", Some(&deployment.pipeline), detail)
            }
            Consequence::OnlyCopy { deployment, service, target } => {
                let detail = format!(
                    "{target} has the only copy of the current data of {service} of {deployment}; \
                     the files stay on its disk, and no other target gets them"
                );
                ("only_copy", Some(&deployment.pipeline), detail)
            }
            Consequence::Fenced(deployment) => {
                let detail = format!(
                    "all instances of {deployment} stop and start again, because they may be \
                     connected to the old copy"
                );
                ("restarts", Some(&deployment.pipeline), detail)
            }
            Consequence::HistoryDeleted(pipeline) => {
                let detail = format!(
                    "the builds, rollouts, releases and artifacts of {pipeline} are deleted"
                );
                ("history_deleted", Some(pipeline), detail)
            }
            Consequence::Weakens(loss) => ("weakens", None, format!("weaker protection, {loss}")),
            Consequence::SecretDeleted(name) => {
                ("secret_deleted", None, format!("its value of the secret {name} is deleted"))
            }
            Consequence::RefsDeleted(refs) => (
                "refs_deleted",
                None,
                format!("{} and all commits are deleted", count((*refs).into(), "ref")),
            ),
            Consequence::AccessoryStays(id) => {
                let detail = format!(
                    "{0} keeps running; stop it with `swell undeploy {0} --env {1}`",
                    id.pipeline, id.environment
                );
                ("accessory_stays", Some(&id.pipeline), detail)
            }
            Consequence::DeploysAgain { environment, pipeline } => {
                let detail = format!(
                    "a push deploys {pipeline} again, unless it removes `auto` from [deploy.{environment}]"
                );
                ("deploys_again", Some(pipeline), detail)
            }
            Consequence::NamedInFile { environment, pipeline } => {
                let detail = format!(
                    "the sections for {environment} in the pipeline file of {pipeline} no longer apply"
                );
                ("named_in_file", Some(pipeline), detail)
            }
            Consequence::DataStays(pipeline) => {
                let detail = format!(
                    "data and grants on targets stay under the name {pipeline}, for any pipeline that \
                     takes it; to use the data under another name, replace {pipeline} with that name \
                     in the directories /var/lib/swell/data/{pipeline}~* and {pipeline}+* on each \
                     target before you deploy"
                );
                ("data_stays", Some(pipeline), detail)
            }
            Consequence::BranchesBuilt(pipeline) => {
                let detail = format!(
                    "{pipeline} builds the branches of the new repository, and deploys those \
                     that `auto` names, even if their commits are older than what runs; to prevent \
                     that, first run `swell hold set {pipeline}`"
                );
                ("branches_built", Some(pipeline), detail)
            }
            Consequence::SourceFollows(pipeline) => (
                "source_follows",
                Some(pipeline),
                format!("pipeline {pipeline} follows the repository to its new name"),
            ),
        };

        Self {
            code: code.to_owned(),
            pipeline: pipeline.map(ToString::to_string),
            destructive: consequence.is_destructive(),
            detail,
        }
    }
}

/// Instances and records that a change has not finished removing.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct LeftoversView {
    /// Connected targets whose instances are draining or stopping.
    pub stopping: TargetSet,
    /// Disconnected targets, which stop their instances when their agents return.
    pub unreachable: TargetSet,
    /// Whether records are still being deleted or moved. Until then, the name cannot be reused.
    pub cleaning_up: bool,
    /// A gateway that has disconnected. Instances that it may route to keep running until it
    /// returns or is lost.
    pub awaited_gateway: Option<String>,
}

/// Query of a change that supports a dry run.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct DryRun {
    /// Returns the response or error that the change would produce, without changing anything.
    pub dry_run: Option<bool>,
}

/// Query of the removal of an environment.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct RemovalQuery {
    /// Returns the response or error that the change would produce, without changing anything.
    pub dry_run: Option<bool>,
    /// Reason, recorded in the event log. Required if the environment is protected.
    pub why: Option<String>,
}

/// The new name of a resource.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Rename {
    /// New name of the resource.
    pub to: String,
}

/// Kind of resource that may have unfinished cleanup.
#[derive(Debug, Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum LeftoverKind {
    Pipeline,
    Repository,
    Target,
}

#[cfg(test)]
mod tests {
    use swell_values::testing::name;

    use super::*;

    #[test]
    fn data_that_stays_is_named_with_that_of_the_accessories() {
        let detail = ConsequenceView::from(&Consequence::DataStays(name("shop"))).detail;
        assert!(detail.contains("/var/lib/swell/data/shop~* and shop+* on each"), "{detail}");
    }

    #[test]
    fn new_repository_warns_of_an_older_commit_and_names_the_hold() {
        let detail = ConsequenceView::from(&Consequence::BranchesBuilt(name("shop"))).detail;
        assert!(detail.contains("older") && detail.contains("`swell hold set shop`"), "{detail}");
    }
}
