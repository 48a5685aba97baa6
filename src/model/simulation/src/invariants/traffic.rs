//! Invariants 14 and 15: no traffic goes to a release that is not serving, and none stays on one
//! that failed.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_analysis::{User, Weight};
use swell_records::{
    command::{Action, Command},
    fleet::{EnvironmentAction, observation::InstanceState},
    rollout::{Deployment, PauseReason, Purpose, Rollout, RolloutState, Split, SplitPhase},
};
use swell_wire::routing::table::{InstanceState as Routed, ServiceRoute};

use super::{
    Check, Checks,
    availability::{Place, place_of},
};
use crate::{gateway::instances_for, history::History, state};

/// The regions of gateways. The empty string means a gateway without a region.
const REGIONS: [&str; 3] = ["eu", "us", ""];

impl Checks {
    pub(super) fn traffic(&mut self, history: &History, command: &Command) -> Check {
        if let Action::Environment(EnvironmentAction::Undeploy { name, pipeline, .. }) =
            &command.action
        {
            self.withdrawn.remove(&(name.clone(), pipeline.clone()));
        }

        for (id, to) in &self.moved {
            let rollout = history.rollout(*id);
            let place = place_of(&rollout);
            let has_split = rollout.settings.unsplit.is_none() && rollout.started_at.is_some();
            let is_wanted = rollout.purpose == Purpose::Deploy
                || self.withdrawn.get(&place) == Some(&rollout.release);
            match to.as_str() {
                "deploying" if is_wanted => drop(self.withdrawn.remove(&place)),
                "rolling-back" | "canceled" | "preempted"
                    if has_split && !is_rolled_back_to(history, &rollout) =>
                {
                    self.withdrawn.insert(place, rollout.release.clone());
                }
                _ => {}
            }
        }

        let before = std::mem::take(&mut self.weights);
        for deployment in history.world.tables.records::<Deployment>() {
            let place = (deployment.environment.clone(), deployment.pipeline.clone());
            self.failed_release_has_no_traffic(deployment, &place)?;
            stable_release_has_traffic(deployment)?;
            let Some(split @ Split { phase: SplitPhase::Trial(_), .. }) = &deployment.split else {
                continue;
            };
            let rollout = history.rollout(split.rollout);
            let weights = weights(split);
            let is_suspect = matches!(
                rollout.paused.as_ref().map(|pause| &pause.reason),
                Some(PauseReason::Suspect(_))
            );

            if !rollout.state.is_forward()
                || deployment.rollback.is_some()
                || is_suspect && weights != [Weight::ZERO; 3]
            {
                return Err(format!(
                    "15: {} is {}, suspect: {is_suspect}, and on trial: {deployment:?}",
                    rollout.id, rollout.state
                ));
            }

            let before = before.get(&rollout.id).copied().unwrap_or_default();
            for ((region, weight), _) in REGIONS
                .into_iter()
                .zip(weights)
                .zip(before)
                .filter(|((_, now), before)| now > before)
            {
                self.within_healthy_share(history, &rollout, region, weight)?;
            }
            self.weights.insert(rollout.id, weights);
        }
        Ok(())
    }

    /// Invariant 14: a weight is raised only to the share of targets that have reported the new
    /// release as healthy.
    fn within_healthy_share(
        &self,
        history: &History,
        rollout: &Rollout,
        region: &str,
        weight: Weight,
    ) -> Check {
        let mut by_region: BTreeMap<Option<&str>, RoaringBitmap> = BTreeMap::new();
        for wave in &rollout.plan.waves {
            *by_region.entry(wave.region.as_deref()).or_default() |= &wave.targets;
        }

        let planned = by_region.remove(&Some(region)).unwrap_or_else(|| rollout.plan.targets());
        let targets =
            (planned & history.members(&rollout.environment)) - &self.lost - &rollout.sets.left_out;
        let healthy = targets
            .iter()
            .filter(|target| self.said_healthy(&rollout.environment, &rollout.release, *target))
            .count() as u64;
        if u64::from(weight.0) * targets.len().max(1) > healthy * u64::from(Weight::ALL.0) {
            let release = &rollout.release;
            return Err(format!(
                "14: {release} gets {weight} in `{region}`, and is healthy on {healthy} of {targets:?}"
            ));
        }
        Ok(())
    }

