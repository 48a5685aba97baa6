//! Applies the commands that protect an environment, and those that admit a rollout to it.

use swell_records::{
    event::{DataKey, EventKind},
    fleet::Environment,
    protection::{
        FreezeWindow, Period, Protection, ProtectionAction, ProtectionRejection, Statement,
    },
    rejection::{RefusedStep, Rejection, RuleError},
    rollout::{BlockReason, RolloutHead, RolloutState},
    tables::{SCAN_RECORDS_MAX, Scan, Tables},
    token::grant::joined,
};
use swell_values::{
    ids::{EnvironmentName, RolloutId},
    principal::is_user,
    subject::Subject,
    text::{TEXT_BYTES_MAX, cut},
    units::Millis,
};

use crate::{
    authorization::{
        policy::{check_approver, could_be_anyone, freeze, promotion_left, unmet_demand},
        shared_targets,
        weakening::is_stricter,
    },
    context::{Context, invalid},
    rollout::apply::{
        hold, request_hold,
        steps::{named_event, open_head, save_head},
    },
};

/// The most branches, approvers, operators or freeze windows of an environment.
const LISTED_MAX: usize = 64;
const APPROVALS_MAX: u32 = 10;

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &ProtectionAction,
) -> Result<Subject, RuleError> {
    match action {
        ProtectionAction::Protect { environment, protection, .. } => {
            protect(context, environment, protection)
        }
        ProtectionAction::AddWindow { environment, window, .. } => {
            add_window(context, environment, window)
        }
        ProtectionAction::RemoveWindow { environment, name, .. } => {
            let mut environment = context.environment(environment)?;
            let windows = &mut environment.policy.freeze_windows;
            let place = windows.iter().position(|window| window.name == *name);
            let window = windows.remove(place.ok_or_else(|| {
                invalid("name", "the environment has no freeze window of that name")
            })?);
            save(context, environment, EventKind::EnvironmentWindowRemoved, &window)
        }
        ProtectionAction::AdvanceWindow { environment, name, period, next } => {
            advance_window(context, environment, name, *period, *next)
        }
        ProtectionAction::Hold { environment, pipeline, why } => {
            request_hold(context, environment, pipeline, why.as_ref())
        }
        ProtectionAction::LiftHold { environment, pipeline } => {
            hold::lift(context, environment, pipeline)
        }
        ProtectionAction::Approve { rollout, why } => {
            let (mut rollout, environment) = waiting(context, *rollout, "an approval")?;
            check_approver(&environment, &rollout, &context.principal).map_err(Rejection::from)?;
            let name = &context.principal.name;
            if could_be_anyone(&*context.tables, name)? {
                return Err(ProtectionRejection::NoAccount(name.clone()).into());
            }
            rollout.clearance.approvals.push(statement(context, why.as_ref()));
            named_event(context, &rollout, EventKind::RolloutApproved).why_given(why.as_ref());
            save_head(context, rollout)
        }
        ProtectionAction::OverrideFreeze { rollout, why } => {
            let (mut rollout, environment) = waiting(context, *rollout, "the end of a freeze")?;
            if freeze(&environment, context.at).is_none() {
                return Err(ProtectionRejection::NotAwaited(
                    rollout.id,
                    "the end of a freeze".to_owned(),
                )
                .into());
            }
            if why.trim().is_empty() {
                return Err(invalid("why", "an override needs a reason that is not blank"));
            }
            rollout.clearance.freeze_override = Some(statement(context, Some(why)));
            named_event(context, &rollout, EventKind::RolloutFreezeOverridden).why(why);
            save_head(context, rollout)
        }
        ProtectionAction::RecordPromotion { rollout } => {
            let (mut rollout, environment) = waiting(context, *rollout, "its promotion")?;
            let left = promotion_left(
                context.tables,
                &environment,
                &context.release(&rollout.release)?,
                context.steady,
            )?;
            if left == Some(Millis(0))
                && rollout.clearance.promotion != environment.policy.protection.promotion
            {
                rollout.clearance.promotion.clone_from(&environment.policy.protection.promotion);
                named_event(context, &rollout, EventKind::RolloutPromotionMet);
                if let Some(BlockReason::Approval { missing, .. }) =
                    unmet_demand(&environment, &rollout)
                {
                    named_event(context, &rollout, EventKind::RolloutApprovalRequested)
                        .data(DataKey::Count, missing);
                }
            }
            save_head(context, rollout)
        }
    }
}

