//! The features that a history turns on. Each seed draws its own subset, as TigerBeetle's simulator
//! does ("swarm testing", Groce et al., ISSTA 2012).
//!
//! With every feature on in every history, each would get too few commands to reach its rare
//! states, and the faults of one would hide those of another. With a subset, some histories dwell
//! on one feature, and others make several meet.

use std::fmt;

use crate::random::Random;

/// A part of the product that people use in a history, or a kind of trouble. Builds, deploys,
/// canaries, rollbacks and the faults of servers and networks are in every history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Services have counts and selectors. People scale them, and relabel and drain targets.
    Placement,
    /// A service has data, which people move.
    Data,
    /// The application has a database as its accessory, which people apply and move.
    Accessory,
    /// Releases run a migration before their first wave.
    Migrations,
    /// Releases have scheduled jobs and tasks after the last wave, and people run commands.
    Jobs,
    /// Services read a secret, which people rotate and revoke.
    Secrets,
    /// Approvals, promotions, holds and freeze windows.
    Protection,
    /// People restart services, and change their settings without a build.
    Restarts,
    /// Instances hang until they are healed.
    Hangs,
    /// Instances write database files outside their data.
    StrayFiles,
    /// Builds make images, from bases that come from a private registry.
    Images,
    /// People back the cluster up, and restore it.
    Restore,
    /// Domains, published ports, maintenance pages and flags.
    Sites,
    /// People rename and remove pipelines, environments and targets.
    Renames,
    /// Releases that are too large, or that together are larger than a frame.
    LargeReleases,
}

const ALL: [Feature; 15] = [
    Feature::Placement,
    Feature::Data,
    Feature::Accessory,
    Feature::Migrations,
    Feature::Jobs,
    Feature::Secrets,
    Feature::Protection,
    Feature::Restarts,
    Feature::Hangs,
    Feature::StrayFiles,
    Feature::Images,
    Feature::Restore,
    Feature::Sites,
    Feature::Renames,
    Feature::LargeReleases,
];

/// Chances that a history has a feature, in percent. Each history draws one of them.
const DENSITIES: [u64; 5] = [0, 20, 35, 55, 90];

/// A set of features.
#[derive(Clone, Default)]
pub struct Features(Vec<Feature>);

impl Features {
    pub fn draw(random: &mut Random) -> Self {
        let density = *random.pick(&DENSITIES).unwrap();
        let mut features = ALL.to_vec();
        features.retain(|_| random.chance(density));
        Self(features)
    }

    pub fn of(features: &[Feature]) -> Self {
        Self(features.to_vec())
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.0.contains(&feature)
    }

    /// One of the features. `None` if the set is empty.
    pub fn pick(&self, random: &mut Random) -> Option<Feature> {
        random.pick(&self.0).copied()
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }
}

impl fmt::Debug for Features {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
