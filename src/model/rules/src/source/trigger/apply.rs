//! Applies commands on forges and triggers, and keeps triggers in step with their pipelines.

use swell_records::{
    event::EventKind,
    pipeline::{Address, Pipeline, Source, Transport},
    rejection::{Rejection, RuleError},
    tables::{Record, Scan, Tables, TablesError, key},
    trigger::{
        FORGES_MAX, Forge, Provider, Trigger, TriggerAction, TriggerByRepository, TriggerSettings,
        status::PendingStatus,
    },
};
use swell_values::{ids::PipelineName, subject::Subject, text::cut, units::Millis};

use crate::context::{Context, invalid};

const POLL_MIN: Millis = Millis::from_secs(5);
const POLL_MAX: Millis = Millis::from_secs(86_400);
const OPEN_PULL_REQUESTS_MAX: usize = 100;
const FAILURE_BYTES_MAX: usize = 1000;
const WORD_BYTES_MAX: usize = 255;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &TriggerAction,
) -> Result<Subject, RuleError> {
    match action {
        TriggerAction::SetForge(forge) => set_forge(context, forge),
        TriggerAction::RemoveForge { name } => {
            let subject = Subject::Forge(name.clone());
            let forge: Forge = context
                .tables
                .get(&key(name.as_str()))?
                .ok_or_else(|| Rejection::NotFound(subject.clone()))?;
            context.tables.delete::<Forge>(&forge.key())?;
            context.event(subject.clone(), EventKind::ForgeRemoved);
            match_pipelines(context, &[&forge])?;
            Ok(subject)
        }
        TriggerAction::Set { pipeline, settings } => set(context, pipeline, settings),
        TriggerAction::Deliver { pipelines, pull_request } => {
            let index = context.index;
            let at = context.at;
            for pipeline in pipelines {
                update(context, pipeline, |trigger| {
                    trigger.requested = index;
                    trigger.delivered_at = Some(at);
                    if !trigger.settings.forks {
                        return;
                    }
                    let Some(named) = pull_request else {
                        return;
                    };
                    let open = &mut trigger.open_pull_requests;
                    open.retain(|number| *number != named.number);
                    if named.is_open && named.is_of_fork {
                        open.push(named.number);
                    }
                    open.drain(..open.len().saturating_sub(OPEN_PULL_REQUESTS_MAX));
                })?;
            }
            Ok(Subject::Cluster)
        }
        TriggerAction::RecordListing { pipeline, default_ref, pull_requests_after } => {
            update(context, pipeline, |trigger| {
                trigger.default_ref = default_ref.clone();
                trigger.poll_failure = None;
                trigger.pull_requests_after =
                    if trigger.settings.forks { *pull_requests_after } else { None };
            })
        }
        TriggerAction::RecordPollFailure { pipeline, why } => {
            if context
                .tables
                .get::<Trigger>(&key(pipeline.as_str()))?
                .is_some_and(|trigger| trigger.poll_failure.is_none())
            {
                context
                    .event(Subject::Pipeline(pipeline.clone()), EventKind::PipelinePollFailed)
                    .why(why);
            }
            update(context, pipeline, |trigger| {
                trigger.poll_failure = Some(cut(why, FAILURE_BYTES_MAX))
            })
        }
        TriggerAction::RecordStatuses { pipeline, done, failure } => {
            for status in done {
                if context.tables.get::<PendingStatus>(&status.key())?.as_ref() == Some(status) {
                    context.tables.delete::<PendingStatus>(&status.key())?;
                }
            }
            update(context, pipeline, |trigger| {
                trigger.status_failure = failure.as_ref().map(|why| cut(why, FAILURE_BYTES_MAX))
            })
        }
    }
}

fn update<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &PipelineName,
    change: impl FnOnce(&mut Trigger),
) -> Result<Subject, RuleError> {
    if let Some(mut trigger) = context.tables.get::<Trigger>(&key(pipeline.as_str()))? {
        change(&mut trigger);
        context.tables.put(&trigger)?;
    }
    Ok(Subject::Pipeline(pipeline.clone()))
}

