//! Applies commands on runners. Labels decide which code and secrets a runner receives, so only an
//! admin assigns them. A runner cannot claim a label itself.

use std::collections::BTreeMap;

use swell_records::{
    build::{Resources, Runner, RunnerInfo, RunnerLoad, SingleUse},
    event::EventKind,
    pipeline::Pipeline,
    rejection::{Rejection, RuleError},
    tables::{Tables, key},
    token::{JoinTerms, Token, grant::joined_labels},
};
use swell_values::{
    ids::{RunnerName, TokenId},
    principal::Role,
    subject::Subject,
    units::Timestamp,
};

use crate::{
    authentication::token::{admission::revoked_holder, apply::revoke},
    context::{Context, invalid},
    workload::labels::{check_labels, check_property},
};

/// Maximum number of pipelines in [`Runner::recent`].
const RECENT_MAX: usize = 32;

/// The labels that are derived from a runner's machine.
const OS: &str = "os";
const ARCH: &str = "arch";

fn new_runner(name: RunnerName, registered_at: Timestamp) -> Runner {
    let labels = BTreeMap::new();
    let recent = BTreeMap::new();
    Runner {
        name,
        resources: Resources::NONE,
        labels,
        is_pooled: false,
        is_launcher: false,
        once: None,
        is_drained: false,
        recent,
        registered_at,
    }
}

fn existing<T: Tables>(context: &Context<'_, T>, name: &RunnerName) -> Result<Runner, RuleError> {
    context
        .tables
        .get(&key(name.as_str()))?
        .ok_or_else(|| Rejection::NotFound(Subject::Runner(name.clone())).into())
}

fn check_given(labels: &BTreeMap<String, String>) -> Result<(), RuleError> {
    if labels.contains_key(OS) || labels.contains_key(ARCH) {
        return Err(invalid(
            "labels",
            "`os` and `arch` are detected on the runner's machine and cannot be set",
        ));
    }
    check_labels(labels)
}

/// The labels that a runner gets when it joins with these terms.
pub(crate) fn granted_labels(terms: &JoinTerms) -> Result<BTreeMap<String, String>, RuleError> {
    let mut labels = BTreeMap::new();
    for (name, values) in &terms.labels {
        let Some(value) = values.first().filter(|value| values.len() == 1 && *value != "*") else {
            return Err(invalid(
                "labels",
                "runners get the labels of their join token, so each needs exactly one value",
            ));
        };
        labels.insert(name.clone(), value.clone());
    }
    check_given(&labels)?;
    Ok(labels)
}

/// Gives a joining runner the labels of its join token. The runner inherits nothing from a former
/// runner of the same name. `once` is the runner's key if it is a single-use runner.
pub(crate) fn join<T: Tables>(
    context: &mut Context<'_, T>,
    name: RunnerName,
    terms: &JoinTerms,
    once: Option<TokenId>,
) -> Result<(), RuleError> {
    let labels = granted_labels(terms)?;
    // Attempts are assigned by runner name, so the single-use runner would get the former runner's
    // attempts in addition to its own.
    if once.is_some() && context.tables.get::<RunnerLoad>(&key(name.as_str()))?.is_some() {
        return Err(Rejection::RunnerInUse(Subject::Runner(name)).into());
    }

    let once = once.map(|key| SingleUse { key, is_used: false });
    if once.is_some()
        || !labels.is_empty()
        || context.tables.get::<Runner>(&key(name.as_str()))?.is_some()
    {
        context.tables.put(&Runner { labels, once, ..new_runner(name, context.at) })?;
    }
    Ok(())
}

