//! Keeps a removed target out until a person lets it join again. Its machine may still run what it
//! ran, including data that has a new home by now.

use swell_records::{
    event::EventKind,
    fleet::RemovedTarget,
    rejection::{Rejection, RuleError},
    tables::{Tables, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::TargetName,
    subject::Subject,
};

use crate::{context::Context, workload::fence};

/// Bars the name of a target that is being removed. An agent's credential is valid for one name
/// only, so this bars the credential too.
pub(super) fn bar<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
    index: Option<u32>,
) -> Result<(), RuleError> {
    let generation = context.cluster.generation;
    Ok(context.tables.put(&RemovedTarget {
        name: name.clone(),
        index,
        generation,
        is_admitted: false,
    })?)
}

pub(super) fn admit<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
) -> Result<Subject, RuleError> {
    let subject = Subject::Target(name.clone());
    let Some(removed) = context.tables.get::<RemovedTarget>(&key(name.as_str()))? else {
        return Err(Rejection::NotRemoved(name.clone()).into());
    };
    if !removed.is_admitted {
        context.tables.put(&RemovedTarget { is_admitted: true, ..removed })?;
        context.event(subject.clone(), EventKind::TargetAdmitted);
    }
    Ok(subject)
}

/// Rejects a name that is barred.
pub(super) fn check_name<T: Tables>(
    context: &Context<'_, T>,
    name: &TargetName,
) -> Result<(), RuleError> {
    let Some(removed) = context.tables.get::<RemovedTarget>(&key(name.as_str()))? else {
        return Ok(());
    };
    if removed.is_admitted || !is_enforced(Check::RemovedStaysOut) {
        return Ok(());
    }

    // A restored cluster cannot know whether a person admitted the target after the backup. Its
    // agent may serve users again, and must not take the refusal as a reason to stop.
    if removed.generation != context.cluster.generation {
        return Err(Rejection::RemovedBeforeRestore(removed.name).into());
    }
    Err(Rejection::TargetRemoved(removed.name).into())
}

/// Fences the new target `index`, if a removed target had its name.
pub(super) fn note_return<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
    index: u32,
) -> Result<(), RuleError> {
    let Some(removed) = context.tables.get::<RemovedTarget>(&key(name.as_str()))? else {
        return Ok(());
    };
    context.tables.delete::<RemovedTarget>(&key(name.as_str()))?;
    fence::around_returned_target(context, removed.index, index)
}
