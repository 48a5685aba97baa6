//! The remedies of the refusals that concern what runs.

use swell_values::{ids::DeploymentId, subject::Subject};

use super::{deploy, past_quarantine, remedies};
use crate::{
    accessory::AccessoryRejection,
    clone::CloneRejection,
    data::DataRejection,
    placement::{MovedData, PlacementRejection, StillRuns},
    protection::ProtectionRejection,
    remedy::{DataRemedy, Listing, Look, Manage, Remedy, Repeat, Step, Wait},
    restore::{Consent, MigrationChoice, MissingTarget, RestoreRejection},
    task::{TaskRejection, TaskState},
};

impl MissingTarget {
    /// What brings the target back, or tells the cluster that it is gone.
    pub fn remedies(&self) -> Vec<Remedy> {
        match self.clone() {
            Self::Silent(target) => {
                vec![Step::StartAgent(target.clone()).into(), Remedy::RemoveTarget(target)]
            }
            Self::Stranger(target) => {
                vec![Step::JoinAgain(target.clone()).into(), Remedy::RemoveTarget(target)]
            }
            Self::Drained(target) => vec![Remedy::Uncordon(target)],
            Self::Outside { target, labels } => vec![Remedy::Label { target, labels }],
        }
    }
}

pub(super) fn restore(rejection: &RestoreRejection) -> Vec<Remedy> {
    use RestoreRejection::*;
    match rejection {
        Detached(deployment) => remedies![
            Remedy::start(deployment, Consent::default()),
            Remedy::Undeploy(deployment.clone()),
            Look::Overview,
        ],
        Unreported(environment) => {
            remedies![Step::ReconnectTargets(environment.clone()), Step::DeployByHand]
        }
        // No push makes the definition of an accessory count as new.
        MaybeOlder(release) if release.pipeline.is_accessory() => remedies![Repeat::AllowOlder],
        Older { .. } | MaybeOlder(_) => remedies![Step::PushNewest, Repeat::AllowOlder],
        Migration { .. } => remedies![
            Repeat::Migration(MigrationChoice::Skip),
            Repeat::Migration(MigrationChoice::Run),
        ],
        DataUnlocated { suspect: Some(target), .. } => {
            [target.remedies(), remedies![Repeat::AllowEmptyData]].concat()
        }
        DataUnlocated { service, suspect: None, .. } => {
            remedies![Step::ReconnectData(service.clone()), Repeat::AllowEmptyData]
        }
        DataUnconfirmed { deployment, service, target } => {
            let moving = |data| Remedy::MoveData {
                deployment: deployment.clone(),
                service: service.clone(),
                from: None,
                to: target.clone(),
                data,
            };
            remedies![moving(MovedData::Copied), moving(MovedData::Empty)]
        }
        DataConflict { deployment, service } => remedies![Remedy::MoveData {
            deployment: deployment.clone(),
            service: service.clone(),
            from: None,
            to: None,
            data: MovedData::Copied,
        }],
        StaleSecret { name, version } => remedies![
            Manage::SetSecret(name.clone()),
            Manage::RevokeSecret { name: name.clone(), version: *version },
        ],
        EarlierTask => remedies![Wait::Nothing],
    }
}

pub(super) fn task(rejection: &TaskRejection) -> Vec<Remedy> {
    use TaskRejection::*;
    match rejection {
        NotOpen(..) => remedies![Wait::Nothing],
        NotCancelable(task, TaskState::Unknown) => {
            remedies![Remedy::ResolveTask { task: *task, decision: None }, Look::Task(*task)]
        }
        NotCancelable(task, _) | NothingToResolve(task, _) => remedies![Look::Task(*task)],
        Undefined { kind, known, .. } if known.is_empty() => {
            remedies![Step::AddSection(kind.clone())]
        }
        Undefined { known, .. } => remedies![Repeat::WithOneOf(known.clone())],
        TooManyOpen(_) => remedies![Wait::Tasks, Manage::CancelSomeTask],
        MigrationPending(rollout) => remedies![Look::Why(Subject::Rollout(*rollout))],
    }
}

pub(super) fn placement(rejection: &PlacementRejection) -> Vec<Remedy> {
    use PlacementRejection::*;
    match rejection {
        Outage { service, .. } => {
            remedies![Step::AddInstance(service.clone()), Repeat::AllowOutage]
        }
        BoundOutage { volume, .. } => {
            let moving = volume.clone().map(|volume| DataRemedy::Move { volume, to: None }.into());
            moving.into_iter().chain(remedies![Repeat::AllowOutage]).collect()
        }
        DataNotSelected { deployment, service, target, select } => remedies![
            Remedy::Label { target: target.clone(), labels: select.clone() },
            Remedy::MoveData {
                deployment: deployment.clone(),
                service: service.clone(),
                from: Some(target.clone()),
                to: None,
                data: MovedData::Copied,
            },
        ],
        KeepsAbsent(service) => {
            remedies![
                Step::ReconnectData(service.clone()),
                Manage::UncordonSomeTarget,
                Manage::RemoveAbsentTarget
            ]
        }
        NotStopped { target, because: StillRuns::Assigned, .. } => {
            remedies![Remedy::Drain { target: target.clone(), allow_outage: true }]
        }
        NotStopped { target, because: StillRuns::Stopping, .. } => {
            remedies![Wait::Moment, Look::Target(target.clone())]
        }
        NotStopped { target, because: StillRuns::Unreachable, .. } => {
            remedies![Step::StartAgent(target.clone()), Wait::Lost(target.clone())]
        }
        UnknownService { known, .. } => {
            remedies![Repeat::WithOneOf(known.iter().map(ToString::to_string).collect())]
        }
        NotBound { deployment, .. } => {
            remedies![Look::Data(deployment.pipeline.clone()), Manage::DrainSomeTarget]
        }
        DataAtRisk(file) => {
            remedies![Repeat::AllowDataLoss(file.target.clone()), Step::DeclareData]
        }
    }
}

