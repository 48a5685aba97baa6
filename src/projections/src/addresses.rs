//! The names and addresses that each target is sent. They are computed once for each environment.
//! Targets whose environments have no private network are sent nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roaring::RoaringBitmap;
use swell_records::{
    change::{AppliedBatch, Change},
    domain::CallableService,
    event::EventKind,
    rollout::{Deployment, deployment_key},
    tables::{Key, KeyPart, ReadTables, SCAN_RECORDS_MAX, Scan, Table, TablesError, key},
};
use swell_rules::network::service_names::{self, Gateways, Participant};
use swell_values::ids::{DeploymentId, EnvironmentName, PipelineName};
use swell_wire::names::{AddressUpdate, Names, TargetsChange, TargetsHash};

use crate::{assignments::Assignments, target_addresses::TargetAddresses};

/// The members of a larger environment learn of a new target with their next heartbeat, so that a
/// growing fleet is not woken for each one.
const WOKEN_AT_ONCE_MAX: u64 = 1024;

/// The names of all environments, and the addresses of all gateways and targets.
#[derive(Debug, Default)]
pub struct Addresses {
    environments: BTreeMap<EnvironmentName, InEnvironment>,
    gateways: Gateways,
    targets: TargetAddresses,
}

#[derive(Debug, Default)]
struct InEnvironment {
    participants: BTreeMap<PipelineName, Participant>,
    /// Replaced only when its content changes.
    shared: Arc<SharedNames>,
}

/// What all members of an environment are sent.
#[derive(Debug, Default, PartialEq, Eq)]
struct SharedNames {
    has_private_networks: bool,
    names: Names,
    detached: BTreeSet<DeploymentId>,
}

/// What the agent of a session has.
#[derive(Debug)]
pub struct SentAddresses {
    environments: Vec<Arc<SharedNames>>,
    targets: TargetsHash,
}

impl SentAddresses {
    /// The start of a session, whose agent knows these `targets`.
    pub fn new(targets: TargetsHash) -> Self {
        Self { environments: Vec::new(), targets }
    }
}

/// What must be read again after a batch.
#[derive(Default)]
struct Stale {
    deployments: BTreeSet<DeploymentId>,
    environments: BTreeSet<EnvironmentName>,
    has_gateways: bool,
}

impl Addresses {
    /// Computes all names from state.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut stale = Stale { has_gateways: true, ..Stale::default() };
        tables.for_each(Scan::all(), |deployment: Deployment| {
            stale.deployments.insert(deployment.id());
        })?;

