//! Applies the commands with which a person takes instances off a target: a drain, and a change of
//! labels. Both are rejected if a service would go down, unless the person accepts that.

use std::collections::BTreeMap;

use swell_records::{
    event::EventKind,
    fleet::{CACHE_LABEL, Environment, Target, attributes::put_target, is_member},
    rejection::{InvalidValue, RuleError},
    tables::{ReadTables, SCAN_RECORDS_MAX, Scan, Tables, TablesError},
    token::grant::joined_labels,
};
use swell_values::{
    ids::TargetName,
    subject::Subject,
    text::{TEXT_BYTES_MAX, cut},
};

use super::join_apply::enter_environments;
use crate::{
    context::Context,
    workload::{
        labels::check_labels,
        placement::{departures, outage::OutageCheck},
    },
};

pub(super) fn drain<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
    why: Option<&String>,
    allow_outage: bool,
) -> Result<Subject, RuleError> {
    let mut target = context.target(name)?;
    let subject = Subject::Target(name.clone());
    context.check_revision(&subject, target.revision)?;
    if target.is_drained {
        if allow_outage {
            leave_at_once(context, target.index)?;
        }
        return Ok(subject);
    }
    let check = OutageCheck::begin(context.tables, &target)?;

    let reason = why.or(target.cordoned.as_ref()).map(|why| cut(why, TEXT_BYTES_MAX));
    target.keeps_traffic = target.cordoned.is_none();
    target.cordoned = Some(reason.unwrap_or_default());
    target.is_drained = true;
    target.revision = context.index;
    put_target(context.tables, &target)?;
    context.event(subject.clone(), EventKind::TargetDrained).why_given(why);

    for mut environment in environments_of(context.tables, target.index)? {
        departures::begin(context, &mut environment, target.index)?;
    }
    if !allow_outage {
        check.finish(context.tables)?;
    }
    Ok(subject)
}

pub(super) fn relabel<T: Tables>(
    context: &mut Context<'_, T>,
    name: &TargetName,
    changes: &BTreeMap<String, Option<String>>,
    allow_outage: bool,
) -> Result<Subject, RuleError> {
    let before = context.target(name)?;
    let subject = Subject::Target(name.clone());
    context.check_revision(&subject, before.revision)?;
    let labels = changed_labels(&before, changes)?;
    if labels == before.info.labels {
        return Ok(subject);
    }
    let check = OutageCheck::begin(context.tables, &before)?;

    let mut target = before.clone();
    target.joined_labels = Some(before.claimed_info().labels).filter(|joined| *joined != labels);
    target.info.labels = labels;
    target.revision = context.index;
    put_target(context.tables, &target)?;
    context
        .event(subject.clone(), EventKind::TargetRelabeled)
        .moved(joined_labels(&before.info.labels), joined_labels(&target.info.labels));

    enter_environments(context, &target, Some(&before.info))?;
    for environment in environments_of(context.tables, target.index)? {
        departures::settle(context, &environment.name)?;
    }
    if !allow_outage {
        check.finish(context.tables)?;
    }
    Ok(subject)
}

fn changed_labels(
    target: &Target,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<BTreeMap<String, String>, RuleError> {
    if changes.contains_key(CACHE_LABEL) {
        return Err(InvalidValue::CacheLabel.into());
    }
    let mut labels = target.info.labels.clone();
    for (name, value) in changes {
        match value {
            Some(value) => labels.insert(name.clone(), value.clone()),
            None => labels.remove(name),
        };
    }
    check_labels(&labels)?;
    Ok(labels)
}

/// Takes a target out of all environments without waiting for replacements.
pub(super) fn leave_at_once<T: Tables>(
    context: &mut Context<'_, T>,
    target: u32,
) -> Result<(), RuleError> {
    for mut environment in environments_of(context.tables, target)? {
        departures::finish(context, &mut environment, &[target].into())?;
    }
    Ok(())
}

fn environments_of<T: ReadTables>(
    tables: &T,
    target: u32,
) -> Result<Vec<Environment>, TablesError> {
    let mut environments = Vec::new();
    for environment in tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        if is_member(tables, &environment.name, target)? {
            environments.push(environment);
        }
    }
    Ok(environments)
}
