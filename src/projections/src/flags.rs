//! Feature flags, by the environments whose targets get them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roaring::RoaringBitmap;

use swell_records::{
    change::{AppliedBatch, Change},
    flag::{FlagSet, FlagValues},
    fleet::members,
    tables::{KeyPart, ReadTables, SCAN_RECORDS_MAX, Scan, Table, TablesError},
};
use swell_values::ids::{EnvironmentName, PipelineName};

/// The flags of all environments that have any.
#[derive(Debug, Default)]
pub struct Flags {
    environments: BTreeMap<EnvironmentName, InEnvironment>,
}

#[derive(Debug, Default)]
struct InEnvironment {
    members: RoaringBitmap,
    sets: BTreeMap<PipelineName, Arc<FlagValues>>,
    /// The highest revision of `sets`.
    revision: u64,
}

/// For each environment, the revision up to which a session has sent its flags.
pub type SentFlags = BTreeMap<EnvironmentName, u64>;

impl Flags {
    /// Reads all flags.
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut flags = Self::default();
        for set in tables.scan(&Scan::all(), SCAN_RECORDS_MAX)?.iter() {
            flags.insert(set);
        }
        for (name, environment) in &mut flags.environments {
            environment.members = members(tables, name)?;
        }
        Ok(flags)
    }

    /// Applies `batch`, and returns the targets that may now lack flags. `tables` must include at
    /// least that batch.
    pub fn update<T: ReadTables>(
        &mut self,
        batch: &AppliedBatch,
        tables: &T,
    ) -> Result<RoaringBitmap, TablesError> {
        let mut edited = BTreeSet::new();
        let mut moved = BTreeSet::new();
        for change in &batch.changes {
            match change {
                Change::Flags(set) => {
                    self.insert(set);
                    edited.insert(set.values.environment.as_str());
                }
                Change::EnvironmentMembers(chunk) => drop(moved.insert(chunk.environment.as_str())),
                Change::Removed(Table::EnvironmentMembers, key) => {
                    moved.extend(key.0.iter().filter_map(|part| {
                        if let KeyPart::Text(name) = part { Some(name.as_str()) } else { None }
                    }));
                }
                _ => {}
            }
        }

        let mut concerned = RoaringBitmap::new();
        for (name, environment) in &mut self.environments {
            let is_edited = edited.contains(name.as_str());
            if is_edited || moved.contains(name.as_str()) {
                let before = std::mem::replace(&mut environment.members, members(tables, name)?);
                concerned |= if is_edited {
                    environment.members.clone()
                } else {
                    &environment.members - before
                };
            }
        }
        Ok(concerned)
    }

    /// Returns the flags of `target` that changed since `sent`, and updates `sent`.
    pub fn unsent(&self, target: u32, sent: &mut SentFlags) -> Vec<Arc<FlagValues>> {
        let mut unsent = Vec::new();
        for (name, environment) in
            self.environments.iter().filter(|(_, environment)| environment.members.contains(target))
        {
            let since = sent.insert(name.clone(), environment.revision).unwrap_or(0);
            if since < environment.revision {
                unsent.extend(
                    environment.sets.values().filter(|values| values.revision > since).cloned(),
                );
            }
        }
        unsent
    }

    fn insert(&mut self, FlagSet { values, .. }: &FlagSet) {
        let environment = self.environments.entry(values.environment.clone()).or_default();
        environment.revision = environment.revision.max(values.revision);
        environment.sets.insert(values.pipeline.clone(), Arc::new(values.clone()));
    }
}