fn statement<T: Tables>(context: &Context<'_, T>, why: Option<&String>) -> Statement {
    Statement {
        by: context.principal.clone(),
        why: why.map(|why| cut(why, TEXT_BYTES_MAX)),
        at: context.at,
    }
}

/// Reads a rollout that has not begun, and its environment.
fn waiting<T: Tables>(
    context: &Context<'_, T>,
    id: RolloutId,
    what: &str,
) -> Result<(RolloutHead, Environment), RuleError> {
    if context.rollout_head(id)?.state != RolloutState::Blocked {
        return Err(ProtectionRejection::NotAwaited(id, what.to_owned()).into());
    }
    let rollout = open_head(context, id, RefusedStep::Start)?;
    let environment = context.environment(&rollout.environment)?;
    Ok((rollout, environment))
}

/// Takes a person out of all protections, so that the next holder of the name inherits nothing.
pub(crate) fn remove_person<T: Tables>(
    context: &mut Context<'_, T>,
    name: &str,
) -> Result<(), RuleError> {
    for mut environment in context.tables.scan::<Environment>(&Scan::all(), SCAN_RECORDS_MAX)? {
        let before = &environment.policy.protection;
        let after = without_person(before, name);
        let subject = Subject::Environment(environment.name.clone());
        if context.edited(
            &subject,
            EventKind::EnvironmentEdited,
            settings(before),
            settings(&after),
        ) {
            environment.policy.protection = after;
            environment.revision = context.index;
            context.tables.put(&environment)?;
        }
    }
    Ok(())
}

/// An empty list of approvers admits every developer, and an empty protection is none. In those
/// cases the person is replaced by a name that nobody can have.
fn without_person(before: &Protection, name: &str) -> Protection {
    let nobody = || format!("{name} (removed)");
    let mut after = before.clone();
    if after.approvers.remove(name) && after.approvers.is_empty() {
        after.approvers.insert(nobody());
    }
    if after.uploaders.remove(name) && !after.is_set() {
        after.uploaders.insert(nobody());
    }
    if after.operators.remove(name) && !after.is_set() {
        after.operators.insert(nobody());
    }
    after
}

fn protect<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    protection: &Protection,
) -> Result<Subject, RuleError> {
    let mut environment = context.environment(name)?;
    let subject = Subject::Environment(name.clone());
    context.check_revision(&subject, environment.revision)?;
    let Protection { branches, promotion, approvals, approvers, uploaders, operators, .. } =
        protection;
    let is_branch = |name: &String| {
        (1..=200).contains(&name.len()) && !name.chars().any(|c| c.is_control() || c == ' ')
    };
    if branches.len() > LISTED_MAX || !branches.iter().all(is_branch) {
        return Err(invalid(
            "branches",
            format!("name up to {LISTED_MAX} branches, such as `main` or `release/*`"),
        ));
    }

    // The name of a service account begins with its team.
    let is_name = |name: &String| name.splitn(2, '/').all(is_user);
    for (what, people) in
        [("approvers", approvers), ("uploaders", uploaders), ("operators", operators)]
    {
        if people.len() > LISTED_MAX || !people.iter().all(is_name) {
            return Err(invalid(
                what,
                format!("name up to {LISTED_MAX} people, by the names of their tokens"),
            ));
        }
    }

    let most = if approvers.is_empty() {
        APPROVALS_MAX
    } else {
        APPROVALS_MAX.min(approvers.len() as u32)
    };
    if *approvals > most {
        return Err(invalid("approvals", format!("at most {most} people could approve")));
    }
    if let Some(promotion) = promotion
        && context.environment(&promotion.from)?.name == *name
    {
        return Err(invalid("from", "an environment cannot promote from itself"));
    }

    if context.edited(
        &subject,
        EventKind::EnvironmentEdited,
        settings(&environment.policy.protection),
        settings(protection),
    ) {
        if is_stricter(&environment.policy.protection, protection) {
            environment.policy.generation = Some(context.index);
        }
        environment.policy.protection = protection.clone();
        shared_targets::check_members(context.tables, &environment)?;
        environment.revision = context.index;
        context.tables.put(&environment)?;
    }
    Ok(subject)
}

