//! The remedies of every refusal, the best one first.
//!
//! A refusal does not know which command it answers. Its remedies must therefore suit every command
//! that can meet it: they either name a whole command of their own, or are a [`Repeat`].

mod access;
mod deployments;

use swell_values::{
    ids::{DeploymentId, EnvironmentName, ReleaseId},
    subject::Subject,
};

use super::{InvalidValue, Rejection};
use crate::{
    build::UnusableImage,
    lifecycle::Blocker,
    remedy::{Listing, Look, Manage, Remedy, Repeat, Step, Wait},
    restore::Consent,
    task::Decision,
};

/// A list of remedies of any kinds.
macro_rules! remedies {
    ($($remedy:expr),+ $(,)?) => { vec![$(Remedy::from($remedy)),+] };
}
use remedies;

impl Rejection {
    /// What a person can do about the refusal, the best remedy first. There is at least one.
    pub fn remedies(&self) -> Vec<Remedy> {
        match self {
            Self::NotFound(subject) => not_found(subject),
            Self::InvalidValue(value) => invalid_value(value),
            Self::InUse { blockers, .. } => blockers.iter().flat_map(Blocker::remedies).collect(),
            Self::Restore(rejection) => deployments::restore(rejection),
            Self::Task(rejection) => deployments::task(rejection),
            Self::Placement(rejection) => deployments::placement(rejection),
            Self::Data(rejection) => deployments::data(rejection),
            Self::Clone(rejection) => deployments::clone(rejection),
            Self::Accessory(rejection) => deployments::accessory(rejection),
            Self::Protection(rejection) => deployments::protection(rejection),
            Self::Identity(rejection) => access::identity(rejection),
            Self::Secret(rejection) => access::secret(rejection),
            Self::SignIn(rejection) => access::sign_in(rejection),
            Self::Domain(rejection) => access::domain(rejection),
            Self::Team(rejection) => access::team(rejection),
            Self::Forbidden(forbidden) => access::forbidden(forbidden),
            Self::Server(rejection) => access::server(rejection),

            // Only the cluster's own commands meet these.
            Self::Archive(_)
            | Self::StaleEpoch { .. }
            | Self::StaleAttempt(..)
            | Self::PlanOutdated(_)
            | Self::ConcurrencyReached { .. }
            | Self::TooManyUnavailable { .. } => remedies![Wait::Nothing],
            Self::ClockUnsteady => remedies![Step::CorrectClock, Wait::Nothing],
            Self::NewerRelease { release, .. } => {
                remedies![Wait::Nothing, Manage::DeploySomeRelease(release.pipeline.clone())]
            }

            // Requests
            Self::Exists(_) => remedies![Repeat::WithAnotherName],
            Self::Invalid { .. } => remedies![Repeat::WithValidValue],
            Self::Illegal { subject, .. } => remedies![Look::Status(subject.clone())],
            Self::RevisionChanged { .. } => remedies![Repeat::IfStillWanted],
            Self::IdempotencyKeyReused => remedies![Repeat::WithNewIdempotencyKey],
            Self::TokenRevoked(_) => remedies![Manage::CreateToken],
            Self::TooManyRecords { .. } => remedies![Step::RemoveSome, Step::ReportDefect],
            Self::Needed { .. } => remedies![Step::RemoveDependents],
            Self::CleaningUp(_) => remedies![Wait::Moment],

            // Pushes and builds
            Self::RefMoved { .. } => remedies![Step::MergeAndPush],
            Self::ProtectedBranch { repository, pattern, .. } => remedies![
                if pattern.starts_with("refs/tags/") {
                    Step::PushNewTag
                } else {
                    Step::RevertCommits
                },
                Manage::Unprotect { repository: repository.clone(), pattern: pattern.clone() },
            ],
            Self::TooManyOpenBuilds { .. } => remedies![Wait::Builds, Manage::CancelSomeBuild],
            Self::NeedsBuild(_) => remedies![Step::PushChange],
            Self::ArtifactDeleted(release) => remedies![
                Manage::RebuildCommit(release.clone()),
                Look::Status(Subject::Release(release.clone())),
            ],

            // Rollouts
            Self::Held { holder: Subject::Task(task), .. } => {
                remedies![Wait::Task(*task), Remedy::CancelTask(*task), Look::Task(*task)]
            }
            Self::Held { holder: Subject::Rollout(rollout), .. } => {
                remedies![Wait::Rollout(*rollout), Remedy::Abort(*rollout)]
            }
            Self::Restarting { .. } => remedies![Wait::Restart],
            Self::AwaitsUpgrade { .. } => remedies![Step::UpgradeMachines],
            Self::Quarantined {
                release, environment: Subject::Environment(environment), ..
            } => past_quarantine(environment, release),
            Self::Frozen(Subject::Environment(environment)) => {
                remedies![Remedy::Unfreeze(environment.clone()), Wait::Freeze]
            }
            Self::FrozenByWindow { environment, window } => remedies![
                Wait::Freeze,
                Manage::RemoveWindow { environment: environment.clone(), window: window.clone() },
            ],
            Self::NeedsForce { rollout, .. } => remedies![
                Look::Why(Subject::Rollout(*rollout)),
                Remedy::Promote { rollout: *rollout, force: true },
            ],
            Self::NotStable { .. } => remedies![Repeat::IfStillWanted, Look::Overview],
            Self::NotDeployed { .. } => remedies![Look::Overview],
            Self::PlanChanged { .. } => remedies![Repeat::WithNewPlan],
            // A rollback to a named release meets this again if nothing is stable yet.
            Self::NoFormerRelease(_) => remedies![
                Step::PushFix,
                Repeat::WithRollbackRelease,
                Manage::AbortFirstDeploy,
                Listing::Releases,
            ],
            Self::AlreadyDeployed { .. } => {
                remedies![Repeat::WithRollbackRelease, Listing::Releases]
            }
            Self::NeverRan { environment: Subject::Environment(environment), release } => {
                remedies![deploy(environment, release)]
            }

            // Machines
            Self::NoTargets(Subject::Environment(environment)) => remedies![
                Step::AddTarget(environment.clone()),
                Look::Environment(environment.clone()),
                Listing::Targets,
            ],
            Self::AgentConnected(Subject::Target(target)) => {
                remedies![Step::StopAgent(target.clone())]
            }
            Self::TargetRemoved(target) | Self::RemovedBeforeRestore(target) => {
                remedies![Remedy::Admit(target.clone())]
            }
            Self::NotRemoved(_) => remedies![Look::List(Listing::Targets)],
            Self::NotCordoned(Subject::Target(target)) => {
                remedies![Remedy::Cordon(target.clone()), Wait::Lost(target.clone())]
            }
            Self::AddressInUse { holder: Subject::Target(holder), .. } => {
                remedies![Step::ChangeAddress, Remedy::RemoveTarget(holder.clone())]
            }
            Self::NoFreePorts { target, .. } => {
                remedies![Step::WidenPorts(target.clone()), Remedy::Cordon(target.clone())]
            }
            Self::FixedPortInRange { .. } => remedies![Step::ChooseFreePort],
            Self::RunnerInUse(Subject::Runner(runner)) => {
                remedies![Manage::DrainRunner(runner.clone())]
            }
            Self::GatewayConnected(_) => remedies![Step::StopGateway],

            // These variants are stored, so they keep a `Subject` where one kind would do. No rule
            // gives them another kind than the one above.
            Self::Held { .. }
            | Self::Quarantined { .. }
            | Self::Frozen(_)
            | Self::NeverRan { .. }
            | Self::NoTargets(_)
            | Self::AgentConnected(_)
            | Self::NotCordoned(_)
            | Self::AddressInUse { .. }
            | Self::RunnerInUse(_) => remedies![Look::Overview],
        }
    }
}

