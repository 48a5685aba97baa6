//! Decides when a difference between the conditions that are found and those that are recorded has
//! lasted long enough to be recorded. A new leader starts afresh, which can only delay a record.

use std::collections::{BTreeMap, BTreeSet};

use swell_records::{
    command::ClusterAction,
    condition::{Condition, ConditionKind, RecordedCondition},
};
use swell_values::units::Millis;

/// Time for which a condition must be gone until it has ended.
const ENDS_AFTER: Millis = Millis::from_secs(10);

/// The same for a condition that this leader has never found. Machines must reconnect first.
const INHERITED_ENDS_AFTER: Millis = Millis::from_secs(60);

/// Number of records of one kind from which no further condition of that kind begins.
pub(super) const RECORDS_OF_KIND_MAX: usize = 200;

/// Maximum number of records that one command writes, and of those that it deletes.
const CHANGES_MAX: usize = 50;

/// The leader's memory of how long conditions have differed from their records.
#[derive(Debug, Default)]
pub struct ConditionTracker {
    /// Since when each condition has been found without an equal record.
    unrecorded: BTreeMap<String, Millis>,
    /// When each recorded condition ends, unless it is found again.
    ends_at: BTreeMap<String, Millis>,
    /// The ids that the previous step found.
    found_before: BTreeSet<String>,
}

impl ConditionTracker {
    /// Returns the action that is due, if any. `now` is from a monotonic clock.
    pub fn step(
        &mut self,
        recorded: &[RecordedCondition],
        mut found: Vec<Condition>,
        now: Millis,
    ) -> Option<ClusterAction> {
        // A notice is listed, and notifies nobody.
        found.retain(|condition| condition.kind.is_failure());
        let ended = self.ended(recorded, &found, now);
        let present = self.lasting(recorded, found, now);

        let is_due = !present.is_empty() || !ended.is_empty();
        is_due.then_some(ClusterAction::RecordConditions { present, ended })
    }

    /// The ids of the recorded conditions that have been gone for long enough.
    fn ended(
        &mut self,
        recorded: &[RecordedCondition],
        found: &[Condition],
        now: Millis,
    ) -> Vec<String> {
        let found: BTreeSet<String> = found.iter().map(|condition| condition.id.clone()).collect();
        let before = std::mem::take(&mut self.ends_at);

        let ids = recorded.iter().map(|record| &record.condition.id);
        for id in ids.filter(|id| !found.contains(*id)) {
            let wait =
                if self.found_before.contains(id) { ENDS_AFTER } else { INHERITED_ENDS_AFTER };
            let ends_at = before.get(id).copied().unwrap_or(Millis(now.0 + wait.0));
            self.ends_at.insert(id.clone(), ends_at);
        }
        self.found_before = found;

        let due = self.ends_at.iter().filter(|(_, ends_at)| **ends_at <= now);
        due.map(|(id, _)| id.clone()).take(CHANGES_MAX).collect()
    }

    /// The conditions that have been new or changed for their grace period.
    fn lasting(
        &mut self,
        recorded: &[RecordedCondition],
        found: Vec<Condition>,
        now: Millis,
    ) -> Vec<Condition> {
        let mut by_id = BTreeMap::new();
        let mut counts: BTreeMap<ConditionKind, usize> = BTreeMap::new();
        for RecordedCondition { condition, .. } in recorded {
            by_id.insert(condition.id.as_str(), condition);
            *counts.entry(condition.kind).or_default() += 1;
        }

        let before = std::mem::take(&mut self.unrecorded);
        let mut lasting = Vec::new();
        for condition in found {
            let record = by_id.get(condition.id.as_str()).copied();
            if record == Some(&condition) {
                continue;
            }

            let since = before.get(&condition.id).copied().unwrap_or(now);
            let has_lasted = now.0 >= since.0 + condition.kind.grace().0;
            let count = counts.entry(condition.kind).or_default();
            let fits = record.is_some() || *count < RECORDS_OF_KIND_MAX;
            if has_lasted && fits && lasting.len() < CHANGES_MAX {
                *count += usize::from(record.is_none());
                lasting.push(condition);
            } else {
                self.unrecorded.insert(condition.id, since);
            }
        }
        lasting
    }
}
