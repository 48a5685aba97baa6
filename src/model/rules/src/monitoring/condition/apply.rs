//! Records conditions. A repeated command appends no second event, so that a change of leader
//! notifies nobody twice.

use swell_records::{
    condition::{Condition, RecordedCondition},
    event::{DataKey, EventKind},
    rejection::RuleError,
    tables::{Tables, key},
};
use swell_values::{subject::Subject, units::Timestamp};

use crate::context::{Context, Draft};

/// The most causes of which one condition notifies.
const CAUSES_TOLD_MAX: usize = 4;

/// Writes the records of `present`, and deletes those with the ids in `ended`.
pub(crate) fn record<T: Tables>(
    context: &mut Context<'_, T>,
    present: &[Condition],
    ended: &[String],
) -> Result<Subject, RuleError> {
    for condition in present {
        match context.tables.get(&key(condition.id.as_str()))? {
            Some(recorded) => update(context, recorded, condition)?,
            None => begin(context, condition)?,
        }
    }

    for id in ended {
        end(context, id)?;
    }
    Ok(Subject::Cluster)
}

fn begin<T: Tables>(context: &mut Context<'_, T>, condition: &Condition) -> Result<(), RuleError> {
    announce(context, EventKind::ConditionBegun, condition);

    let recorded = RecordedCondition {
        condition: condition.clone(),
        since: Timestamp(context.wall.0.saturating_sub(condition.kind.grace().0)),
        worst_kind: condition.kind,
        worst_count: condition.count,
        told_causes: Vec::from_iter(condition.cause.clone()),
    };
    Ok(context.tables.put(&recorded)?)
}

fn update<T: Tables>(
    context: &mut Context<'_, T>,
    mut recorded: RecordedCondition,
    condition: &Condition,
) -> Result<(), RuleError> {
    let told = &mut recorded.told_causes;
    let has_new_cause = told.len() < CAUSES_TOLD_MAX
        && condition.cause.as_ref().is_some_and(|cause| !told.contains(cause));
    if has_new_cause {
        told.extend(condition.cause.clone());
    }
    if has_new_cause
        || condition.kind < recorded.worst_kind
        || condition.count > recorded.worst_count
    {
        announce(context, EventKind::ConditionWorsened, condition);
    }

    recorded.worst_kind = recorded.worst_kind.min(condition.kind);
    recorded.worst_count = recorded.worst_count.max(condition.count);
    recorded.condition = condition.clone();
    Ok(context.tables.put(&recorded)?)
}

fn end<T: Tables>(context: &mut Context<'_, T>, id: &str) -> Result<(), RuleError> {
    let Some(recorded) = context.tables.get::<RecordedCondition>(&key(id))? else { return Ok(()) };

    let lasted = context.wall.since(recorded.since);
    event(context, EventKind::ConditionEnded, &recorded.condition)
        .data(DataKey::DurationMs, lasted.0);
    Ok(context.tables.delete::<RecordedCondition>(&key(id))?)
}

fn announce<T: Tables>(context: &mut Context<'_, T>, kind: EventKind, condition: &Condition) {
    event(context, kind, condition)
        .why_given(condition.detail.as_ref())
        .data(DataKey::Remedy, &condition.remedy);
}

fn event<'c, T: Tables>(
    context: &'c mut Context<'_, T>,
    kind: EventKind,
    condition: &Condition,
) -> &'c mut Draft {
    let event = context.event(condition.subject.clone(), kind);
    if let Some(pipeline) = &condition.pipeline {
        event.data(DataKey::Pipeline, pipeline);
    }
    event
        .data(DataKey::Condition, &condition.id)
        .data(DataKey::Kind, condition.kind.name())
        .data(DataKey::Summary, &condition.summary)
}
