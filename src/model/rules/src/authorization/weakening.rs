//! Finds what a protected environment loses by a change. It compares the policy before and after
//! the command, and does not know what the command does.

use std::{collections::BTreeSet, fmt::Display};

use swell_records::{
    command::Action,
    event::{DataKey, EventKind},
    fleet::{Environment, EnvironmentAction, PolicyLimits},
    protection::{
        FreezeWindow, Loss, Promotion, Protection, ProtectionAction, ProtectionRejection,
    },
    rejection::RuleError,
    rollout::reason::given,
    secret::matches_branch,
    tables::{ReadTables, Record, Tables, TablesError, key},
    token::grant::joined,
};
use swell_values::{subject::Subject, units::Amount};

use crate::context::Context;

/// A command that may change the policy of an environment.
pub(crate) struct PolicyChange {
    before: Environment,
    why: Option<String>,
}

impl PolicyChange {
    /// Reads the environment before `action` is applied. None if the action changes no policy.
    pub fn of<T: ReadTables>(tables: &T, action: &Action) -> Result<Option<Self>, TablesError> {
        let (name, why) = match action {
            Action::Environment(EnvironmentAction::Edit { name, edit }) => (name, &edit.why),
            Action::Environment(EnvironmentAction::Remove { name, why }) => (name, why),
            Action::Protection(
                ProtectionAction::Protect { environment, why, .. }
                | ProtectionAction::AddWindow { environment, why, .. }
                | ProtectionAction::RemoveWindow { environment, why, .. },
            ) => (environment, why),
            _ => return Ok(None),
        };
        let before: Option<Environment> = tables.get(&key(name.as_str()))?;
        Ok(before.map(|before| Self { before, why: given(why.as_ref()) }))
    }

    /// What the environment has lost in the state `after`. A removed one has lost everything.
    pub fn losses<T: ReadTables>(&self, after: &T) -> Result<Vec<Loss>, TablesError> {
        let after: Option<Environment> = after.get(&self.before.key())?;
        Ok(losses(&self.before.policy, &after.map(|after| after.policy).unwrap_or_default()))
    }

    /// Appends an event for each loss, or rejects the applied command if it has no reason for them.
    pub fn finish<T: Tables>(self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        let losses = self.losses(context.tables)?;
        let environment = self.before.name;
        if !losses.is_empty() && self.why.is_none() {
            return Err(ProtectionRejection::Weakened { environment, losses }.into());
        }

        for Loss { setting, from, to } in losses {
            let subject = Subject::Environment(environment.clone());
            let event = context.event(subject, EventKind::EnvironmentProtectionWeakened);
            event.moved(from, to).data(DataKey::Setting, setting).why_given(self.why.as_ref());
        }
        Ok(())
    }
}

/// Everything that `after` allows and the protected policy `before` does not. Each field is named
/// here, so that a new one cannot be forgotten.
pub(crate) fn losses(before: &PolicyLimits, after: &PolicyLimits) -> Vec<Loss> {
    let PolicyLimits {
        min_bake,
        max_first_wave,
        pause_inconclusive,
        forbid_recording,
        protection,
        freeze_windows,
        shares_with,
        generation: _,
    } = before;
    if !protection.is_set() {
        return Vec::new();
    }

    let mut all = requirement_losses(protection, &after.protection);
    all.extend(people_losses(protection, &after.protection));
    if after.min_bake.unwrap_or_default() < min_bake.unwrap_or_default() {
        all.push(loss("min_bake", "none", *min_bake, after.min_bake));
    }
    if may_be_larger(after.max_first_wave, *max_first_wave) {
        all.push(loss("max_first_wave", "any", *max_first_wave, after.max_first_wave));
    }
    if *pause_inconclusive && !after.pause_inconclusive {
        all.push(loss("inconclusive", "", ["pause"], ["proceed"]));
    }
    if *forbid_recording && !after.forbid_recording {
        all.push(loss("recording", "", ["forbid"], ["allow"]));
    }
    if after.shares_with.keys().any(|other| !shares_with.contains_key(other)) {
        all.push(loss("shares_with", "none", shares_with.keys(), after.shares_with.keys()));
    }

    // The rules cannot compute with time zones, so any change of a window counts.
    for window in freeze_windows {
        let now = after.freeze_windows.iter().find(|other| other.name == window.name).map(terms);
        if now != Some(terms(window)) {
            all.push(loss(&format!("window {}", window.name), "none", [terms(window)], now));
        }
    }
    all
}