impl Blocker {
    /// The ways to remove the blocker, the best one first.
    pub fn remedies(&self) -> Vec<Remedy> {
        match self {
            Self::Rollout(rollout) => remedies![Wait::Rollout(*rollout), Remedy::Abort(*rollout)],
            Self::Deployment { environment, pipeline } => {
                remedies![Remedy::Undeploy(DeploymentId::new(pipeline, environment))]
            }
            Self::Domain(name) => remedies![Manage::RemoveDomain(name.to_string())],
            Self::Builds(_) => remedies![Wait::Builds, Manage::CancelSomeBuild],
            Self::Pipeline(name) => {
                remedies![Manage::RemovePipeline(name.clone()), Manage::ChangeSource(name.clone())]
            }
        }
    }
}

impl UnusableImage {
    /// The ways to a release that can be made, the best one first.
    pub fn remedies(&self) -> Vec<Remedy> {
        match self {
            Self::Missing(_) => remedies![Listing::Images, Manage::AddImage],
            Self::EntryPointUnknown(name) => {
                remedies![Manage::ImportImageAgain(name.clone()), Step::WriteCommand]
            }
            Self::AmbiguousPorts { .. } => remedies![Step::WriteHttpPort],
        }
    }
}

fn not_found(subject: &Subject) -> Vec<Remedy> {
    match subject {
        Subject::Pipeline(_) => remedies![Listing::Pipelines, Manage::CreatePipeline],
        Subject::Environment(_) => remedies![Listing::Environments, Manage::CreateEnvironment],
        Subject::Repository(_) => remedies![Listing::Repositories, Manage::CreateRepository],
        Subject::Certificate(_) => remedies![Listing::Certificates],
        Subject::Domain(_) => remedies![Listing::Domains],
        Subject::Forge(_) => remedies![Listing::Forges],
        Subject::Gateway(_) => remedies![Listing::Gateways],
        Subject::Image(_) => remedies![Listing::Images],
        Subject::Person(_) => remedies![Listing::People],
        Subject::Runner(_) => remedies![Listing::Runners],
        Subject::Secret(_) => remedies![Listing::Secrets],
        Subject::Target(_) => remedies![Listing::Targets],
        Subject::Task(_) => remedies![Listing::Tasks],
        Subject::Team(_) => remedies![Listing::Teams],
        Subject::Token(_) => remedies![Listing::Tokens],
        _ => remedies![Look::Overview, Listing::Releases],
    }
}