        let mut all = Self { targets: TargetAddresses::from_tables(tables)?, ..Self::default() };
        all.refresh(stale, tables)?;
        Ok(all)
    }

    /// Applies `batch`, and returns the targets to update now. `tables` must include at least that
    /// batch.
    pub fn update<T: ReadTables>(
        &mut self,
        batch: &AppliedBatch,
        tables: &T,
        assignments: &Assignments,
    ) -> Result<RoaringBitmap, TablesError> {
        let mut stale = Stale::default();
        let mut has_other_targets = false;
        for change in &batch.changes {
            self.note(change, &mut stale);
            has_other_targets |= self.targets.update(change);
        }
        if batch.events.iter().any(|event| event.kind == EventKind::OwnershipTransferred) {
            stale.deployments.extend(self.deployments());
        }
        let changed = self.refresh(stale, tables)?;

        let mut woken = RoaringBitmap::new();
        for (name, members) in assignments.environments() {
            let is_due =
                changed.contains(name) || has_other_targets && members.len() <= WOKEN_AT_ONCE_MAX;
            if is_due && self.shared(name).is_some_and(|shared| shared.has_private_networks) {
                woken |= members;
            }
        }
        Ok(woken)
    }

    /// Returns what the agent of `target` lacks, and notes it in `sent`.
    pub fn unsent(
        &self,
        target: u32,
        assignments: &Assignments,
        sent: &mut SentAddresses,
    ) -> Option<AddressUpdate> {
        let joined = assignments.environments().filter(|(_, members)| members.contains(target));
        let environments: Vec<_> =
            joined.filter_map(|(name, _)| self.shared(name).cloned()).collect();
        if !environments.iter().any(|shared| shared.has_private_networks) {
            return None;
        }

        let mut update = AddressUpdate {
            names: None,
            detached: environments.iter().flat_map(|shared| shared.detached.clone()).collect(),
            targets: self.targets.since(sent.targets),
        };
        let was_restoring = sent.environments.iter().any(|shared| !shared.detached.is_empty());
        if was_restoring && update.detached.is_empty() {
            // The agent has kept targets that the cluster may never have had.
            update.targets = vec![TargetsChange::All(self.targets.all())];
        }

        // Equal pointers make this comparison cheap.
        if environments != sent.environments {
            let mut names = self.gateways.listeners();
            for shared in &environments {
                names.deployments.extend(shared.names.deployments.clone());
            }
            update.names = Some(names);
        }

        *sent = SentAddresses { environments, targets: self.targets.hash };
        (update.names.is_some() || !update.targets.is_empty()).then_some(update)
    }

    fn shared(&self, environment: &EnvironmentName) -> Option<&Arc<SharedNames>> {
        self.environments.get(environment).map(|known| &known.shared)
    }

    fn deployments(&self) -> impl Iterator<Item = DeploymentId> {
        self.environments.iter().flat_map(|(name, environment)| {
            environment.participants.keys().map(move |pipeline| DeploymentId::new(pipeline, name))
        })
    }

    fn participant(&self, id: &DeploymentId) -> Option<&Participant> {
        self.environments.get(&id.environment)?.participants.get(&id.pipeline)
    }

    /// The applications whose services are reached without a gateway.
    fn dialed_directly(&self) -> impl Iterator<Item = DeploymentId> {
        let is_dialed = |it: &Participant| !it.direct.destinations.is_empty();
        self.deployments().filter(move |id| self.participant(id).is_some_and(is_dialed))
    }

    fn detached_accessories(&self) -> Vec<DeploymentId> {
        let mut all = Vec::new();
        for (name, environment) in &self.environments {
            for (pipeline, participant) in &environment.participants {
                if participant.is_detached && pipeline.is_accessory() {
                    all.push(DeploymentId::new(pipeline, name));
                }
            }
        }
        all
    }

    fn note(&self, change: &Change, stale: &mut Stale) {
        match change {
            Change::Deployment(deployment) => {
                stale.deployments.insert(deployment.id());
            }
            Change::Removed(Table::Deployments, key) => {
                stale.deployments.extend(deployment_in(key))
            }
            Change::Observation(seen) => {
                let id = seen.report.deployment_id();
                let is_dialed = |it: &Participant| it.direct.depends_on(seen.target);
                if id.pipeline.is_accessory() || self.participant(&id).is_some_and(is_dialed) {
                    stale.deployments.insert(id);
                }
            }
            Change::LostTargets(_) => stale.deployments.extend(self.dialed_directly()),
            Change::Target(target) if !self.targets.has_moved(target) => {}
            Change::Target(_) | Change::Removed(Table::Targets, _) => {
                let accessories = self.deployments().filter(|id| id.pipeline.is_accessory());
                stale.deployments.extend(accessories.chain(self.dialed_directly()));
            }
            // Whether a target is believed depends on who has spoken, and on who is a member.
            Change::Restore(_) | Change::EnvironmentMembers(_) => {
                stale.deployments.extend(self.detached_accessories());
            }
            Change::CallableService(callable) => {
                stale.environments.insert(callable.service.environment.clone());
            }
            Change::Removed(Table::CallableServices, key) => {
                stale.environments.extend(deployment_in(key).map(|id| id.environment));
            }
            Change::Gateway(_)
            | Change::GatewayFrontend(_)
            | Change::Removed(Table::Gateways | Table::GatewayFrontends, _) => {
                stale.has_gateways = true
            }
            _ => {}
        }
    }

    /// Reads what is stale, and returns the environments whose names changed.
    fn refresh<T: ReadTables>(
        &mut self,
        mut stale: Stale,
        tables: &T,
    ) -> Result<BTreeSet<EnvironmentName>, TablesError> {
        for id in stale.deployments {
            if self.read_participant(&id, tables)? {
                stale.environments.insert(id.environment);
            }
        }
        if stale.has_gateways {
            self.gateways = Gateways::load(tables)?;
            stale.environments.extend(self.environments.keys().cloned());
        }
        self.environments.retain(|_, environment| !environment.participants.is_empty());

        let mut changed = BTreeSet::new();
        for name in stale.environments {
            let Some(environment) = self.environments.get_mut(&name) else { continue };
            let services: Vec<CallableService> =
                tables.scan(&Scan::prefix(key(name.as_str())), SCAN_RECORDS_MAX)?;
            let shared = environment.derive(&name, &services, &self.gateways);
            if shared != *environment.shared {
                environment.shared = Arc::new(shared);
                changed.insert(name);
            }
        }
        Ok(changed)
    }

    /// Returns whether the participant changed.
    fn read_participant<T: ReadTables>(
        &mut self,
        id: &DeploymentId,
        tables: &T,
    ) -> Result<bool, TablesError> {
        let current =
            match tables.get::<Deployment>(&deployment_key(&id.environment, &id.pipeline))? {
                Some(deployment) => Participant::of(tables, &deployment)?,
                None => None,
            };
        let known = &mut self.environments.entry(id.environment.clone()).or_default().participants;
        let before = match current.clone() {
            Some(participant) => known.insert(id.pipeline.clone(), participant),
            None => known.remove(&id.pipeline),
        };
        Ok(before != current)
    }
}

impl InEnvironment {
    fn derive(
        &self,
        name: &EnvironmentName,
        services: &[CallableService],
        gateways: &Gateways,
    ) -> SharedNames {
        let mut shared = SharedNames { names: gateways.listeners(), ..SharedNames::default() };
        for (pipeline, own) in service_names::in_environment(&self.participants, services, gateways)
        {
            shared.names.deployments.insert(DeploymentId::new(&pipeline, name), Arc::new(own));
        }

        for (pipeline, participant) in &self.participants {
            shared.has_private_networks |= participant.is_private;
            if participant.is_detached {
                shared.detached.insert(DeploymentId::new(&pipeline.owner(), name));
            }
        }
        shared
    }
}

/// Reads a key that begins with an environment and a pipeline.
fn deployment_in(key: &Key) -> Option<DeploymentId> {
    let [KeyPart::Text(environment), KeyPart::Text(pipeline), ..] = key.0.as_slice() else {
        return None;
    };
    Some(DeploymentId { pipeline: pipeline.parse().ok()?, environment: environment.parse().ok()? })
}
