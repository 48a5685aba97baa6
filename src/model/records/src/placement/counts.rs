//! A number of instances for each target, kept as sets of targets so that its cost does not grow
//! with the fleet.

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};

/// Layer `n` holds the targets that have more than `n` instances. No layer is empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Counts(Vec<RoaringBitmap>);

impl Counts {
    /// `count` instances on each of `targets`.
    pub fn each(targets: &RoaringBitmap, count: u32) -> Self {
        let mut counts = Self::default();
        counts.raise(targets, count);
        counts
    }

    /// Gives each of `targets` at least `count` instances.
    pub fn raise(&mut self, targets: &RoaringBitmap, count: u32) {
        if targets.is_empty() {
            return;
        }
        let count = count as usize;
        self.0.resize_with(self.0.len().max(count), RoaringBitmap::new);
        for layer in &mut self.0[..count] {
            *layer |= targets;
        }
    }

    /// The targets that have at least one instance.
    pub fn targets(&self) -> RoaringBitmap {
        self.more_than(0)
    }

    /// The targets that have more than `count` instances.
    pub fn more_than(&self, count: u32) -> RoaringBitmap {
        self.0.get(count as usize).cloned().unwrap_or_default()
    }

    /// The number of instances on `target`.
    pub fn on(&self, target: u32) -> u32 {
        self.0.iter().take_while(|layer| layer.contains(target)).count() as u32
    }

    /// The number of instances on all targets together.
    pub fn total(&self) -> u64 {
        self.0.iter().map(RoaringBitmap::len).sum()
    }

    /// Whether no target has an instance.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Only the instances on `targets`.
    pub fn within(&self, targets: &RoaringBitmap) -> Self {
        Self::of_layers(self.0.iter().map(|layer| layer & targets))
    }

    /// Only the instances that are not on `targets`.
    pub fn outside(&self, targets: &RoaringBitmap) -> Self {
        Self::of_layers(self.0.iter().map(|layer| layer - targets))
    }

    /// The smaller of both counts on each target.
    pub fn intersection(&self, other: &Self) -> Self {
        Self::of_layers(self.0.iter().zip(&other.0).map(|(own, other)| own & other))
    }

    /// The larger of both counts on each target.
    pub fn union(&self, other: &Self) -> Self {
        Self::of_layers((0..u32::MAX).map(|count| self.more_than(count) | other.more_than(count)))
    }

    /// The number of these instances that `other` lacks.
    pub fn surplus(&self, other: &Self) -> u64 {
        self.total() - self.intersection(other).total()
    }

    /// The targets that have more instances here than in `other`.
    pub fn surplus_targets(&self, other: &Self) -> RoaringBitmap {
        let mut targets = RoaringBitmap::new();
        for (count, layer) in self.0.iter().enumerate() {
            targets |= layer - other.more_than(count as u32);
        }
        targets
    }

    pub(super) fn layers(&self) -> &[RoaringBitmap] {
        &self.0
    }

    fn of_layers(layers: impl Iterator<Item = RoaringBitmap>) -> Self {
        Self(layers.take_while(|layer| !layer.is_empty()).collect())
    }
}
