//! Applies commands to state, deterministically. The rules for each entity's commands are in that
//! entity's module.
//!
//! The caller sets a savepoint before each command, and rolls back to it after a rejection or an
//! error.

mod effects;
mod fenced;
#[cfg(test)]
mod tests;

use swell_records::{
    build::BuildAction,
    cluster::Cluster,
    command::{Action, Command, IDEMPOTENCY_KEY_BYTES_MAX, Outcome},
    data::DataAction,
    idempotency::{
        IDEMPOTENCY_KEY_AGE_MAX, IDEMPOTENCY_KEYS_MAX, IdempotencyKeyByTime, IdempotencyRecord,
    },
    placement::PlacementAction,
    rejection::{Rejection, RuleError},
    tables::{ReadTables, Record, Scan, Tables, TablesError, key, overlay::Overlay},
    task::TaskAction,
};
use swell_values::{
    check::{Check, is_enforced},
    digest::Digest,
    event_seq::EventSeq,
    principal::Principal,
    subject::Subject,
};

use crate::{
    artifact::release::uses::settle,
    authorization::weakening::PolicyChange,
    context::{Applied, Context, recording::RecordingTables},
    control_plane::lifecycle::impact::check_dependents,
    workload::data::clones,
    workload::data_at_risk::StopCheck,
};

pub use self::effects::effects;

/// Maximum number of expired answers that one command removes.
const KEYS_FORGOTTEN_AT_ONCE: usize = 4;

/// Applies `command` as part of the log entry at `first.index`, and numbers its events from
/// `first`.
///
/// # Errors
/// [`RuleError::Rejected`] with the reason, or [`RuleError::Tables`] when state cannot be read or
/// written. In both cases the caller must undo everything that this call wrote.
pub fn apply<T: Tables>(
    tables: &mut T,
    first: EventSeq,
    command: &Command,
) -> Result<Applied, RuleError> {
    let cluster = Cluster::load(tables)?;
    if let Some(idempotency_key) = &command.idempotency_key {
        let length_fits = (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&idempotency_key.len());
        if !length_fits || idempotency_key.chars().any(char::is_control) {
            let why =
                format!("it must have between 1 and {IDEMPOTENCY_KEY_BYTES_MAX} printable bytes");
            return Err(Rejection::Invalid { what: "idempotency key".into(), why }.into());
        }
        if let Some(answer) = tables.get::<IdempotencyRecord>(&key(idempotency_key.as_str()))? {
            let outcome = answer.replay(command.fingerprint)?;
            return Ok(Applied { outcome, events: Vec::new(), changes: Vec::new() });
        }
    }

    if let Some(sent) =
        command.epoch.filter(|sent| *sent != cluster.epoch && is_enforced(Check::Epoch))
    {
        return Err(Rejection::StaleEpoch { sent, now: cluster.epoch }.into());
    }

    let mut recording = RecordingTables::new(tables);
    let mut context = Context::new(&mut recording, cluster, command, first);
    let policy_change = PolicyChange::of(context.tables, command.action.plain())?;
    // Only the leader's actors have an epoch. They name a person only as the cause of their work.
    if command.epoch.is_none() {
        crate::authorization::permissions::check(
            context.tables,
            &command.principal,
            &command.action,
        )?;
    }
    let stops = StopCheck::begin(context.tables, &command.action)?;
    let subject = dispatch(&mut context, &command.action)?;
    stops.finish(context.tables)?;
    if let Some(change) = policy_change {
        change.finish(&mut context)?;
    }

    let at = context.steady;
    let mut applied = context.finish(subject)?;
    settle(&mut recording, at)?;
    applied.changes = recording.into_changes();
    if let Some(idempotency_key) = &command.idempotency_key {
        remember(tables, idempotency_key, command.fingerprint, &applied.outcome)?;
    }
    Ok(applied)
}

/// Applies `action` without keeping anything that it writes.
///
/// # Errors
/// The errors that [`apply`] would return now.
pub fn dry_run<T: ReadTables>(
    tables: &T,
    action: Action,
    principal: Principal,
    if_revision: Option<u64>,
) -> Result<(), RuleError> {
    tried(tables, action, principal, if_revision).map(drop)
}

/// The state as it would be after `action`.
pub(crate) fn tried<T: ReadTables>(
    tables: &T,
    action: Action,
    principal: Principal,
    if_revision: Option<u64>,
) -> Result<Overlay<'_, T>, RuleError> {
    let cluster = Cluster::load(tables)?;
    let at = cluster.clock.real();
    let monotonic = Default::default();
    let command = Command {
        action,
        principal,
        at,
        monotonic,
        idempotency_key: None,
        fingerprint: None,
        epoch: None,
        if_revision,
    };

    let mut after = Overlay::new(tables);
    apply(&mut after, EventSeq { index: cluster.last_event.index + 1, ordinal: 0 }, &command)?;
    Ok(after)
}

