//! The instances of a service, divided between the arms of its split, and the rules for falling
//! back to another arm.

use std::{collections::BTreeSet, net::SocketAddr, sync::Arc};

use swell_analysis::{Arm, Weight};
use swell_records::rollout::Split;
use swell_wire::routing::table::Instance;

use super::balance::{Candidate, Candidates, Place, pick, pick_untried};

/// The instances that a request is meant for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Wanted {
    /// Only instances of the new release, for a tester.
    Preview,
    /// The instances of one arm.
    Arm(Arm),
    /// All instances that do not belong to the new release. Without a split, that is every
    /// instance.
    Old,
}

/// The serving instances of one service.
#[derive(Debug, Default)]
pub struct Pools {
    new: Candidates,
    old: Candidates,
    /// The old instances on targets that also have a new one. Empty unless a round is running.
    paired: Candidates,
    /// The other old instances. Empty unless a round is running.
    rest: Candidates,
    is_complete: bool,
    is_on_trial: bool,
    is_irreversible: bool,
}

impl Pools {
    /// Divides `serving` for a gateway at `place`.
    pub fn new(
        serving: &[(&Instance, Arc<Candidate>)],
        split: Option<&Split>,
        place: &Place,
    ) -> Self {
        let mut pools = Self {
            is_complete: split
                .is_some_and(|split| split.trial().is_none() && split.weight() >= Weight::ALL),
            is_on_trial: split.is_some_and(|split| split.trial().is_some()),
            is_irreversible: split.is_some_and(|split| split.is_irreversible),
            ..Self::default()
        };
        let has_round = split.is_some_and(|split| split.at_gateway(&place.region).round.is_some());
        let changed: BTreeSet<_> = serving
            .iter()
            .filter(|(_, candidate)| candidate.is_new)
            .map(|(instance, _)| &instance.target)
            .collect();

        for (instance, candidate) in serving {
            let add_to =
                |pool: &mut Candidates| pool.add(place.distance(instance), Arc::clone(candidate));
            add_to(if candidate.is_new { &mut pools.new } else { &mut pools.old });
            if has_round && !candidate.is_new {
                add_to(if changed.contains(&instance.target) {
                    &mut pools.paired
                } else {
                    &mut pools.rest
                });
            }
        }
        pools
    }

    /// Where every request goes while no trial is running.
    pub fn settled(&self) -> Wanted {
        if self.is_complete { Wanted::Arm(Arm::New) } else { Wanted::Old }
    }

    /// Chooses an instance for a request. `tried` lists the addresses at which the request has
    /// already failed.
    ///
    /// The other release is used only if the wanted one has no instance at all, or as the last
    /// resort for a retry during a trial.
    pub fn pick(
        &self,
        wanted: Wanted,
        tried: &[SocketAddr],
        now_ms: u64,
    ) -> Option<&Arc<Candidate>> {
        let Self { new, old, paired, rest, .. } = self;
        match wanted {
            Wanted::Preview => pick(&[new], tried, now_ms),
            Wanted::Arm(Arm::New) if self.is_irreversible => pick(&[new], tried, now_ms),
            Wanted::Arm(Arm::New) if new.is_empty() => pick(&[old], tried, now_ms),
            Wanted::Arm(Arm::New) if self.is_on_trial => pick_untried(&[new], tried, now_ms)
                .or_else(|| pick_untried(&[old], tried, now_ms))
                .or_else(|| pick(&[new], tried, now_ms)),
            Wanted::Arm(Arm::New) => pick(&[new], tried, now_ms),
            _ if old.is_empty() => pick(&[new], tried, now_ms),
            Wanted::Arm(Arm::Paired) => pick(&[paired, old], tried, now_ms),
            Wanted::Arm(Arm::Rest) => pick(&[rest, old], tried, now_ms),
            Wanted::Old => pick(&[old], tried, now_ms),
        }
    }

    /// All instances, each once.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Candidate>> {
        self.new.iter().chain(self.old.iter())
    }
}
