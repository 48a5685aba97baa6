//! Records of actors that fail again and again, so that people see why a build or rollout makes no
//! progress.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use swell_values::{subject::Subject, units::Timestamp};

use crate::tables::{Key, Record, Table, key};

/// The record of an actor that keeps failing. The record is removed when the actor works again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActorFailure {
    /// Subject of the actor. Actors without a subject of their own share the cluster's subject, and
    /// the record then describes the first of them that failed.
    pub subject: Subject,
    /// The actor's last error.
    pub why: String,
    /// Time at which the first failure was recorded.
    pub since: Timestamp,
}

/// Returns the changes that bring `recorded` in line with `failing`: the error for each subject
/// that has begun to fail, and `None` for each subject that has recovered.
pub fn changes(
    recorded: &[ActorFailure],
    failing: &BTreeMap<Subject, String>,
) -> Vec<(Subject, Option<String>)> {
    let is_recorded =
        |subject: &Subject| recorded.iter().any(|failure| failure.subject == *subject);
    let new = failing
        .iter()
        .filter(|(subject, _)| !is_recorded(subject))
        .map(|(subject, why)| (subject.clone(), Some(why.clone())));
    let over = recorded
        .iter()
        .map(|failure| &failure.subject)
        .filter(|subject| !failing.contains_key(subject));
    new.chain(over.map(|subject| (subject.clone(), None))).collect()
}

/// The key of the failure record for `subject`.
pub fn actor_failure_key(subject: &Subject) -> Key {
    key(subject.to_string().as_str())
}

impl Record for ActorFailure {
    const TABLE: Table = Table::ActorFailures;

    fn key(&self) -> Key {
        actor_failure_key(&self.subject)
    }
}

#[cfg(test)]
mod tests {
    use swell_values::ids::{BuildId, RolloutId};

    use super::*;

    #[test]
    fn failures_are_recorded_once_and_cleared() {
        let old = Subject::Build(BuildId(1));
        let kept = Subject::Cluster;
        let new = Subject::Rollout(RolloutId(2));
        let marked = [&old, &kept].map(|subject| ActorFailure {
            subject: subject.clone(),
            why: "it fails".into(),
            since: Timestamp(1),
        });
        let failing = BTreeMap::from([
            (kept, "it fails still".to_owned()),
            (new.clone(), "it fails".to_owned()),
        ]);
        assert_eq!(changes(&marked, &failing), [(new, Some("it fails".to_owned())), (old, None)]);
        assert_eq!(changes(&[], &BTreeMap::new()), []);
    }
}