/// The requirements, formatted for events.
fn settings(protection: &Protection) -> [(&'static str, String); 7] {
    let Protection {
        branches,
        promotion,
        approvals,
        approvers,
        uploaders,
        operators,
        private_networks,
    } = protection;
    let promotion = promotion
        .as_ref()
        .map(|promotion| format!("{} for {}", promotion.from, promotion.healthy_for));
    [
        ("branches", joined(branches)),
        ("promotion", promotion.unwrap_or_default()),
        ("approvals", approvals.to_string()),
        ("approvers", joined(approvers)),
        ("uploaders", joined(uploaders)),
        ("operators", joined(operators)),
        ("private_networks", private_networks.to_string()),
    ]
}

fn add_window<T: Tables>(
    context: &mut Context<'_, T>,
    name: &EnvironmentName,
    window: &FreezeWindow,
) -> Result<Subject, RuleError> {
    let mut environment = context.environment(name)?;
    let windows = &mut environment.policy.freeze_windows;
    windows.retain(|other| other.name != window.name);
    if window.name.parse::<EnvironmentName>().is_err() {
        return Err(invalid("name", "write up to 63 of `a-z 0-9 - _ .`, such as `weekend`"));
    }
    if windows.len() >= LISTED_MAX {
        return Err(invalid(
            "window",
            format!("an environment can have up to {LISTED_MAX} freeze windows"),
        ));
    }
    windows.push(window.clone());
    save(context, environment, EventKind::EnvironmentWindowAdded, window)
}

fn advance_window<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &EnvironmentName,
    name: &str,
    period: Period,
    next: Option<Period>,
) -> Result<Subject, RuleError> {
    let mut environment = context.environment(environment)?;
    let now = context.steady;
    let windows = &mut environment.policy.freeze_windows;
    let place = windows.iter().position(|window| window.name == name && window.period == period);
    let (kind, window) = match place {
        Some(place) if now >= period.until => {
            let window = windows.remove(place);
            windows.extend(next.map(|period| FreezeWindow {
                period,
                is_open: false,
                ..window.clone()
            }));
            (EventKind::EnvironmentWindowClosed, window)
        }
        Some(place) if now >= period.from && !windows[place].is_open => {
            windows[place].is_open = true;
            (EventKind::EnvironmentWindowOpened, windows[place].clone())
        }
        _ => return Ok(Subject::Environment(environment.name)),
    };
    save(context, environment, kind, &window)
}

fn save<T: Tables>(
    context: &mut Context<'_, T>,
    environment: Environment,
    kind: EventKind,
    window: &FreezeWindow,
) -> Result<Subject, RuleError> {
    let subject = Subject::Environment(environment.name.clone());
    let terms = format!("from {} until {} in {}", window.from, window.until, window.time_zone);
    context
        .event(subject.clone(), kind)
        .data(DataKey::Window, &window.name)
        .data(DataKey::Terms, terms);
    context.tables.put(&Environment { revision: context.index, ..environment })?;
    Ok(subject)
}
