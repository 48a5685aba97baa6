//! Backups and restores. The state goes back to the backup, while machines keep what they have, or
//! are replaced by new ones to which a person has copied the data.

use std::{collections::BTreeMap, time::Duration};

use swell_records::{
    command::ClusterAction,
    restore::{Consent, MigrationChoice, Restore, RestoreAction, Sighting},
    tables::MemoryTables,
};
use swell_rules::control_plane::detachment::{attachable, has_stale_reports};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, PipelineName, ReleaseId},
    principal::{Principal, Role},
};

use super::{History, Step};
use crate::{invariants::Checks, state};

/// The state at the time of a backup, with what the history knew about that state.
#[derive(Clone)]
pub(super) struct Backup {
    tables: MemoryTables,
    checks: Checks,
    pipelines: Vec<PipelineName>,
    releases: BTreeMap<PipelineName, Vec<ReleaseId>>,
}

impl History {
    pub(super) fn back_up_or_restore(&mut self) -> Step {
        if Restore::suspends_access(&self.world.tables).unwrap() {
            return self.person(RestoreAction::ResumeAccess).map(drop);
        }
        match self.backup.clone() {
            Some(backup) if self.random.chance(40) => self.restore(backup),
            Some(_) if self.random.chance(60) => Ok(()),
            _ => self.back_up(),
        }
    }

    pub(super) fn back_up(&mut self) -> Step {
        self.person(ClusterAction::BeginBackup)?;
        self.backup = Some(Backup {
            tables: self.world.tables.clone(),
            checks: self.checks.clone(),
            pipelines: self.pipelines.clone(),
            releases: self.releases.clone(),
        });
        let manifest = Digest::of(b"backup");
        self.person(ClusterAction::RecordBackup { manifest, missing_objects: 0 }).map(drop)
    }

    /// Takes the state back to `backup`, as `roles::recovery` does. The log index keeps rising
    /// here, which replaces the generation by which real machines order states.
    pub(super) fn restore(&mut self, backup: Backup) -> Step {
        self.note("cluster restored");
        self.stop_all_servers();
        let mut transitions = std::mem::take(&mut self.checks.transitions);
        self.world.tables = backup.tables;
        self.checks = backup.checks;
        self.checks.transitions.append(&mut transitions);
        self.pipelines = backup.pipelines;
        self.releases = backup.releases;
        self.ledger.restored(&self.world.tables, &self.agents);

        self.generation = self.generation.max(state::cluster(&self.world.tables).generation) + 1;
        self.server_says(RestoreAction::Begin)?;
        self.server_says(ClusterAction::BeginGeneration { generation: self.generation })?;
        while has_stale_reports(&self.world.tables).unwrap() {
            self.server_says(RestoreAction::ForgetReports)?;
        }

        let are_machines_new = self.random.chance(30);
        if are_machines_new {
            self.note("restored on new machines");
        }
        for agent in &mut self.agents {
            agent.target = state::target_number(&self.world.tables, &agent.name);
            // A restore takes longer than an agent waits for the answer to a request.
            agent.attempts.starting.clear();
            if are_machines_new {
                agent.replace_with_data();
            }
        }
        for gateway in &mut self.gateways {
            gateway.needs_survey = true;
        }
        self.start_all_servers()
    }

    /// Records what the agent has from before a restore, unless that is known.
    pub(super) fn survey_agent(&mut self, agent: usize) -> Step {
        let Some(target) = self.agents[agent].target else { return Ok(()) };
        let Some(restore) = Restore::load(&self.world.tables).unwrap() else { return Ok(()) };
        if restore.surveyed.contains(target) {
            return Ok(());
        }
        let desired = self.agents[agent].desired.as_ref();
        let mut inventory = desired.map(|desired| desired.inventory(|_| None)).unwrap_or_default();
        inventory.never_had_data = self.agents[agent].never_had_data();
        self.agent_says(agent, RestoreAction::SurveyTarget { target, inventory }).map(drop)
    }

    /// Records the routes that the gateway has from before a restore.
    pub(super) fn survey_gateway(&mut self, place: usize) -> Step {
        let gateway = &mut self.gateways[place];
        gateway.needs_survey = false;
        let mut sightings: BTreeMap<DeploymentId, Sighting> = BTreeMap::new();
        for (service, route) in gateway.table.services() {
            let id = DeploymentId::new(&service.pipeline, &service.environment);
            let sighting = sightings.entry(id).or_default();
            for (release, instances) in &route.releases {
                sighting.targets.extend(instances.iter().map(|one| one.target.clone()));
                sighting.newest_release = sighting.newest_release.max(release.number);
            }
        }

        let id = Self::gateway_id(place);
        let principal = Principal::new(Role::Gateway, id.0.as_str());
        let mut command =
            self.command(RestoreAction::SurveyGateway { sightings, finished: Some(id) });
        command.principal = principal;
        self.propose(command).map(drop)
    }

    /// Lets the leader attach the deployments whose targets run what the state says.
    pub(super) fn attach(&mut self) -> Step {
        let led_for = Duration::from_millis(self.world.now.since(self.leads_since).0);
        for deployment in attachable(&self.world.tables, led_for).unwrap() {
            self.note("deployment attached");
            self.lead(RestoreAction::Attach { deployment })?;
        }
        Ok(())
    }

    /// The answers that a person gives to the questions of a restored cluster, if any.
    pub(super) fn draw_consent(&mut self) -> Option<Consent> {
        if self.generation == 0 || self.random.chance(40) {
            return None;
        }
        let choices = [None, Some(MigrationChoice::Run), Some(MigrationChoice::Skip)];
        Some(Consent {
            migration: *self.random.pick(&choices).unwrap(),
            allows_empty_data: self.random.chance(15),
            allows_older: self.random.chance(60),
        })
    }
}
