//! The controllers of a leader, one for each subject that it drives.

use std::sync::Arc;

use ractor::{ActorCell, SpawnErr};

use crate::{
    builds::{
        build::BuildReconciler, commit_statuses::StatusReconciler, cron::CronReconciler,
        scheduler::SchedulerReconciler,
    },
    cluster::{
        certificates::CertificatesTask,
        conditions::ConditionsTask,
        membership::{ChainsTask, MembershipReconciler},
        notifier::NotifierTask,
    },
    housekeeping::{
        archiver::Archiver, cleanup::CleanupReconciler, retention::RetentionTask, sweep::SweepTask,
        water_marks::WaterMarksTask,
    },
    pushes::{bundles::BundlesTask, pipeline::PipelineReconciler, trigger::TriggerReconciler},
    reconcile::{
        leader_context::LeaderContext,
        periodic::Periodic,
        reconciler::{self, Waker},
    },
    rollouts::{
        attachments::AttachmentsTask, calendar::CalendarTask,
        failing_requests::FailingRequestsTask, instances::InstancesReconciler,
        new_errors::NewErrorsTask, rollout::RolloutReconciler, watch::WatchTask,
    },
};
use swell_values::{
    ids::{BuildId, PipelineName, RolloutId},
    subject::Subject,
};

/// Identifies an actor of the leader by its responsibility.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Controller {
    Scheduler,
    Membership,
    Chains,
    Archiver,
    Retention,
    WaterMarks,
    Cleanup,
    Sweep,
    Bundles,
    FailingRequests,
    Watch,
    Instances,
    NewErrors,
    Calendar,
    Attachments,
    Certificates,
    Conditions,
    /// The notifier for the receiver at this index in [`LeaderContext::receivers`].
    Notifier(usize),
    Pipeline(PipelineName),
    Cron(PipelineName),
    Trigger(PipelineName),
    Statuses(PipelineName),
    Build(BuildId),
    Rollout(RolloutId),
}

impl Controller {
    /// The subject under which the actor's failures are recorded.
    pub fn subject(&self) -> Subject {
        match self {
            Controller::Scheduler => Subject::Scheduler,
            Controller::Archiver => Subject::Archive,
            Controller::Membership
            | Controller::Chains
            | Controller::Retention
            | Controller::WaterMarks
            | Controller::Cleanup
            | Controller::Sweep
            | Controller::Bundles
            | Controller::FailingRequests
            | Controller::Watch
            | Controller::Instances
            | Controller::NewErrors
            | Controller::Calendar
            | Controller::Attachments
            | Controller::Certificates
            | Controller::Conditions
            | Controller::Notifier(_) => Subject::Cluster,
            Controller::Cron(name)
            | Controller::Pipeline(name)
            | Controller::Trigger(name)
            | Controller::Statuses(name) => Subject::Pipeline(name.clone()),
            Controller::Build(id) => Subject::Build(*id),
            Controller::Rollout(id) => Subject::Rollout(*id),
        }
    }

    /// The controllers of a pipeline that has a trigger.
    pub fn of_trigger(name: PipelineName) -> [Self; 2] {
        [Controller::Trigger(name.clone()), Controller::Statuses(name)]
    }

    /// Starts the actor.
    pub async fn spawn(
        &self,
        context: Arc<LeaderContext>,
        supervisor: ActorCell,
    ) -> Result<Waker, SpawnErr> {
        match self {
            Controller::Scheduler => {
                reconciler::spawn(SchedulerReconciler::default(), context, supervisor).await
            }
            Controller::Membership => {
                reconciler::spawn(MembershipReconciler, context, supervisor).await
            }
            Controller::Chains => {
                reconciler::spawn(Periodic::new(ChainsTask::default()), context, supervisor).await
            }
            Controller::Archiver => {
                reconciler::spawn(Periodic::new(Archiver::of_leader(&context)), context, supervisor)
                    .await
            }
            Controller::Retention => {
                reconciler::spawn(Periodic::new(RetentionTask), context, supervisor).await
            }
            Controller::WaterMarks => {
                reconciler::spawn(Periodic::new(WaterMarksTask::default()), context, supervisor)
                    .await
            }
            Controller::Cleanup => reconciler::spawn(CleanupReconciler, context, supervisor).await,
            Controller::Sweep => {
                reconciler::spawn(Periodic::new(SweepTask::default()), context, supervisor).await
            }
            Controller::Bundles => {
                reconciler::spawn(Periodic::new(BundlesTask::default()), context, supervisor).await
            }
            Controller::FailingRequests => {
                reconciler::spawn(
                    Periodic::new(FailingRequestsTask::default()),
                    context,
                    supervisor,
                )
                .await
            }
            Controller::Watch => {
                reconciler::spawn(Periodic::new(WatchTask::default()), context, supervisor).await
            }
            Controller::Instances => {
                reconciler::spawn(InstancesReconciler::new(), context, supervisor).await
            }
            Controller::NewErrors => {
                reconciler::spawn(Periodic::new(NewErrorsTask::default()), context, supervisor)
                    .await
            }
            Controller::Attachments => {
                reconciler::spawn(Periodic::new(AttachmentsTask::default()), context, supervisor)
                    .await
            }
            Controller::Calendar => {
                reconciler::spawn(Periodic::new(CalendarTask::default()), context, supervisor).await
            }
            Controller::Certificates => {
                reconciler::spawn(Periodic::new(CertificatesTask::default()), context, supervisor)
                    .await
            }
            Controller::Conditions => {
                reconciler::spawn(Periodic::new(ConditionsTask::default()), context, supervisor)
                    .await
            }
            Controller::Notifier(place) => {
                let task = NotifierTask::new(Arc::clone(&context.receivers[*place]));
                reconciler::spawn(Periodic::new(task), context, supervisor).await
            }
            Controller::Pipeline(name) => {
                reconciler::spawn(PipelineReconciler::new(name.clone()), context, supervisor).await
            }
            Controller::Cron(name) => {
                reconciler::spawn(CronReconciler(name.clone()), context, supervisor).await
            }
            Controller::Trigger(name) => {
                reconciler::spawn(TriggerReconciler::new(name.clone()), context, supervisor).await
            }
            Controller::Statuses(name) => {
                reconciler::spawn(StatusReconciler::new(name.clone()), context, supervisor).await
            }
            Controller::Build(id) => {
                reconciler::spawn(BuildReconciler::new(*id), context, supervisor).await
            }
            Controller::Rollout(id) => {
                reconciler::spawn(RolloutReconciler::new(*id), context, supervisor).await
            }
        }
    }
}
