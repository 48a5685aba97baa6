//! Lets the agents of a test world take the snapshots that a deploy waits for.

use swell_records::{
    clone::{Findings, Rehearsal, RehearsalOutcome, RehearsalPlan},
    data::{DataAction, JobReport, Method, Volume},
    rollout::{Deployment, RolloutAction},
};
use swell_values::{digest::Digest, ids::RolloutId, principal::Role, units::Millis};

use crate::{
    rollout::decide::{Conditions, next},
    testing::World,
};

/// The report of an agent that has stored a snapshot.
pub(crate) fn stored(method: Method) -> JobReport {
    JobReport::Stored {
        root: Digest::of(b"rows"),
        bytes: 1,
        method,
        age: Millis(0),
        pause: Millis(0),
        wal_start: (method == Method::BaseBackup).then_some(0),
    }
}

impl World {
    /// Takes the snapshots that come before the deploy `id`, unless the test does the agents' jobs.
    pub(crate) fn guard(&mut self, id: RolloutId) {
        if !self.rehearses && self.next_action(id) == Some(RolloutAction::Rehearse { rollout: id })
        {
            self.pass_rehearsal(id);
        }
        if !self.takes_snapshots
            || self.next_action(id) != Some(RolloutAction::TakeSnapshots { rollout: id })
        {
            return;
        }
        self.ok(RolloutAction::TakeSnapshots { rollout: id });
        for volume in Vec::from_iter(self.tables.records::<Volume>().cloned()) {
            let Some(job) = &volume.job else { continue };
            let report = stored(Method::Frozen);
            let action =
                DataAction::Report { volume: volume.volume_key(), job: job.number, report };
            self.by(Role::Agent, volume.home.name.as_str(), action).unwrap();
        }
    }

    fn next_action(&self, id: RolloutId) -> Option<RolloutAction> {
        let rollout = self.rollout(id);
        let seen = Conditions::from_state(&self.tables, &rollout, rollout.elapsed).unwrap();
        next(&self.tables, &rollout, &seen).unwrap().action
    }

    fn pass_rehearsal(&mut self, id: RolloutId) {
        let mut rollout = self.rollout(id);
        let outcome = RehearsalOutcome {
            at: self.now,
            findings: Findings::default(),
            plan: RehearsalPlan::Usual,
            switch_time: None,
            requests_per_minute: 0,
            doubts: Vec::new(),
            accepted: None,
        };
        rollout.clearance.rehearsal = Some(Box::new(Rehearsal {
            against: Deployment::load(&self.tables, &rollout.deployment_id()).unwrap().stable,
            target: None,
            began_at: self.now,
            outcome: Some(outcome),
        }));
        self.store(rollout);
    }
}