    /// Invariant 15: from the command that starts to roll a release back until the next deploy,
    /// that release has the weight 0 at every gateway.
    fn failed_release_has_no_traffic(&self, deployment: &Deployment, place: &Place) -> Check {
        let Some(release) = self.withdrawn.get(place) else { return Ok(()) };
        match &deployment.split {
            Some(split) if split.new == *release && weights(split) == [Weight::ZERO; 3] => Ok(()),
            split => Err(format!(
                "15: {release} was taken back in {}, and its traffic is split by {split:?}",
                place.0
            )),
        }
    }

    /// Invariants 14 and 15, as a gateway applies `route`: every user reaches a serving instance. A
    /// user reaches a failed release only if no other instance exists.
    pub(super) fn users_are_served(
        &self,
        history: &History,
        deployment: &Deployment,
        route: &ServiceRoute,
    ) -> Check {
        let warm = deployment.split.as_ref().map(|split| &split.old);
        let mut serving = Vec::new();
        for (release, instances) in &route.releases {
            for instance in instances.iter().filter(|instance| instance.state == Routed::Serving) {
                let target = state::target_number(&history.world.tables, &instance.target).unwrap();
                let mut said = self
                    .said(&deployment.id(), target)
                    .into_iter()
                    .flat_map(|said| &said.instances);
                let said = said.find(|said| {
                    said.release == *release
                        && said.ports.values().any(|port| *port == instance.address.port())
                });
                match said.map(|said| said.state) {
                    Some(InstanceState::Serving) => {}
                    Some(InstanceState::Warm) if warm == Some(release) => {}
                    state => {
                        return Err(format!(
                            "14: {release} on {} is {state:?}, and is routed to",
                            instance.target
                        ));
                    }
                }
                serving.push(release);
            }
        }

        let failed =
            self.withdrawn.get(&(deployment.environment.clone(), deployment.pipeline.clone()));
        let has_other = serving.iter().any(|release| Some(*release) != failed);
        for (region, user) in REGIONS
            .into_iter()
            .flat_map(|region| [0, 999_999].map(|position| (region, User(position))))
        {
            let reached = instances_for(route, region, user);
            if reached.is_empty() != serving.is_empty() {
                return Err(format!("14: {user:?} in `{region}` reaches no instance of {route:?}"));
            }
            if has_other && reached.iter().any(|(release, _)| Some(*release) == failed) {
                return Err(format!(
                    "15: {user:?} in `{region}` reaches {failed:?}, which was taken back: {route:?}"
                ));
            }
        }
        Ok(())
    }
}

/// Whether the rollback that replaced `rollout` leads to the release of `rollout`.
fn is_rolled_back_to(history: &History, rollout: &Rollout) -> bool {
    rollout
        .preempted_by
        .is_some_and(|rollback| history.rollout(rollback).release == rollout.release)
}

fn weights(split: &Split) -> [Weight; 3] {
    REGIONS.map(|region| split.at_gateway(region).shares.weight)
}

/// Checks that the stable release gets traffic once a rollback has ended. A failed rollback is
/// exempt, because a person then decides.
fn stable_release_has_traffic(deployment: &Deployment) -> Check {
    let idle = deployment.split.as_ref().and_then(Split::idle_release);
    let mut since_deployed =
        deployment.history.iter().take_while(|past| past.end != RolloutState::Deployed);
    let is_at_rest = deployment.rollout.is_none() && deployment.rollback.is_none();
    if is_at_rest
        && idle.is_some()
        && idle == deployment.stable.as_ref()
        && !since_deployed.any(|past| past.end == RolloutState::Failed)
    {
        return Err(format!("liveness: the stable release gets no traffic: {deployment:?}"));
    }
    Ok(())
}
