//! Tracks which refs of hosted repositories moved recently, so that pipelines need not read all
//! refs after each push.

use std::collections::BTreeMap;

use swell_records::{
    change::{AppliedBatch, Change},
    repository::Repository,
    tables::{Key, KeyPart, ReadTables, Scan, Table, TablesError, key},
};
use swell_values::ids::RepositoryName;

/// Maximum number of moved refs that are tracked per repository. If more have moved, the caller
/// reads all refs.
const KNOWN_MAX: usize = 200;

/// The latest moves in each hosted repository.
#[derive(Debug, Default)]
pub struct MovedRefs(BTreeMap<RepositoryName, Moves>);

#[derive(Debug, Default)]
struct Moves {
    /// Moves are known after this revision of the repository, up to and including `up_to`.
    after: u64,
    up_to: u64,
    /// The refs that moved, each with the revision of its last move.
    refs: BTreeMap<String, u64>,
}

/// The refs that may have moved since a revision of their repository. No other ref has moved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MovedSince {
    pub refs: Vec<String>,
    /// The revision up to which the list is complete.
    pub up_to: u64,
}

impl MovedRefs {
    /// Creates a projection that tracks moves from the current state on.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut moved = BTreeMap::new();
        tables.for_each(Scan::all(), |repository: Repository| {
            let revision = repository.revision;
            moved.insert(
                repository.name,
                Moves { after: revision, up_to: revision, ..Moves::default() },
            );
        })?;
        Ok(Self(moved))
    }

    /// Applies a batch of changes.
    pub fn update(&mut self, batch: &AppliedBatch) {
        // Update the revisions before the refs, because each push changes its repository's
        // revision.
        for change in &batch.changes {
            if let Change::Repository(repository) = change {
                let moves = self.0.entry(repository.name.clone()).or_default();
                moves.up_to = moves.up_to.max(repository.revision);
            } else if let Change::Removed(Table::Repositories, removed) = change {
                self.0.retain(|name, _| key(name.as_str()) != *removed);
            }
        }

        for change in &batch.changes {
            if let Some((repository, git_ref)) = moved_by(change)
                && let Some(moves) = self.0.get_mut(&repository)
            {
                moves.refs.insert(git_ref, moves.up_to);
                moves.forget_beyond(KNOWN_MAX);
            }
        }
    }

    /// Returns the refs of `repository` that may have moved since `revision`. Returns `None` if
    /// that is unknown, in which case the caller must read all refs.
    pub fn since(&self, repository: &RepositoryName, revision: u64) -> Option<MovedSince> {
        let moves = self.0.get(repository).filter(|moves| revision >= moves.after)?;
        let refs = moves
            .refs
            .iter()
            .filter(|(_, moved)| **moved > revision)
            .map(|(git_ref, _)| git_ref.clone())
            .collect();
        Some(MovedSince { refs, up_to: moves.up_to })
    }
}

impl Moves {
    fn forget_beyond(&mut self, count: usize) {
        while self.refs.len() > count
            && let Some(oldest) = self.refs.values().min().copied()
        {
            self.refs.retain(|_, moved| *moved > oldest);
            self.after = oldest;
        }
    }
}

/// The ref that `change` moved, created or deleted, and its repository.
pub fn moved_by(change: &Change) -> Option<(RepositoryName, String)> {
    match change {
        Change::Ref(moved) => Some((moved.repository.clone(), moved.name.clone())),
        Change::Removed(Table::Refs, Key(parts)) => match parts.as_slice() {
            [KeyPart::Text(repository), KeyPart::Text(git_ref)] => {
                Some((repository.parse().ok()?, git_ref.clone()))
            }
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::repository::{RefUpdate, RepositoryAction};
    use swell_rules::testing::{World, commit};
    use swell_values::testing::name;

    #[test]
    fn moves_are_known_since_the_start_and_until_there_are_too_many() {
        let mut world = World::new();
        world.ok(RepositoryAction::Create {
            name: name("old"),
            default_branch: "main".into(),
            team: None,
        });
        let mut moved = MovedRefs::from_tables(&world.tables).unwrap();
        let started = world.index;
        let mut apply = |moved: &mut MovedRefs, action: RepositoryAction| {
            world.ok(action);
            let changes = world.applied.last().unwrap().changes.clone();
            moved.update(&AppliedBatch { index: world.index, changes, events: Vec::new() });
            world.index
        };

        let push = |repository: &str, range: std::ops::Range<usize>, is_new: bool| {
            let at = |is_there: bool| is_there.then(|| commit(1));
            let update = |number| RefUpdate {
                name: format!("refs/heads/{number}"),
                old: at(!is_new),
                new: at(is_new),
                is_forced: false,
            };
            RepositoryAction::Push {
                repository: name(repository),
                updates: range.map(update).collect(),
                bundle: None,
            }
        };

        apply(
            &mut moved,
            RepositoryAction::Create {
                name: name("new"),
                default_branch: "main".into(),
                team: None,
            },
        );
        for repository in ["old", "new"] {
            let first = apply(&mut moved, push(repository, 0..2, true));
            let second = apply(&mut moved, push(repository, 1..2, false));
            let since = |revision| moved.since(&name(repository), revision).unwrap();
            let refs = |numbers: &[usize]| {
                numbers.iter().map(|number| format!("refs/heads/{number}")).collect()
            };
            assert_eq!(since(started), MovedSince { refs: refs(&[0, 1]), up_to: second });
            assert_eq!(since(first), MovedSince { refs: refs(&[1]), up_to: second });
            assert_eq!(since(second), MovedSince { refs: refs(&[]), up_to: second });

            let many = apply(&mut moved, push(repository, 2..KNOWN_MAX + 3, true));
            assert_eq!(moved.since(&name(repository), second), None);
            assert_eq!(moved.since(&name(repository), many).unwrap().refs.len(), 0);
        }
        assert_eq!(moved.since(&name("old"), 0), None, "before the start");
    }
}