pub(crate) fn register<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RunnerName,
    info: &RunnerInfo,
) -> Result<Subject, RuleError> {
    check_property(ARCH, &info.arch)?;
    let kept: Option<Runner> = context.tables.get(&key(name.as_str()))?;
    // A session that was opened just before the revocation must not bring a removed single-use
    // runner back as an ordinary runner.
    if kept.is_none()
        && let Some(token) = revoked_holder(&*context.tables, Role::Runner, name.as_str())?
    {
        return Err(Rejection::TokenRevoked(Subject::Token(token)).into());
    }

    let known = kept.clone().unwrap_or_else(|| new_runner(name.clone(), context.at));
    // A single-use runner executes untrusted code, so it must not be able to take over the role of
    // its launcher.
    let may_scale = known.once.is_none();
    let is_pooled = info.is_pooled && may_scale;
    let is_launcher = info.is_launcher && may_scale;
    let mut runner = Runner { resources: info.resources, is_pooled, is_launcher, ..known };
    runner
        .labels
        .extend([(OS.to_owned(), "linux".to_owned()), (ARCH.to_owned(), info.arch.clone())]);

    let subject = Subject::Runner(name.clone());
    if kept.as_ref() != Some(&runner) {
        context.tables.put(&runner)?;
        context.event(subject.clone(), EventKind::RunnerRegistered);
    }
    Ok(subject)
}

pub(crate) fn edit<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RunnerName,
    labels: Option<&BTreeMap<String, String>>,
    is_drained: Option<bool>,
) -> Result<Subject, RuleError> {
    let settings = |runner: &Runner| {
        [("labels", joined_labels(&runner.labels)), ("drained", runner.is_drained.to_string())]
    };
    let mut runner = existing(context, name)?;
    let before = settings(&runner);
    if let Some(labels) = labels {
        check_given(labels)?;
        runner.labels.retain(|label, _| label == OS || label == ARCH);
        runner.labels.extend(labels.clone());
    }

    runner.is_drained = is_drained.unwrap_or(runner.is_drained);
    let subject = Subject::Runner(name.clone());
    if context.edited(&subject, EventKind::RunnerEdited, before, settings(&runner)) {
        context.tables.put(&runner)?;
    }
    Ok(subject)
}

pub(crate) fn remove<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RunnerName,
) -> Result<Subject, RuleError> {
    let runner = existing(context, name)?;
    let subject = Subject::Runner(name.clone());
    if context.tables.get::<RunnerLoad>(&key(name.as_str()))?.is_some() {
        return Err(Rejection::RunnerInUse(subject).into());
    }
    context.tables.delete::<Runner>(&key(name.as_str()))?;
    context.event(subject.clone(), EventKind::RunnerRemoved);
    if let Some(once) = runner.once
        && let Some(token) = context.tables.get::<Token>(&key(once.key.0))?
    {
        revoke(context, token, None)?;
    }
    Ok(subject)
}

/// Removes and revokes a single-use runner whose attempt has ended. The command that ends an
/// attempt refers to the log and the artifact, so both are already stored.
pub(crate) fn retire_if_used<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RunnerName,
) -> Result<(), RuleError> {
    let runner: Option<Runner> = context.tables.get(&key(name.as_str()))?;
    if runner.and_then(|runner| runner.once).is_some_and(|once| once.is_used) {
        remove(context, name)?;
    }
    Ok(())
}

/// Checks that a runner may take a build of `pipeline`, and records the assignment.
pub(crate) fn record_assignment<T: Tables>(
    context: &mut Context<'_, T>,
    name: &RunnerName,
    pipeline: &Pipeline,
) -> Result<(), RuleError> {
    let mut runner = existing(context, name)?;
    if runner.is_drained || !pipeline.scheduling.selects(&runner.labels) {
        return Err(invalid(
            "runner",
            "the runner is drained, or lacks a label that the pipeline requires",
        ));
    }
    if !runner.takes_builds() {
        return Err(invalid(
            "runner",
            "the runner only launches other runners, or is a single-use runner that was already \
             used",
        ));
    }
    if let Some(once) = &mut runner.once {
        once.is_used = true;
    }

    runner.recent.insert(pipeline.name.clone(), context.at);
    if runner.recent.len() > RECENT_MAX
        && let Some(oldest) =
            runner.recent.iter().min_by_key(|(_, at)| **at).map(|(oldest, _)| oldest.clone())
    {
        runner.recent.remove(&oldest);
    }
    Ok(context.tables.put(&runner)?)
}