fn dispatch<T: Tables>(
    context: &mut Context<'_, T>,
    action: &Action,
) -> Result<Subject, RuleError> {
    crate::workload::accessory::refusals::check_action(action)?;
    crate::workload::data::apply::check_action(context.tables, action)?;
    check_dependents(context.tables, action)?;
    crate::control_plane::detachment::rules::check_action(context.tables, action)?;
    match action {
        Action::Cluster(action) => crate::control_plane::cluster::apply::apply(context, action),
        Action::Destination(action) => crate::control_plane::destination::apply(context, action),
        Action::Server(action) => crate::control_plane::server::apply::apply(context, action),
        Action::Token(action) => crate::authentication::token::apply::apply(context, action),
        Action::Identity(action) => crate::authentication::identity::apply::apply(context, action),
        Action::Secret(action) => crate::workload::secret::apply::apply(context, action),
        Action::Person(action) => crate::authentication::person::apply::apply(context, action),
        Action::Repository(action) => crate::source::repository::apply::apply(context, action),
        Action::Pipeline(action) => crate::source::pipeline::apply::apply(context, action),
        Action::Trigger(action) => crate::source::trigger::apply::apply(context, action),
        Action::Build(action @ BuildAction::Assign { build, .. }) => {
            let subject = crate::build::apply::apply(context, action)?;
            clones::rehearsal::prepare(context, &context.build(*build)?)?;
            Ok(subject)
        }
        Action::Build(action) => crate::build::apply::apply(context, action),
        Action::Cache(action) => crate::build::cache::apply::apply(context, action),
        Action::Artifact(action) => crate::artifact::release::apply::apply(context, action),
        Action::Certificate(action) => crate::network::certificate::apply::apply(context, action),
        Action::Image(action) => crate::artifact::image::apply::apply(context, action),
        Action::Registry(action) => crate::artifact::image::registries::apply(context, action),
        Action::Archive(action) => crate::control_plane::archive::apply::apply(context, action),
        Action::Environment(action) => crate::fleet::environment_apply::apply(context, action),
        Action::Fleet(action) => crate::fleet::apply::apply(context, action),
        Action::Rollout(action) => crate::rollout::apply::apply(context, action),
        Action::Restore(action) => crate::control_plane::restore::apply::apply(context, action),
        Action::Team(action) => crate::authorization::team::apply::apply(context, action),
        Action::Task(action @ TaskAction::End { id, .. }) => {
            let subject = crate::workload::task::apply::apply(context, action)?;
            crate::workload::data::advance::after_task(context, *id)?;
            Ok(subject)
        }
        Action::Task(action) => crate::workload::task::apply::apply(context, action),
        Action::Protection(action) => {
            crate::authorization::protection::apply::apply(context, action)
        }
        Action::Placement(action) => {
            let subject = crate::workload::placement::apply::apply(context, action)?;
            if let PlacementAction::Move(request) = action {
                fenced::follow_move(context, &request.deployment)?;
                crate::workload::data::apply::after_rebinding(context, request)?;
            }
            Ok(subject)
        }
        Action::Data(action @ DataAction::Report { volume, .. }) => {
            let subject = crate::workload::data::apply::apply(context, action)?;
            clones::apply::follow(context, &volume.deployment.owner())?;
            Ok(subject)
        }
        Action::Data(action) => crate::workload::data::apply::apply(context, action),
        Action::Clone(action) => clones::apply::apply(context, action),
        Action::Domain(action) => crate::network::domain::apply::apply(context, action),
        Action::Flag(action) => crate::workload::flag::apply::apply(context, action),
        Action::AllowDataLoss(action) => {
            context.allows_data_loss = true;
            dispatch(context, action)
        }
    }
}

/// Stores the answer for retries, and removes a few stored answers that have expired or exceed the
/// limit.
fn remember<T: Tables>(
    tables: &mut T,
    idempotency_key: &str,
    fingerprint: Option<Digest>,
    outcome: &Outcome,
) -> Result<(), TablesError> {
    let mut cluster = Cluster::load(tables)?;
    let at = cluster.clock.now;
    tables.put(&IdempotencyRecord {
        key: idempotency_key.to_owned(),
        fingerprint,
        at,
        outcome: outcome.clone(),
    })?;

    tables.put(&IdempotencyKeyByTime { at, key: idempotency_key.to_owned() })?;
    cluster.idempotency_key_count += 1;
    for old in tables.scan::<IdempotencyKeyByTime>(&Scan::all(), KEYS_FORGOTTEN_AT_ONCE)? {
        if at.since(old.at) <= IDEMPOTENCY_KEY_AGE_MAX
            && cluster.idempotency_key_count <= IDEMPOTENCY_KEYS_MAX
        {
            break;
        }
        tables.delete::<IdempotencyRecord>(&key(old.key.as_str()))?;
        tables.delete::<IdempotencyKeyByTime>(&old.key())?;
        cluster.idempotency_key_count -= 1;
    }
    tables.put(&cluster)
}
