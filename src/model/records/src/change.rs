//! The record changes that applied commands publish to projections and actors. Events, in contrast,
//! are for people and for the audit.

use std::{any::Any, sync::Arc};

use swell_values::ids::PipelineName;

use crate::{
    build::{Build, Runner},
    clone::DataClone,
    cluster::Cluster,
    data::Volume,
    domain::{CallableService, Domain, GatewayFrontend, Maintenance},
    event::Event,
    flag::FlagSet,
    fleet::{
        Environment, EnvironmentMembers, LostTargets, PortLeases, Presence, RegisteredGateway,
        Target, observation::Observation,
    },
    pipeline::{ConsideredRef, Pipeline},
    release::{Artifact, Release},
    repository::{Bundle, Ref, Repository},
    restore::Restore,
    rollout::{Deployment, RolloutHead, RolloutPlanTargets, RolloutTargets},
    tables::{Key, Record, Table},
    task::TaskRun,
    trigger::{Trigger, status::PendingStatus},
};

/// The new value of a changed record. Records without subscribers, such as stored answers and
/// indexes, publish no change.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    Cluster(Arc<Cluster>),
    Repository(Arc<Repository>),
    Ref(Arc<Ref>),
    Bundle(Arc<Bundle>),
    Pipeline(Arc<Pipeline>),
    ConsideredRef(Arc<ConsideredRef>),
    /// The trigger of this pipeline changed, or it has a commit status to send.
    Trigger(PipelineName),
    Build(Arc<Build>),
    Artifact(Arc<Artifact>),
    Release(Arc<Release>),
    Environment(Arc<Environment>),
    EnvironmentMembers(Arc<EnvironmentMembers>),
    Target(Arc<Target>),
    Presence(Arc<Presence>),
    LostTargets(Arc<LostTargets>),
    Deployment(Arc<Deployment>),
    Rollout(Arc<RolloutHead>),
    RolloutPlanTargets(Arc<RolloutPlanTargets>),
    RolloutTargets(Arc<RolloutTargets>),
    Observation(Arc<Observation>),
    PortLeases(Arc<PortLeases>),
    Runner(Arc<Runner>),
    Gateway(Arc<RegisteredGateway>),
    TaskRun(Arc<TaskRun>),
    Flags(Arc<FlagSet>),
    Domain(Arc<Domain>),
    Maintenance(Arc<Maintenance>),
    CallableService(Arc<CallableService>),
    GatewayFrontend(Arc<GatewayFrontend>),
    Restore(Arc<Restore>),
    Volume(Arc<Volume>),
    Clone(Arc<DataClone>),
    /// The record under this key was removed.
    Removed(Table, Key),
}

/// Lists the types of records that have subscribers, each with the change that it publishes.
macro_rules! published {
    ($($record:ty => $change:expr,)*) => {
        impl Change {
            /// The change to publish when `record` is written, if its type has subscribers.
            pub fn of_written(record: &dyn Any) -> Option<Self> {
                $(if let Some(record) = record.downcast_ref::<$record>() {
                    return Some($change(Arc::new(record.clone())));
                })*
                None
            }

            /// Whether the records of `table` have subscribers.
            pub fn is_published(table: Table) -> bool {
                [$(<$record>::TABLE),*].contains(&table)
            }
        }
    };
}

published! {
    crate::cluster::Cluster => Change::Cluster,
    Repository => Change::Repository,
    Ref => Change::Ref,
    Bundle => Change::Bundle,
    Pipeline => Change::Pipeline,
    ConsideredRef => Change::ConsideredRef,
    Build => Change::Build,
    Artifact => Change::Artifact,
    Release => Change::Release,
    Environment => Change::Environment,
    EnvironmentMembers => Change::EnvironmentMembers,
    Target => Change::Target,
    Presence => Change::Presence,
    LostTargets => Change::LostTargets,
    Deployment => Change::Deployment,
    RolloutHead => Change::Rollout,
    RolloutPlanTargets => Change::RolloutPlanTargets,
    RolloutTargets => Change::RolloutTargets,
    Observation => Change::Observation,
    PortLeases => Change::PortLeases,
    Runner => Change::Runner,
    RegisteredGateway => Change::Gateway,
    TaskRun => Change::TaskRun,
    FlagSet => Change::Flags,
    Domain => Change::Domain,
    Maintenance => Change::Maintenance,
    CallableService => Change::CallableService,
    GatewayFrontend => Change::GatewayFrontend,
    Restore => Change::Restore,
    Volume => Change::Volume,
    DataClone => Change::Clone,
    Trigger => |trigger: Arc<Trigger>| Change::Trigger(trigger.pipeline.clone()),
    PendingStatus => |status: Arc<PendingStatus>| Change::Trigger(status.pipeline.clone()),
}

/// The changes of one batch of log entries, in order. Published once, after the batch was
/// committed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AppliedBatch {
    /// Log index of the last entry of the batch.
    pub index: u64,
    /// The changed records. A record that one command changed several times appears once.
    pub changes: Vec<Change>,
    /// Appended events, oldest first.
    pub events: Vec<Arc<Event>>,
}