fn set_forge<T: Tables>(context: &mut Context<'_, T>, forge: &Forge) -> Result<Subject, RuleError> {
    check_forge(forge)?;
    let before: Option<Forge> = context.tables.get(&forge.key())?;
    if before.is_none()
        && context.tables.scan::<Forge>(&Scan::all(), FORGES_MAX)?.len() == FORGES_MAX
    {
        return Err(invalid(
            "name",
            format!("there are {FORGES_MAX} forges, which is the maximum; remove one"),
        ));
    }

    let shown = |forge: Option<&Forge>| {
        [
            ("provider", text(forge.map(|forge| forge.provider.name()))),
            ("url", text(forge.map(|forge| &forge.url))),
            ("owner", text(forge.and_then(|forge| forge.owner.as_ref()))),
            ("ssh_host", text(forge.and_then(|forge| forge.ssh_host.as_ref()))),
            ("api_url", text(forge.and_then(|forge| forge.api_url.as_ref()))),
            ("hook_secret", text(forge.and_then(|forge| forge.hook_secret.as_ref()))),
            ("token_secret", text(forge.and_then(|forge| forge.token_secret.as_ref()))),
        ]
    };

    let subject = Subject::Forge(forge.name.clone());
    context.edited(&subject, EventKind::ForgeEdited, shown(before.as_ref()), shown(Some(forge)));
    context.tables.put(forge)?;
    match_pipelines(context, &[before.as_ref().unwrap_or(forge), forge])?;
    Ok(subject)
}

fn text(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "none".to_owned(), |value| value.to_string())
}

fn check_forge(forge: &Forge) -> Result<(), RuleError> {
    let is_web = |url: &String| {
        url.parse::<Address>()
            .is_ok_and(|url| matches!(url.transport(), Transport::Https | Transport::Http))
    };
    for (what, url) in [("url", Some(&forge.url)), ("api_url", forge.api_url.as_ref())] {
        if !url.is_none_or(is_web) {
            return Err(invalid(
                what,
                "write an address without credentials, such as `https://git.example`",
            ));
        }
    }

    let is_part = |part: &str| {
        !part.is_empty() && part.chars().all(|c| c.is_alphanumeric() || "._-~".contains(c))
    };
    for (what, word, example) in
        [("owner", &forge.owner, "team"), ("ssh_host", &forge.ssh_host, "ssh.git.example")]
    {
        if word
            .as_ref()
            .is_some_and(|word| word.len() > WORD_BYTES_MAX || !word.split('/').all(is_part))
        {
            return Err(invalid(what, format!("write a name such as `{example}`")));
        }
    }

    if forge.provider == Provider::Gogs && forge.token_secret.is_some() {
        return Err(invalid("token_secret", "Gogs has no commit statuses, so it needs no token"));
    }
    Ok(())
}

/// Recomputes the forge of each pipeline whose repository is on one of the `changed` forges.
fn match_pipelines<T: Tables>(
    context: &mut Context<'_, T>,
    changed: &[&Forge],
) -> Result<(), TablesError> {
    let mut pipelines = Vec::new();
    context.tables.for_each(Scan::all(), |pipeline: Pipeline| {
        if matches!(&pipeline.source, Source::Remote(url) if changed.iter().any(|forge| forge.repository_at(url).is_some())) {
            pipelines.push(pipeline);
        }
    })?;
    pipelines.iter().try_for_each(|pipeline| store(context, pipeline, |_| {}))
}

fn set<T: Tables>(
    context: &mut Context<'_, T>,
    name: &PipelineName,
    settings: &TriggerSettings,
) -> Result<Subject, RuleError> {
    let pipeline = context.pipeline(name)?;
    let subject = Subject::Pipeline(name.clone());
    if matches!(pipeline.source, Source::Hosted(_)) {
        return Err(invalid(
            "pipeline",
            "its repository is hosted here, so it builds every push without a trigger",
        ));
    }

    if settings.poll.is_some_and(|poll| !(POLL_MIN..=POLL_MAX).contains(&poll)) {
        return Err(invalid("poll", format!("it must be between {POLL_MIN} and {POLL_MAX}")));
    }
    let shown = |of: &TriggerSettings| {
        [
            ("poll", text(of.poll)),
            ("hook_secret", text(of.hook_secret.as_ref())),
            ("forks", of.forks.to_string()),
        ]
    };

    let before = context
        .tables
        .get::<Trigger>(&pipeline.key())?
        .map(|trigger| trigger.settings)
        .unwrap_or_default();
    context.edited(&subject, EventKind::PipelineEdited, shown(&before), shown(settings));
    store(context, &pipeline, |trigger| {
        trigger.settings = settings.clone();
        if !settings.forks {
            trigger.pull_requests_after = None;
            trigger.open_pull_requests = Vec::new();
        }
    })?;
    Ok(subject)
}