pub(super) fn clone(rejection: &CloneRejection) -> Vec<Remedy> {
    match rejection {
        CloneRejection::NotWorker => remedies![Look::Overview],
        CloneRejection::TooMany(_) => remedies![Listing::Tasks],
        CloneRejection::Failed { rollout, deployment, release } => remedies![
            Look::Why(Subject::Rollout(*rollout)),
            Remedy::DeployUnrehearsed { deployment: deployment.clone(), release: release.clone() },
        ],
    }
}

pub(super) fn data(rejection: &DataRejection) -> Vec<Remedy> {
    use DataRejection::*;
    match rejection.clone() {
        NoVolume(deployment) => remedies![Look::Data(deployment.pipeline)],
        Unused(deployment) => remedies![Remedy::start(&deployment, Consent::default())],
        NoSnapshot(volume) | Damaged { volume, .. } | NotCancelable(volume) => {
            remedies![DataRemedy::Show(volume)]
        }
        Future => remedies![Repeat::WithValidValue],
        Busy(volume) => remedies![Wait::Moment, DataRemedy::Show(volume)],
        Transferring(volume) => {
            remedies![Wait::Moment, DataRemedy::Show(volume.clone()), DataRemedy::Cancel(volume)]
        }
        Away(target) => remedies![Step::StartAgent(target)],
        TooOld(target) => remedies![DataRemedy::UpgradeAgent(target)],
        NeedsTarget { volume, .. } => remedies![DataRemedy::Restore { volume, to: None }],
        SourceGone { volume, gone, to } => {
            remedies![Step::StartAgent(gone), DataRemedy::Restore { volume, to: Some(to) }]
        }
        RevokedSecret(_) => remedies![DataRemedy::AllowRevokedSecrets],
        NotWorker => remedies![Wait::Nothing],
    }
}

pub(super) fn accessory(rejection: &AccessoryRejection) -> Vec<Remedy> {
    use AccessoryRejection::*;
    match rejection {
        Undefined { .. } => remedies![Repeat::WithValidValue, Repeat::WithDefiningRelease],
        Unchanged(_) => remedies![Step::DeployDefinition, Repeat::ForceApply],
        NotStarted { rollout, deploy: Some((environment, release)), .. } => {
            remedies![deploy(environment, release), Look::Why(Subject::Rollout(*rollout))]
        }
        NotStarted { rollout, deploy: None, .. } => {
            remedies![Look::Why(Subject::Rollout(*rollout))]
        }
        // The application may have no deployed release that could define the accessory.
        Stopped { accessory, release } => remedies![Remedy::ApplyAccessory {
            accessory: accessory.clone(),
            release: Some(release.clone()),
            force: false,
            consent: Consent::default(),
        }],
        // A deploy meets this too, and has no option that helps.
        StartsEmpty { accessory, release, .. } => remedies![Remedy::ApplyAccessory {
            accessory: accessory.clone(),
            release: Some(release.clone()),
            force: false,
            consent: Consent { allows_empty_data: true, ..Consent::default() },
        }],
        NameInUse(accessory) => remedies![Step::RenameService, Remedy::Undeploy(accessory.clone())],
        NoPipeline(name) => remedies![Step::EditOwner(name.clone())],
    }
}

pub(super) fn protection(rejection: &ProtectionRejection) -> Vec<Remedy> {
    use ProtectionRejection::*;
    match rejection {
        HostNetwork { service, .. } => remedies![Step::UsePrivateNetwork(service.clone())],
        Upload { environment, uploader, .. } => remedies![
            Step::PushChange,
            Step::AskToUpload { environment: environment.clone(), uploader: uploader.clone() },
        ],
        UntrustedCache { release, git_ref, .. } => remedies![Manage::RebuildRef {
            pipeline: release.pipeline.owner(),
            git_ref: git_ref.clone(),
        }],
        QuarantinedCopy { environment, original, .. } => past_quarantine(environment, original),
        RollbackToCopy { .. } => remedies![Repeat::WithoutRelease],
        SharedTargets { protected, other } => remedies![
            Step::SeparateTargets,
            Manage::ShareTargets { protected: protected.clone(), other: other.clone() },
        ],
        SharedWithTask { task, .. } => remedies![Wait::Task(*task), Remedy::CancelTask(*task)],
        Weakened { .. } => remedies![Repeat::WithReason],
        Branch { branches, .. } => remedies![Step::PushTo(branches.clone())],
        NotPromoted { environment, release, from } => remedies![
            deploy(from, release),
            Remedy::DeployFrom {
                deployment: DeploymentId::new(&release.pipeline.owner(), environment),
                from: from.clone(),
            },
        ],
        QuarantinedElsewhere { .. } => remedies![Step::PushFix, Repeat::ForceDeploy],
        NotApprover { approvers, .. } => remedies![Step::AskOneOf(approvers.clone())],
        NoAccount(_) => remedies![Manage::SignIn, Listing::People],
        OwnRelease { rollout, .. } | ApprovedAlready { rollout, .. } | NotApproved(rollout) => {
            remedies![Step::AskForApproval(*rollout)]
        }
        NotAwaited(rollout, _) => remedies![Look::Why(Subject::Rollout(*rollout))],
        OnHold { environment, pipeline, .. } => {
            remedies![
                Step::DeployByHand,
                Remedy::LiftHold(DeploymentId::new(pipeline, environment))
            ]
        }
    }
}
