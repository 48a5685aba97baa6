//! The pipelines and repositories that a principal may read, for filtering lists and streams.

use std::collections::BTreeSet;

use swell_records::{
    access::Permission,
    pipeline::Pipeline,
    tables::{ReadTables, Scan, TablesError, key},
    team::{Owned, Ownership, Scope},
};
use swell_values::ids::{PipelineName, RepositoryName, TeamName};

use super::{
    decision::{Facts, Holder, Owner, decide},
    resource::own_repository,
};

/// What a principal may read, including removed pipelines and repositories. It is valid only for
/// the state from which it was loaded: a name that is taken later counts as the default team's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Visible {
    sees_default_team: bool,
    /// The names for which the answer differs from that for the default team.
    exceptions: BTreeSet<Owned>,
}

impl Visible {
    /// What an administrator sees.
    pub const ALL: Self = Self { sees_default_team: true, exceptions: BTreeSet::new() };

    pub(super) fn load<T: ReadTables>(tables: &T, holder: &Holder) -> Result<Self, TablesError> {
        let sees = |owner: Owner| {
            decide(holder, Permission::Read, &Facts { owner, ..Facts::default() }).is_ok()
        };
        if sees(Owner::Nobody) {
            return Ok(Self::ALL);
        }

        let sees_default_team = sees(Owner::Team(TeamName::default()));
        let mut visible = Self { sees_default_team, exceptions: BTreeSet::new() };
        tables.for_each(Scan::all(), |Ownership { owned, team }| {
            visible.set(owned, sees(team.map_or(Owner::Nobody, Owner::Team)));
        })?;

        for grant in &holder.grants {
            let Scope::Pipeline(pipeline) = &grant.scope else { continue };
            visible.set(Owned::Pipeline(pipeline.clone()), true);
            if let Some(repository) = own_repository(tables, pipeline)? {
                visible.set(Owned::Repository(repository), true);
            }
        }
        Ok(visible)
    }

    /// Whether no pipeline and no repository is hidden.
    pub fn is_all(&self) -> bool {
        *self == Self::ALL
    }

    /// Whether the principal may read the pipeline.
    pub fn pipeline(&self, name: &PipelineName) -> bool {
        self.contains(&Owned::Pipeline(name.owner()))
    }

    /// Whether the principal may read the repository.
    pub fn repository(&self, name: &RepositoryName) -> bool {
        self.contains(&Owned::Repository(name.clone()))
    }

    /// The names of the pipelines that exist and that the principal may read, in their order.
    pub(super) fn existing_pipelines<T: ReadTables>(
        &self,
        tables: &T,
    ) -> Result<Vec<PipelineName>, TablesError> {
        let mut names = Vec::new();
        if self.sees_default_team {
            tables.for_each(Scan::all(), |pipeline: Pipeline| names.push(pipeline.name))?;
            names.retain(|name| self.pipeline(name));
            return Ok(names);
        }

        for owned in &self.exceptions {
            if let Owned::Pipeline(name) = owned
                && tables.get::<Pipeline>(&key(name.as_str()))?.is_some()
            {
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    fn contains(&self, owned: &Owned) -> bool {
        self.sees_default_team != self.exceptions.contains(owned)
    }

    fn set(&mut self, owned: Owned, is_visible: bool) {
        if is_visible == self.sees_default_team {
            self.exceptions.remove(&owned);
        } else {
            self.exceptions.insert(owned);
        }
    }
}
