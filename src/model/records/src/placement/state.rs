//! The stored placement of a deployment. This file does not know how targets are chosen.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_pipeline_file::Service;
use swell_values::ids::{ServiceName, TargetName};

use super::{Binding, BoundData, Counts};

/// The most instances of one service on a target.
pub const INSTANCES_PER_TARGET_MAX: u32 = 32;

/// Where the services of a deployment run.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Placement {
    /// A service that runs once on every target has no entry. If two releases ask for different
    /// things, each has an entry, which applies on the targets that are assigned that release.
    pub services: Vec<PlacedService>,
    pub data: BTreeMap<ServiceName, BoundData>,
    pub scales: BTreeMap<ServiceName, Scale>,
}

/// The settings of a service that decide where it runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Demand {
    pub select: BTreeMap<String, String>,
    /// The number in the pipeline file.
    pub instances: Option<u32>,
    pub has_data: bool,
    pub has_fixed_port: bool,
}

/// The instances of one service, for the releases that have this demand.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PlacedService {
    pub service: ServiceName,
    pub demand: Demand,
    /// The number of instances that should run, including those that could not be placed.
    pub wanted: u64,
    pub placed: Counts,
    /// Former counts, which targets keep until the instances that replace theirs serve.
    pub kept: Counts,
    pub shortfall: Option<Shortfall>,
}

/// A number of instances that a person set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scale {
    pub instances: u32,
    /// The numbers that the running releases' files had. The scale ends when none has them.
    pub replaces: BTreeSet<Option<u32>>,
}

/// Why a service cannot have all of its instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Shortfall {
    /// No target that is in service has these labels.
    NoTarget { select: BTreeMap<String, String> },
    /// Each target that could take an instance already has `per_target` of them.
    TooFewTargets { targets: u64, per_target: u32 },
    /// An instance is bound to a target that cannot run it now.
    DataAway { target: TargetName, absence: Absence },
    /// An instance is bound to a target that was removed.
    DataRemoved,
}

/// Why a target does not run the instance that is bound to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Absence {
    Drained,
    /// The target lacks a label that the service or the environment selects.
    NotSelected,
    Lost,
}

impl Demand {
    /// The demand of a service with these settings.
    pub fn of(settings: &Service) -> Self {
        Self {
            select: settings.select.clone(),
            instances: settings.instances,
            has_data: !settings.data.is_empty(),
            has_fixed_port: settings.has_fixed_port(),
        }
    }

    /// Whether the service simply runs once on every target, unless a person scales it.
    pub fn is_everywhere(&self) -> bool {
        self.select.is_empty() && self.instances.is_none() && !self.has_data
    }

    /// The most instances that one target can run.
    pub fn per_target(&self) -> u32 {
        if self.has_data || self.has_fixed_port { 1 } else { INSTANCES_PER_TARGET_MAX }
    }
}

impl PlacedService {
    /// The instances that targets are told to run: the placed ones and the kept ones.
    pub fn running(&self) -> Counts {
        self.placed.union(&self.kept)
    }
}

impl Placement {
    /// Whether every service runs once on every target, and nothing needs to be remembered.
    pub fn is_empty(&self) -> bool {
        self.services.is_empty() && self.data.is_empty() && self.scales.is_empty()
    }

    /// The entry of `service` for a release that has these settings.
    pub fn entry(&self, service: &ServiceName, settings: &Service) -> Option<&PlacedService> {
        self.entries(service).find(|entry| entry.demand == Demand::of(settings))
    }

    /// The entries of `service` for all releases.
    pub fn entries(&self, service: &ServiceName) -> impl Iterator<Item = &PlacedService> + use<'_> {
        let service = service.clone();
        self.services.iter().filter(move |entry| entry.service == service)
    }

    /// The instances of `service` that `members` run if their release has these settings.
    pub fn running(
        &self,
        service: &ServiceName,
        settings: &Service,
        members: &RoaringBitmap,
    ) -> Counts {
        match self.entry(service, settings) {
            Some(entry) => entry.running().within(members),
            None if Demand::of(settings).is_everywhere() => Counts::each(members, 1),
            None => Counts::default(),
        }
    }

    /// The number of instances of `service` that the member `target` runs.
    pub fn count_on(&self, service: &ServiceName, settings: &Service, target: u32) -> u32 {
        match self.entry(service, settings) {
            Some(entry) => entry.placed.on(target).max(entry.kept.on(target)),
            None => u32::from(Demand::of(settings).is_everywhere()),
        }
    }

    /// The binding of `service` on `target`. None if the target holds no data of the service.
    pub fn binding(&self, service: &ServiceName, target: u32) -> Option<&Binding> {
        self.data.get(service)?.on(target)
    }

    /// The number that a person set in place of the file's number `of_file`.
    pub fn scale(&self, service: &ServiceName, of_file: Option<u32>) -> Option<u32> {
        let scale = self.scales.get(service)?;
        scale.replaces.contains(&of_file).then_some(scale.instances)
    }

    /// Divides `targets` into groups whose targets all have the same counts and bindings.
    pub fn groups(&self, targets: &RoaringBitmap) -> Vec<RoaringBitmap> {
        let counts = self.services.iter().flat_map(|entry| [&entry.placed, &entry.kept]);
        let bindings = self.data.values().flat_map(|data| &data.groups);
        let dividers = counts.flat_map(Counts::layers).chain(bindings.map(|(_, bound)| bound));

        let mut groups = vec![targets.clone()];
        for divider in dividers {
            let halves = groups.iter().flat_map(|group| [group & divider, group - divider]);
            groups = halves.filter(|half| !half.is_empty()).collect();
        }
        groups
    }

    /// The targets with an instance that waits for its replacement.
    pub fn handing_over(&self) -> RoaringBitmap {
        let movable = self.services.iter().filter(|entry| !entry.demand.has_data);
        movable.fold(RoaringBitmap::new(), |all, entry| all | entry.kept.targets())
    }

    /// What remains when nothing runs: where the data is, and the numbers that people set.
    pub fn at_rest(&self) -> Self {
        Self { services: Vec::new(), data: self.data.clone(), scales: self.scales.clone() }
    }
}
