//! When the reports of an agent that has returned count again. Knows nothing of connections.

use std::collections::BTreeSet;

use crate::{fleet::observation::Report, ids::PipelineName};

/// An agent of whose last reports state does not have all. It may have been started again, or its machine may have been, so that what state
/// has of it is no evidence of anybody's health: no gate may pass by it, and no deadline be missed.
#[derive(Debug, Clone, Default)]
pub struct ReturningAgent {
    /// The message with which state has everything that the agent could report when it returned; 0 where it could report nothing.
    awaited: u64,
    /// The last message that it has sent since.
    last: u64,
    /// The pipelines that it has reported on since.
    reported: BTreeSet<PipelineName>,
}

impl ReturningAgent {
    /// An agent that returned with reports up to the message `awaited`; 0 where it had none yet.
    pub fn new(awaited: u64) -> Self {
        Self { awaited, ..Self::default() }
    }

    /// Takes in the next message of its session.
    pub fn report(&mut self, sequence: u64, reports: &[Report]) {
        self.last = self.last.max(sequence);
        self.reported.extend(reports.iter().map(|report| report.pipeline.clone()));
    }

    /// The message that must be applied before its reports count; None while it has not sent that. `pipelines` are those that its target should
    /// run, and those whose rollouts wait for its answer: an agent reports on each of them, and may know no others.
    pub fn sufficient(&self, pipelines: &BTreeSet<PipelineName>) -> Option<u64> {
        (self.last >= self.awaited && pipelines.is_subset(&self.reported)).then_some(self.last)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::fleet::observation::Progress;

    fn report(pipeline: &str) -> Report {
        let (pipeline, progress) = (pipeline.parse().unwrap(), Progress::Starting);
        Report { pipeline, release: None, assigned_by: None, progress, serving: true, instances: Vec::new(), failure: None }
    }

    #[test]
    fn restarted_agent_counts_once_it_has_reported_on_all_that_its_target_should_run() {
        let (mut agent, both) = (ReturningAgent::new(0), ["blog", "shop"].map(|name| name.parse().unwrap()).into());
        assert_eq!(agent.sufficient(&BTreeSet::new()), Some(0), "there is nothing to report");
        agent.report(1, &[report("shop")]);
        assert_eq!(agent.sufficient(&both), None);
        agent.report(2, &[report("blog"), report("cron")]);
        assert_eq!(agent.sufficient(&both), Some(2));
    }

    #[test]
    fn agent_that_lost_its_connection_counts_once_it_has_sent_what_waited() {
        let (mut agent, shop) = (ReturningAgent::new(8), ["shop".parse().unwrap()].into());
        agent.report(7, &[report("shop")]);
        assert_eq!(agent.sufficient(&shop), None, "it was under way before, and may be outdated");
        agent.report(8, &[report("shop")]);
        assert_eq!(agent.sufficient(&shop), Some(8));
    }
}
