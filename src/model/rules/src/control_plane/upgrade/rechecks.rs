//! Ends the rechecks of version 0.2.0, which left some users on the old release after a rollout.
//!
//! A withdrawal takes their place. It reaches a conclusion by itself, which a recheck that was held
//! at half would never do.

use serde::{Deserialize, Serialize};
use swell_analysis::Slot;
use swell_records::{
    failing_requests::FailureRate,
    rollout::{
        Deployment, SplitPhase, Trial, deployment_key,
        watch::{Depth, Symptom, Trigger, WatchPhase, Withdrawal},
    },
    tables::{Key, Record, Scan, Table, Tables, TablesError},
};
use swell_values::ids::{EnvironmentName, PipelineName};

/// The part of a deployment's record that the current type no longer reads.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct FormerDeployment {
    environment: EnvironmentName,
    pipeline: PipelineName,
    #[serde(default)]
    watch: Option<FormerWatch>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct FormerWatch {
    #[serde(default)]
    last_recheck: Option<FormerRecheck>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct FormerRecheck {
    under_load: FailureRate,
}

impl Record for FormerDeployment {
    const TABLE: Table = Table::Deployments;

    fn key(&self) -> Key {
        deployment_key(&self.environment, &self.pipeline)
    }
}

pub(super) fn convert<T: Tables>(tables: &mut T) -> Result<(), TablesError> {
    let mut rechecked = Vec::new();
    tables.for_each(Scan::all(), |deployment: Deployment| {
        let phase = deployment.split.as_ref().map(|split| &split.phase);
        if matches!(phase, Some(SplitPhase::Suspended { .. })) {
            rechecked.push(deployment);
        }
    })?;

    for mut deployment in rechecked {
        let former: Option<FormerDeployment> = tables.get(&deployment.key())?;
        let recheck = former.and_then(|former| former.watch?.last_recheck);
        withdraw(&mut deployment, recheck.map(|it| it.under_load).unwrap_or_default());
        tables.put(&deployment)?;
    }
    Ok(())
}

/// Turns the recheck of `deployment` into a withdrawal for the failures that started it.
pub(crate) fn withdraw(deployment: &mut Deployment, FailureRate { requests, errors }: FailureRate) {
    let Some((split, watch)) = deployment.split.as_mut().zip(deployment.watch.as_mut()) else {
        return;
    };
    if let SplitPhase::Suspended { trial, .. } = &mut split.phase {
        *trial = Trial::default();
    }
    let trigger = Trigger {
        symptom: Symptom::Failures,
        requests: Slot { requests, errors, weighted_us: 0 },
        follows_migration: false,
        is_new_better: false,
    };
    let withdrawal = Withdrawal { trigger, depth: Depth::Users, came_back_after: None };
    watch.phase = WatchPhase::Withdrawn(withdrawal);
}
