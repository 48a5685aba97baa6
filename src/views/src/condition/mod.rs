//! The views of conditions, and the words for them.

mod wording;

use std::collections::BTreeMap;

use swell_api::{build::BuildView, cluster::ConditionView, open::Open, remedy};
use swell_records::{
    build::Build,
    condition::{ConditionKind, RecordedCondition},
    remedy::Look,
    tables::{ReadTables, TablesError},
};
use swell_rules::monitoring::condition::find_in_state;
use swell_values::{subject::Subject, units::Timestamp};

use crate::build::brief_build;

pub use self::wording::describe;

/// The notice for a failed build.
pub fn build_condition(build: &Build) -> ConditionView {
    let BuildView { pipeline, failure, ended_at, .. } = brief_build(build, None);
    let branch = build.branch().unwrap_or(&build.git_ref);

    let remedies = [Look::Why(Subject::Build(build.id)).into()];
    let subject = Subject::Build(build.id).to_string();
    ConditionView {
        id: format!("{subject}/notice"),
        kind: Open::Known(ConditionKind::BuildFailed),
        failure: false,
        subject,
        summary: format!("The last build of {pipeline} on {branch} failed"),
        pipeline: Some(pipeline),
        environment: None,
        detail: failure,
        remedy: remedy::hint(&remedies),
        remedies: remedy::views(&remedies),
        since: ended_at,
    }
}

/// All failures at the wall-clock time `now`. This reads the health of every deployment.
pub fn failure_conditions<T: ReadTables>(
    tables: &T,
    now: Timestamp,
) -> Result<Vec<ConditionView>, TablesError> {
    let mut recorded = BTreeMap::new();
    for record in RecordedCondition::all(tables)? {
        recorded.insert(record.condition.id.clone(), record);
    }

    let mut failures = Vec::new();
    for finding in find_in_state(tables, now)? {
        let since = recorded.remove(&finding.id).map(|record| record.since);
        let remedies = finding.remedies.clone();
        failures.push(ConditionView::new(describe(finding, now), &remedies, since));
    }
    for record in recorded.into_values() {
        if record.condition.kind.is_observed_by_leader() {
            failures.push(ConditionView::new(record.condition, &[], Some(record.since)));
        }
    }
    Ok(failures)
}
