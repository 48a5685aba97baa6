//! Keeps one hash per target over its recorded reports. If a reconnecting agent has the same hash,
//! it need not repeat its reports.

use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use swell_records::{
    change::{AppliedBatch, Change},
    fleet::observation::{Progress, ReadReports, Report, ReportsHash},
    tables::{Key, KeyPart, Table, TablesError},
};
use swell_values::ids::DeploymentId;

/// One report's contribution to the [`ReportsHash`] of its target. A fleet has one for each target
/// and deployment, so this must be small.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Part {
    /// Hash of the deployment's name. A collision on one target only makes its agent repeat a
    /// report.
    deployment: NameHash,
    is_stopped: bool,
    hash: [u8; 16],
}

impl Part {
    fn of(report: &Report) -> Self {
        let mut hash = ReportsHash::default();
        hash.add(report);
        let is_stopped = report.progress == Progress::Stopped;
        Self {
            deployment: name_hash(&report.deployment_id()),
            is_stopped,
            hash: hash.0.to_le_bytes(),
        }
    }
}

/// The length is chosen so that a [`Part`] takes 24 bytes.
type NameHash = [u8; 7];

fn name_hash(deployment: &DeploymentId) -> NameHash {
    let mut hasher = DefaultHasher::new();
    deployment.hash(&mut hasher);
    let [_, hash @ ..] = hasher.finish().to_le_bytes();
    hash
}

/// The parts of each target's recorded reports, indexed by target number. A target's parts are
/// sorted by the hashes of their deployments.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Observations(Vec<Vec<Part>>);

impl Observations {
    /// Computes the hashes from state.
    pub fn from_tables<T: ReadReports>(tables: &T) -> Result<Self, TablesError> {
        let mut all = Self::default();
        // Most targets have the same report on a deployment as the previous target, and comparing
        // is cheaper than hashing.
        let mut last: Option<(Report, Part)> = None;
        tables.for_each_report(|target, report| {
            last.take_if(|(last, _)| last != report);
            let (_, part) = last.get_or_insert_with(|| (report.clone(), Part::of(report)));
            all.replace(target, part.deployment, Some(*part));
        })?;
        Ok(all)
    }

    /// Applies a batch of changes.
    pub fn update(&mut self, batch: &AppliedBatch) {
        for change in &batch.changes {
            match change {
                Change::Observation(observation) => {
                    let part = Part::of(&observation.report);
                    self.replace(observation.target, part.deployment, Some(part));
                }
                Change::Removed(Table::Observations, key) => {
                    if let Some((deployment, target)) = parse_key(key) {
                        self.replace(target, name_hash(&deployment), None);
                    }
                }
                _ => {}
            }
        }
    }

    /// The hash of the reports of `target` that are recorded in state.
    pub fn hash(&self, target: u32) -> ReportsHash {
        let parts = self.0.get(target as usize).into_iter().flatten();
        ReportsHash(parts.fold(0, |sum, part| sum.wrapping_add(u128::from_le_bytes(part.hash))))
    }

    /// The number of deployments on which state holds a report of `target`.
    pub fn count(&self, target: u32) -> usize {
        self.0.get(target as usize).map_or(0, Vec::len)
    }

    /// Whether state holds a report of `target` on `deployment`.
    pub fn has(&self, target: u32, deployment: &DeploymentId) -> bool {
        let parts = self.0.get(target as usize);
        parts.is_some_and(|parts| {
            parts.binary_search_by_key(&name_hash(deployment), |part| part.deployment).is_ok()
        })
    }

    /// Whether `target` runs a deployment other than `deployments`, by the reports that state
    /// holds.
    pub fn runs_others(&self, target: u32, deployments: &BTreeSet<DeploymentId>) -> bool {
        let named: BTreeSet<NameHash> = deployments.iter().map(name_hash).collect();
        let mut parts = self.0.get(target as usize).into_iter().flatten();
        parts.any(|part| !part.is_stopped && !named.contains(&part.deployment))
    }

    fn replace(&mut self, target: u32, deployment: NameHash, part: Option<Part>) {
        let index = target as usize;
        if self.0.len() <= index {
            self.0.resize_with(index + 1, Vec::new);
        }

        let parts = &mut self.0[index];
        match (parts.binary_search_by_key(&deployment, |known| known.deployment), part) {
            (Ok(place), Some(part)) => parts[place] = part,
            (Ok(place), None) => drop(parts.remove(place)),
            (Err(place), Some(part)) => {
                parts.reserve_exact(1);
                parts.insert(place, part);
            }
            (Err(_), None) => {}
        }

        while self.0.last().is_some_and(Vec::is_empty) {
            self.0.pop();
        }
    }
}

/// The deployment and the target in the key of an observation.
pub(crate) fn parse_key(key: &Key) -> Option<(DeploymentId, u32)> {
    let [KeyPart::Text(pipeline), KeyPart::Text(environment), KeyPart::Number(target)] =
        key.0.as_slice()
    else {
        return None;
    };
    let deployment =
        DeploymentId { pipeline: pipeline.parse().ok()?, environment: environment.parse().ok()? };
    Some((deployment, *target as u32))
}
