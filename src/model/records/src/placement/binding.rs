//! Records which targets hold the data of a service. The record outlives releases and undeploys.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

/// What the servers know of a service's data on one target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Binding {
    /// 0 at first. It grows when data moves, so that agents forget what they knew of it.
    pub number: u64,
    /// The entries of `data` whose directories exist, and must therefore never be created.
    pub existing: BTreeSet<String>,
    /// Whether a person asked for an empty start, and no instance has served since.
    pub starts_empty: bool,
}

/// The targets to which the instances of a service with `data` are bound.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct BoundData {
    /// The entries of the service's `data`. Services that name the same entry share that directory.
    pub directories: BTreeSet<String>,
    /// The bound targets, grouped by their binding. No group is empty.
    pub groups: Vec<(Binding, RoaringBitmap)>,
    /// The bound targets of a counted service, oldest instance first. `instances = N` runs the
    /// first N, so a lower count never trades an old instance for a newer one.
    pub order: Vec<u32>,
    /// The present N. 0 for a service without a count.
    pub count: u32,
    /// Targets from which a person moved the data. Their directories are out of date, so no
    /// instance may start on them as they are.
    pub vacated: RoaringBitmap,
    /// The bound targets that were removed and have joined again, each with its new number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub returned: BTreeMap<u32, u32>,
}

impl BoundData {
    /// All bound targets, whether or not they run an instance now.
    pub fn targets(&self) -> RoaringBitmap {
        self.groups.iter().fold(RoaringBitmap::new(), |all, (_, targets)| all | targets)
    }

    /// The bound targets that should have an instance. Those beyond the count are left out.
    pub fn owners(&self) -> RoaringBitmap {
        let counted: RoaringBitmap = self.order.iter().copied().take(self.count as usize).collect();
        if counted.is_empty() { self.targets() } else { counted }
    }

    /// The targets in `order`, or all bound ones if the service has never had a count.
    pub fn ordered(&self) -> RoaringBitmap {
        if self.order.is_empty() { self.targets() } else { self.order.iter().copied().collect() }
    }

    /// The binding of `target`. None if the target holds none of this data.
    pub fn on(&self, target: u32) -> Option<&Binding> {
        let group = self.groups.iter().find(|(_, targets)| targets.contains(target));
        group.map(|(binding, _)| binding)
    }

    /// Binds those of `targets` that are neither bound nor vacated.
    pub fn bind(&mut self, targets: &RoaringBitmap) {
        let new = targets - self.targets() - &self.vacated;
        self.set(&new, Binding::default());
    }

    /// Binds the vacated ones among `targets`. Their agents refuse to start on the outdated files.
    pub fn bind_vacated(&mut self, targets: &RoaringBitmap) {
        let returning = targets & &self.vacated;
        let newest = self.groups.iter().map(|(binding, _)| binding.number).max().unwrap_or(0);
        self.set(
            &returning,
            Binding { number: newest + 1, starts_empty: true, ..Binding::default() },
        );
        self.vacated -= returning;
    }

    /// Forgets `targets`, after a person has given up their instances.
    pub fn unbind(&mut self, targets: &RoaringBitmap) {
        self.remove_from_groups(targets);
        self.order.retain(|target| !targets.contains(*target));
    }

    /// Lets `to` take the place of `from`. Both may be the same target.
    pub fn rebind(&mut self, from: u32, to: u32, binding: Binding) {
        self.order.retain(|target| *target != to || from == to);
        for target in self.order.iter_mut().filter(|target| **target == from) {
            *target = to;
        }
        self.remove_from_groups(&[from].into());
        self.vacated.insert(from);

        self.vacated.remove(to);
        self.set(&[to].into(), binding);
    }

    /// Notes that the removed target `former` has joined again as `new`. If the data has left it,
    /// its directories are out of date under the new number too.
    pub fn note_return(&mut self, former: u32, new: u32) {
        if self.vacated.contains(former) {
            self.vacated.insert(new);
        }
        if self.on(former).is_some() {
            self.returned.insert(former, new);
        }
        self.returned.values_mut().filter(|now| **now == former).for_each(|now| *now = new);
    }

    /// Vacates the target as which the removed target `from` has returned, now that the data has
    /// left `from`, and returns it. None if there is none, or if it has an instance of its own.
    pub fn vacate_returned(&mut self, from: u32) -> Option<u32> {
        let returned = self.returned.remove(&from).filter(|it| !self.owners().contains(*it))?;
        self.unbind(&[returned].into());
        self.vacated.insert(returned);
        Some(returned)
    }

    /// Records that instances on `targets` have served from `directories`.
    pub fn confirm(&mut self, targets: &RoaringBitmap, directories: &[String]) {
        for (before, group) in self.groups.clone() {
            let mut after = Binding { starts_empty: false, ..before.clone() };
            after.existing.extend(directories.iter().cloned());
            if after != before {
                self.set(&(group & targets), after);
            }
        }
    }

    fn set(&mut self, targets: &RoaringBitmap, binding: Binding) {
        if targets.is_empty() {
            return;
        }
        self.remove_from_groups(targets);
        match self.groups.iter_mut().find(|(known, _)| *known == binding) {
            Some((_, group)) => *group |= targets,
            None => self.groups.push((binding, targets.clone())),
        }
    }

    fn remove_from_groups(&mut self, targets: &RoaringBitmap) {
        for (_, group) in &mut self.groups {
            *group -= targets;
        }
        self.groups.retain(|(_, group)| !group.is_empty());
    }
}
