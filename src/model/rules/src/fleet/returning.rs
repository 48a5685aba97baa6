//! Decides when the reports of a reconnected agent can be trusted again.

use std::collections::BTreeSet;

use swell_records::{
    fleet::{
        observation::{Observation, Progress, Report, observation_key},
        observed::running_on,
    },
    tables::{ReadTables, TablesError},
};
use swell_values::ids::{AgentId, DeploymentId};

/// A reconnected agent whose latest reports are not all in state yet. The agent or its machine may
/// have restarted, so the stored reports say nothing about the current health of its instances. No
/// gate may pass and no deadline may be missed because of them.
#[derive(Debug, Clone, Default)]
pub struct ReturningAgent {
    /// The sequence number of the message that completes the reports that the agent had when it
    /// reconnected. 0 if it had no reports.
    awaited: u64,
    /// The sequence number of the agent's last message since it reconnected.
    last: u64,
    /// The deployments that the agent has reported on since it reconnected.
    reported: BTreeSet<DeploymentId>,
}

impl ReturningAgent {
    /// An agent that reconnected with reports up to the message `awaited`, which is 0 if it had no
    /// reports yet.
    pub fn new(awaited: u64) -> Self {
        Self { awaited, ..Self::default() }
    }

    /// Records the next message of the agent's session.
    pub fn report(&mut self, sequence: u64, reports: &[Report]) {
        self.last = self.last.max(sequence);
        self.reported.extend(reports.iter().map(Report::deployment_id));
    }

    /// The sequence number of the message that must be applied before the agent's reports count.
    /// None until the agent has sent that message.
    ///
    /// `deployments` holds the deployments that the target should run, and those whose rollouts
    /// wait for its answer. An agent reports on each of them, but may not know about any others.
    pub fn sufficient(&self, deployments: &BTreeSet<DeploymentId>) -> Option<u64> {
        let is_complete = deployments.is_subset(&self.reported);
        (self.last >= self.awaited && is_complete).then_some(self.last)
    }

    /// The deployments that the agent has reported on since it reconnected.
    pub fn reported(&self) -> &BTreeSet<DeploymentId> {
        &self.reported
    }

    /// Builds "stopped" reports for the deployments that only an earlier agent of `target` has
    /// reported on. A server records them once [`Self::sufficient`] returns a value.
    ///
    /// A machine that replaces another never hears of the deployments that it should not run.
    /// Without these reports, gateways would keep routing to the ports of those deployments, which
    /// other services may get. Reads one record for each deployment in the target's chunk.
    pub fn missing_reports<T: ReadTables>(
        &self,
        tables: &T,
        target: u32,
        agent: &AgentId,
    ) -> Result<Vec<Report>, TablesError> {
        let mut reports = Vec::new();
        for deployment in running_on(tables, target)?
            .into_iter()
            .filter(|deployment| !self.reported.contains(deployment))
        {
            let known: Option<Observation> = tables.get(&observation_key(&deployment, target))?;
            if known.is_some_and(|known| known.origin.agent != *agent) {
                let progress = Progress::Stopped;
                let instances = Vec::new();
                reports.push(Report {
                    pipeline: deployment.pipeline,
                    environment: deployment.environment,
                    release: None,
                    assigned_by: None,
                    progress,
                    serving: false,
                    instances,
                    failure: None,
                    switch: None,
                });
            }
        }
        Ok(reports)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::testing::{FILE, World};

    fn report(pipeline: &str) -> Report {
        let pipeline = pipeline.parse().unwrap();
        let progress = Progress::Starting;
        Report {
            pipeline,
            environment: "production".parse().unwrap(),
            release: None,
            assigned_by: None,
            progress,
            serving: true,
            instances: Vec::new(),
            failure: None,
            switch: None,
        }
    }

    #[test]
    fn restarted_agent_counts_once_it_has_reported_on_all_that_its_target_should_run() {
        let mut agent = ReturningAgent::new(0);
        let both = ["blog/production", "shop/production"].map(|name| name.parse().unwrap()).into();
        assert_eq!(agent.sufficient(&BTreeSet::new()), Some(0), "there is nothing to report");
        agent.report(1, &[report("shop")]);
        assert_eq!(agent.sufficient(&both), None);
        agent.report(2, &[report("blog"), report("cron")]);
        assert_eq!(agent.sufficient(&both), Some(2));
        assert_eq!(
            Vec::from_iter(agent.reported().iter().map(|id| id.pipeline.as_str())),
            ["blog", "cron", "shop"]
        );
    }

    #[test]
    fn what_only_an_earlier_agent_reported_has_stopped() {
        let (mut world, file) = World::with_fleet(1, FILE);
        world.deployed(1, &file);
        let missing = |agent: &ReturningAgent, id: &str| {
            agent.missing_reports(&world.tables, 0, &AgentId(id.into())).unwrap()
        };
        let mut agent = ReturningAgent::new(0);
        assert_eq!(
            missing(&agent, "new"),
            [Report { progress: Progress::Stopped, serving: false, ..report("shop") }]
        );
        assert_eq!(
            missing(&agent, "agent-0"),
            [],
            "it will say itself what has become of its instances"
        );
        agent.report(1, &[report("shop")]);
        assert_eq!(missing(&agent, "new"), []);
    }

    #[test]
    fn agent_that_lost_its_connection_counts_once_it_has_sent_what_waited() {
        let mut agent = ReturningAgent::new(8);
        let shop = ["shop/production".parse().unwrap()].into();
        agent.report(7, &[report("shop")]);
        assert_eq!(agent.sufficient(&shop), None, "it was under way before, and may be outdated");
        agent.report(8, &[report("shop")]);
        assert_eq!(agent.sufficient(&shop), Some(8));
    }
}
