//! The instances of a service, divided between the arms of its split, and the rules for falling
//! back to another arm.

use std::{collections::BTreeSet, sync::Arc};

use swell_analysis::{Arm, Weight};
use swell_wire::routing::table::{Instance, ServiceRoute};

use super::balance::{Candidate, Candidates, Choice, Place, pick, pick_untried};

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
        route: &ServiceRoute,
        place: &Place,
    ) -> Self {
        let split = route.split.as_deref();
        let mut pools = Self {
            is_complete: split
                .is_some_and(|split| split.trial().is_none() && split.weight() >= Weight::ALL),
            is_on_trial: split.is_some_and(|split| split.trial().is_some()),
            is_irreversible: split.is_some_and(|split| split.is_irreversible),
            ..Self::default()
        };
        let has_round = split.is_some_and(|split| split.at_gateway(&place.region).round.is_some());

        // With affinity, a user's instance must depend neither on the gateway's zone nor on the
        // rounds of a trial.
        let has_pairs = has_round && !route.proxy.affinity;
        let mut place = place.clone();
        if route.proxy.affinity {
            place.zone.clear();
        }

        let changed: BTreeSet<_> = serving
            .iter()
            .filter(|(_, candidate)| candidate.is_new)
            .map(|(instance, _)| &instance.target)
            .collect();

        for (instance, candidate) in serving {
            let add_to =
                |pool: &mut Candidates| pool.add(place.distance(instance), Arc::clone(candidate));
            add_to(if candidate.is_new { &mut pools.new } else { &mut pools.old });
            if has_pairs && !candidate.is_new {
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

    /// Chooses an instance for a request.
    ///
    /// The other release is used only if the wanted one has no instance at all, or as the last
    /// resort for a retry during a trial.
    pub fn pick(&self, wanted: Wanted, choice: Choice<'_>) -> Option<&Arc<Candidate>> {
        let Self { new, old, paired, rest, .. } = self;
        match wanted {
            Wanted::Preview => pick(&[new], choice),
            Wanted::Arm(Arm::New) if self.is_irreversible => pick(&[new], choice),
            Wanted::Arm(Arm::New) if new.is_empty() => pick(&[old], choice),
            Wanted::Arm(Arm::New) if self.is_on_trial => pick_untried(&[new], choice, |_| true)
                .or_else(|| pick_untried(&[old], choice, |_| true))
                .or_else(|| pick(&[new], choice)),
            Wanted::Arm(Arm::New) => pick(&[new], choice),
            _ if old.is_empty() => pick(&[new], choice),
            Wanted::Arm(Arm::Paired) => pick(&[paired, old], choice),
            Wanted::Arm(Arm::Rest) => pick(&[rest, old], choice),
            Wanted::Old => pick(&[old], choice),
        }
    }

    /// Chooses among the `allowed` instances of all releases.
    pub fn pick_any(
        &self,
        choice: Choice<'_>,
        allowed: impl Fn(&Candidate) -> bool,
    ) -> Option<&Arc<Candidate>> {
        pick_untried(&[&self.new, &self.old], choice, allowed)
    }

    /// All instances, each once.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Candidate>> {
        self.new.iter().chain(self.old.iter())
    }
}