fn invalid_value(value: &InvalidValue) -> Vec<Remedy> {
    use InvalidValue::*;
    match value {
        CacheLabel => remedies![Step::EditAgentSettings],
        ReusableJoinToken => remedies![Manage::CreateJoinTokenFor("uses 1".into())],
        Relabeled(_) => remedies![Step::JoinWithCurrentLabels],
        InstanceCount => remedies![Repeat::WithInstanceCount],
        SourceWithoutData { .. } | SourceAmbiguous(_) => {
            remedies![Repeat::WithSource, Look::Overview]
        }
        DestinationTaken { .. } | DestinationOutside { .. } => remedies![Repeat::WithDestination],
        DestinationNotSelected { select, target, .. } => remedies![
            Remedy::Label { target: target.clone(), labels: select.clone() },
            Repeat::WithDestination,
        ],
        NoSelectedTarget { environment, select, .. } if select.is_empty() => {
            remedies![Step::AddTarget(environment.clone())]
        }
        NoSelectedTarget { environment, select, .. } => remedies![Step::AddSelectedTarget {
            environment: environment.clone(),
            select: select.clone(),
        }],
        TargetsWithdrawn(release) => {
            remedies![Look::Data(release.pipeline.clone()), Manage::UncordonSomeTarget]
        }
        RestartInWithdrawal { environment, old, rollout } => remedies![
            Remedy::Promote { rollout: *rollout, force: false },
            Remedy::RollBack {
                deployment: DeploymentId::new(&old.pipeline, environment),
                to: None
            },
        ],
        DefiningReleaseNeeded(_) => remedies![Repeat::WithDefiningRelease, Listing::Releases],
        ForceWithoutReason | SkipWithoutReason => remedies![Repeat::WithReason],
        RetryTooLate(task) => remedies![
            Remedy::ResolveTask { task: *task, decision: Some(Decision::Failed) },
            Remedy::ResolveTask { task: *task, decision: Some(Decision::Succeeded) },
        ],
        RoleDoesNotJoin => remedies![Manage::CreateToken],
        NumericServerName => remedies![Step::RenameMachine],
        NotProtected(repository) => remedies![Look::Repository(repository.clone())],
        RegistryUnlisted => remedies![Listing::Registries],
        PackageHostUnlisted => remedies![Listing::PackageHosts],
        OpenMirror(host) => remedies![Manage::OpenRegistry(host.clone())],
        ImageQuota { .. } => remedies![Manage::RemoveSomeImage],
        TooLarge(_) => remedies![Step::ShrinkRelease],
        ImageNotBuilt => remedies![Repeat::WithImage],
        UploadLacksProducts => remedies![Step::PushChange],
        Image(image) => image.remedies(),
        CredentialsInSource => remedies![Manage::SetLogin],
    }
}

/// Deploys `release`. An accessory's release cannot be deployed, so its definition is applied.
fn deploy(environment: &EnvironmentName, release: &ReleaseId) -> Remedy {
    let deployment = DeploymentId::new(&release.pipeline, environment);
    let consent = Consent::default();
    if release.pipeline.is_accessory() {
        return Remedy::start(&deployment, consent);
    }
    Remedy::Deploy { deployment, release: Some(release.clone()), consent }
}

fn past_quarantine(environment: &EnvironmentName, release: &ReleaseId) -> Vec<Remedy> {
    remedies![
        Step::PushFix,
        Remedy::ClearQuarantine { environment: environment.clone(), release: release.clone() },
    ]
}