/// Whether `after` demands something of a release that `before` did not.
pub(crate) fn is_stricter(before: &Protection, after: &Protection) -> bool {
    !requirement_losses(after, before).is_empty()
}

fn requirement_losses(before: &Protection, after: &Protection) -> Vec<Loss> {
    let Protection {
        branches,
        promotion,
        approvals,
        private_networks,
        approvers: _,
        uploaders: _,
        operators: _,
    } = before;
    let mut all = Vec::new();
    if before.is_set() && !after.is_set() {
        all.push(loss("protection", "", ["on"], ["off"]));
    }
    if has_further_branches(&after.branches, branches) {
        all.push(loss("branches", "any", branches, &after.branches));
    }

    if let Some(old) = promotion {
        let new = after.promotion.as_ref();
        let shown = |it: &Promotion| format!("{} for {}", it.from, it.healthy_for);
        if new.is_none_or(|new| new.from != old.from || new.healthy_for < old.healthy_for) {
            all.push(loss("promotion", "none", [shown(old)], new.map(shown)));
        }
    }
    if *private_networks && !after.private_networks {
        all.push(loss("private networks", "", ["required"], ["optional"]));
    }
    if after.approvals < *approvals {
        all.push(loss("approvals", "", [*approvals], [after.approvals]));
    }
    all
}

fn people_losses(before: &Protection, after: &Protection) -> Vec<Loss> {
    let mut all = Vec::new();
    let has_others = after.approvers.is_empty() || !after.approvers.is_subset(&before.approvers);
    if !before.approvers.is_empty() && has_others {
        all.push(loss("approvers", "any", &before.approvers, &after.approvers));
    }
    if !after.uploaders.is_subset(&before.uploaders) {
        all.push(loss("uploaders", "none", &before.uploaders, &after.uploaders));
    }
    if !after.operators.is_subset(&before.operators) {
        all.push(loss("operators", "none", &before.operators, &after.operators));
    }
    all
}

/// Whether the patterns `new` match a ref that `old` do not. An empty set matches every ref.
fn has_further_branches(new: &BTreeSet<String>, old: &BTreeSet<String>) -> bool {
    // No pattern contains a space, so only a wildcard of `old` covers a wildcard of `new`.
    let is_covered = |pattern: &String| {
        let prefix = if pattern.starts_with("refs/") { "" } else { "refs/heads/" };
        matches_branch(old, &format!("{prefix}{}", pattern.replace('*', " ")))
    };
    !old.is_empty() && (new.is_empty() || !new.difference(old).all(is_covered))
}

/// Whether the limit `new` exceeds `old` for some number of targets.
fn may_be_larger(new: Option<Amount>, old: Option<Amount>) -> bool {
    match (new, old) {
        (_, None) | (Some(Amount::Count(1)), _) => false,
        (Some(Amount::Count(new)), Some(Amount::Count(old))) => new > old,
        (Some(Amount::Share(new)), Some(Amount::Share(old))) => new > old,
        _ => true,
    }
}

fn terms(window: &FreezeWindow) -> String {
    format!("{} until {} in {}", window.from, window.until, window.time_zone)
}

/// `unset` is the value that is shown for a side without values.
fn loss<V: Display>(
    setting: &str,
    unset: &str,
    from: impl IntoIterator<Item = V>,
    to: impl IntoIterator<Item = V>,
) -> Loss {
    let shown = |text: String| if text.is_empty() { unset.to_owned() } else { text };
    Loss { setting: setting.to_owned(), from: shown(joined(from)), to: shown(joined(to)) }
}