/// Creates a fresh trigger for a pipeline that is new or has a new source. Only the old trigger's
/// settings are kept.
pub(crate) fn follow_source<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
) -> Result<(), TablesError> {
    let settings = take(context.tables, &pipeline.name)?
        .map(|(trigger, _)| trigger.settings)
        .unwrap_or_default();
    store(context, pipeline, |trigger| trigger.settings = settings)
}

/// Deletes the trigger of a removed pipeline, or moves it to the `successor` of a renamed one.
pub(crate) fn hand_over<T: Tables>(
    tables: &mut T,
    name: &PipelineName,
    successor: Option<&PipelineName>,
) -> Result<(), TablesError> {
    let Some((trigger, statuses)) = take(tables, name)? else { return Ok(()) };
    let Some(to) = successor else { return Ok(()) };
    put(tables, &Trigger { pipeline: to.clone(), ..trigger }, statuses)
}

/// Applies `change` to the trigger of `pipeline` and stores it, linked to the most specific forge
/// that hosts the repository. A pipeline with neither a forge nor trigger settings gets no trigger.
fn store<T: Tables>(
    context: &mut Context<'_, T>,
    pipeline: &Pipeline,
    change: impl FnOnce(&mut Trigger),
) -> Result<(), TablesError> {
    let Source::Remote(url) = &pipeline.source else { return Ok(()) };
    let new = || (Trigger::new(pipeline.name.clone(), TriggerSettings::default()), Vec::new());
    let (mut trigger, mut statuses) = take(context.tables, &pipeline.name)?.unwrap_or_else(new);
    change(&mut trigger);

    let forges: Vec<Forge> = context.tables.scan(&Scan::all(), FORGES_MAX)?;
    let found = forges.iter().filter_map(|forge| Some((forge, forge.repository_at(url)?)));
    let found = found.max_by_key(|(forge, _)| {
        (forge.url.trim_end_matches('/').len(), forge.owner.as_ref().map(String::len))
    });
    if found.as_ref().is_none_or(|(forge, _)| forge.token_secret.is_none()) {
        statuses = Vec::new();
        trigger.status_failure = None;
    }

    trigger.forge = found.map(|(forge, repository)| (forge.name.clone(), repository));
    trigger.requested = context.index;
    if trigger.forge.is_none() && trigger.settings == TriggerSettings::default() {
        return Ok(());
    }
    put(context.tables, &trigger, statuses)
}

fn put<T: Tables>(
    tables: &mut T,
    trigger: &Trigger,
    statuses: Vec<PendingStatus>,
) -> Result<(), TablesError> {
    trigger.by_repository().iter().try_for_each(|entry| tables.put(entry))?;
    statuses.into_iter().try_for_each(|status| {
        tables.put(&PendingStatus { pipeline: trigger.pipeline.clone(), ..status })
    })?;
    tables.put(trigger)
}

/// Deletes a trigger and its pending statuses, and returns them. The statuses cover at most one
/// day.
fn take<T: Tables>(
    tables: &mut T,
    name: &PipelineName,
) -> Result<Option<(Trigger, Vec<PendingStatus>)>, TablesError> {
    let Some(trigger) = tables.get::<Trigger>(&key(name.as_str()))? else { return Ok(None) };
    tables.delete::<Trigger>(&trigger.key())?;
    trigger
        .by_repository()
        .iter()
        .try_for_each(|entry| tables.delete::<TriggerByRepository>(&entry.key()))?;
    let mut statuses = Vec::new();
    tables.for_each(Scan::prefix(trigger.key()), |status: PendingStatus| statuses.push(status))?;
    statuses.iter().try_for_each(|status| tables.delete::<PendingStatus>(&status.key()))?;
    Ok(Some((trigger, statuses)))
}
