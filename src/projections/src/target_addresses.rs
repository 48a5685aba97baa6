//! The addresses of all targets, with their recent changes. A joining target thus costs each agent
//! one address, and not the whole list.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::IpAddr,
};

use swell_records::{
    change::Change,
    fleet::Target,
    tables::{KeyPart, ReadTables, Scan, Table, TablesError},
};
use swell_wire::names::{TargetsChange, TargetsHash};

/// How many changes are remembered. An agent that is further behind gets the whole list.
const CHANGES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(crate) struct TargetAddresses {
    by_target: BTreeMap<u32, IpAddr>,
    /// The number of targets at each address.
    counts: BTreeMap<IpAddr, usize>,
    pub hash: TargetsHash,
    /// Each change with the hash before it, oldest first.
    recent: VecDeque<(TargetsHash, TargetsChange)>,
}

impl TargetAddresses {
    pub fn from_tables<T: ReadTables>(tables: &T) -> Result<Self, TablesError> {
        let mut all = Self::default();
        tables
            .for_each(Scan::all(), |target: Target| all.put(target.index, target.info.address))?;
        Ok(all)
    }

    /// Applies a change, and returns whether the set of addresses is different now.
    pub fn update(&mut self, change: &Change) -> bool {
        let before = self.hash;
        match change {
            Change::Target(target) => self.put(target.index, target.info.address),
            Change::Removed(Table::Targets, key) => {
                if let [KeyPart::Number(target)] = key.0.as_slice() {
                    self.remove(*target as u32);
                }
            }
            _ => {}
        }
        self.hash != before
    }

    /// Whether `target` is known under another address.
    pub fn has_moved(&self, target: &Target) -> bool {
        self.by_target.get(&target.index).is_some_and(|known| *known != target.info.address)
    }

    pub fn all(&self) -> BTreeSet<IpAddr> {
        self.counts.keys().copied().collect()
    }

    /// The changes that lead from the set with the hash `known` to the current one.
    pub fn since(&self, known: TargetsHash) -> Vec<TargetsChange> {
        if known == self.hash {
            return Vec::new();
        }
        match self.recent.iter().rposition(|(before, _)| *before == known) {
            Some(first) => self.recent.range(first..).map(|(_, change)| change.clone()).collect(),
            None => vec![TargetsChange::All(self.all())],
        }
    }

    fn put(&mut self, target: u32, address: IpAddr) {
        if self.by_target.get(&target) == Some(&address) {
            return;
        }
        self.remove(target);
        self.by_target.insert(target, address);

        let count = self.counts.entry(address).or_default();
        *count += 1;
        if *count == 1 {
            self.record(address, TargetsChange::Added(address));
        }
    }

    fn remove(&mut self, target: u32) {
        let Some(address) = self.by_target.remove(&target) else { return };
        let Some(count) = self.counts.get_mut(&address) else { return };
        *count -= 1;
        if *count == 0 {
            self.counts.remove(&address);
            self.record(address, TargetsChange::Removed(address));
        }
    }

    fn record(&mut self, address: IpAddr, change: TargetsChange) {
        if self.recent.len() == CHANGES_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((self.hash, change));
        self.hash = self.hash.toggled(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(number: u32) -> IpAddr {
        number.to_be_bytes().into()
    }

    #[test]
    fn agent_in_a_large_fleet_is_sent_only_what_changed() {
        let mut targets = TargetAddresses::default();
        for number in 0..5000 {
            targets.put(number, address(number));
        }
        let known = TargetsHash::of(&targets.all());
        assert!(targets.since(known).is_empty());

        // The address of target 1 stays, because another target shares it.
        targets.put(5000, address(1));
        targets.remove(1);
        targets.put(2, address(9000));
        assert_eq!(
            targets.since(known),
            [TargetsChange::Removed(address(2)), TargetsChange::Added(address(9000))]
        );
        assert_eq!(targets.since(TargetsHash::default()), [TargetsChange::All(targets.all())]);
    }
}
