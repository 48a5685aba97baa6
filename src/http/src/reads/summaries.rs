//! Cached summaries that require reading every pipeline or every target. Each is computed once for
//! all clients.

use std::{sync::Arc, time::Duration};

use crate::{
    problem::Problem,
    reads::{memo::Memo, waits::Waits},
};
use swell_api::{
    cluster::ConditionView,
    fleet::map::{FleetLayoutView, FleetMapView},
    rollout::RolloutView,
};
use swell_raft::View;
use swell_records::{
    condition::ConditionKind,
    pipeline::Pipeline,
    rollout::{Deployment, Rollout, RolloutHead},
    tables::{ReadTables, Scan, key},
};
use swell_rules::{
    authorization::access::Rights,
    fleet::map::FleetMap,
    monitoring::condition::notices::{bad_end, failed_build, needs_repair},
};
use swell_values::{
    ids::{PipelineName, RolloutId},
    subject::Subject,
    units::Timestamp,
};
use swell_views::{
    condition::{build_condition, failure_conditions},
    map,
};

/// Maximum number of pipelines whose fleet maps are cached. A map of 50,000 targets takes 140 kB.
const MAPS_MAX: usize = 64;

/// This server's cached summaries.
pub struct Summaries {
    pipelines: Memo<(), AllPipelines>,
    maps: Memo<MapScope, (FleetLayoutView, FleetMapView)>,
}

/// The pipelines that a map of the fleet shows. The members of a team share one cached map.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct MapScope {
    /// The pipeline whose releases are shown.
    pub pipeline: Option<PipelineName>,
    /// The pipelines that the caller may read, unless that is all of them.
    pub only: Option<Vec<PipelineName>>,
}

/// The names of all pipelines, and all conditions.
pub struct AllPipelines {
    pub names: Vec<PipelineName>,
    conditions: Vec<ConditionView>,
}

impl AllPipelines {
    /// The conditions at `now` that `rights` cover, the most severe first.
    pub fn conditions(
        &self,
        view: &View,
        rights: &Rights,
        now: Timestamp,
    ) -> Result<Vec<&ConditionView>, Problem> {
        let mut visible = Vec::new();
        for one in &self.conditions {
            let is_current =
                one.kind.known().is_some_and(|kind| kind.is_current(one.since.map(Timestamp), now));
            if is_current && is_visible(view, rights, one)? {
                visible.push(one);
            }
        }
        Ok(visible)
    }
}

fn is_visible(view: &View, rights: &Rights, condition: &ConditionView) -> Result<bool, Problem> {
    let subject = match &condition.pipeline {
        Some(name) => name.parse().map(Subject::Pipeline),
        None => condition.subject.parse(),
    };
    Ok(match subject {
        Ok(subject) => rights.sees(view, &subject)?,
        Err(_) => rights.is_administrator(),
    })
}

impl Default for Summaries {
    fn default() -> Self {
        Self { pipelines: Memo::new(1), maps: Memo::new(MAPS_MAX) }
    }
}

impl Summaries {
    /// The summary of all pipelines. Blocking.
    pub fn pipelines(
        &self,
        view: &View,
        waits: &Waits,
        now: Timestamp,
    ) -> Result<Arc<AllPipelines>, Problem> {
        self.pipelines.get(
            (),
            view.applied(),
            Duration::ZERO,
            |_, _| true,
            || all_pipelines(view, waits, now),
        )
    }

    /// The fleet's layout and its complete map, for one pipeline or for all. Blocking.
    pub fn map(
        &self,
        view: &View,
        scope: MapScope,
    ) -> Result<Arc<(FleetLayoutView, FleetMapView)>, Problem> {
        let read =
            || Ok(map::views(FleetMap::of(view, scope.pipeline.as_ref(), scope.only.as_deref())?));
        self.maps.get(scope.clone(), view.applied(), Duration::ZERO, |_, _| true, read)
    }
}

fn all_pipelines(view: &View, waits: &Waits, now: Timestamp) -> Result<AllPipelines, Problem> {
    let mut conditions = failure_conditions(view, now)?;

    let mut names = Vec::new();
    view.for_each(Scan::all(), |pipeline: Pipeline| names.push(pipeline.name))?;
    for name in &names {
        conditions.extend(failed_build(view, name)?.as_ref().map(build_condition));
    }

    let mut deployments = Vec::new();
    view.for_each(Scan::all(), |deployment: Deployment| deployments.push(deployment))?;
    let listed = |id: RolloutId| -> Result<Option<(Rollout, RolloutView)>, Problem> {
        let Some(head) = view.get::<RolloutHead>(&key(id.0))? else { return Ok(None) };
        let rollout = Rollout::without_targets(view, head)?;
        let shown = RolloutView::brief(&rollout, waits.of_listed_rollout(view, &rollout)?);
        Ok(Some((rollout, shown)))
    };
    for deployment in &deployments {
        // A first deploy that was rolled back is already listed as a failure.
        let ended = bad_end(deployment)
            .filter(|(kind, _)| *kind != ConditionKind::RolledBack || deployment.is_in_use())
            .map(|(kind, past)| (kind, past.rollout));
        let open = deployment
            .rollout
            .into_iter()
            .chain(deployment.next)
            .map(|id| (ConditionKind::NeedsDecision, id));
        for (kind, id) in ended.into_iter().chain(open) {
            if let Some((rollout, shown)) =
                listed(id)?.filter(|(_, shown)| shown.ended || shown.needs_person)
            {
                let has_failed = shown.ended && kind == ConditionKind::NeedsDecision;
                if has_failed && !needs_repair(view, deployment, id)? {
                    continue;
                }
                let remedies = swell_rules::monitoring::remedy::for_deployment(view, deployment)?;
                conditions.push(ConditionView::rollout(kind, &rollout, shown.waits_for, remedies));
            }
        }
    }
    conditions.sort_by_key(|item| (item.kind.known(), std::cmp::Reverse(item.since)));
    Ok(AllPipelines { names, conditions })
}
