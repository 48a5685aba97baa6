//! Checks of the fleet's state: the newest reports, the lost targets, the desired state of targets,
//! and the routes derived from them.

use std::collections::{BTreeMap, BTreeSet};

use roaring::RoaringBitmap;
use swell_records::{
    change::Change,
    command::{Action, Command},
    event::EventKind,
    fleet::{
        FleetAction, ObservedSets, cordoned_of,
        observation::{
            InstanceObserved, InstanceState, Observation, Progress, Report, observation_key,
        },
    },
    rollout::{Deployment, Unsplit},
    tables::{ReadTables, Table},
};
use swell_rules::{context::Applied, workload::assignment::DesiredReader};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, ReleaseId},
    service::ServiceKey,
    subject::Subject,
};
use swell_wire::{
    desired::DesiredRelease,
    routing::table::{InstanceState as Routed, RouteTable},
};

use super::{Check, Checks};
use crate::{history::History, state};

/// The events which say that targets have got another release.
const ASSIGNMENTS: [EventKind; 2] =
    [EventKind::RolloutTargetsAssigned, EventKind::RolloutTargetsReverted];

/// The events with which a switch enters its next stage, or ends.
const SWITCHES: [EventKind; 2] = [EventKind::RolloutGateJudged, EventKind::RolloutHoldEnded];

/// The events with which a recall may begin or end.
const RECALLS: [EventKind; 6] = [
    EventKind::RolloutWithdrawn,
    EventKind::RolloutWithdrawalEnded,
    EventKind::RolloutReleaseKept,
    EventKind::RolloutPaused,
    EventKind::RolloutResumed,
    EventKind::RolloutTrafficShifted,
];

impl Checks {
    pub(super) fn fleet(&mut self, history: &History, command: &Command) -> Check {
        let Action::Fleet(action) = &command.action else { return Ok(()) };
        let tables = &history.world.tables;
        let known: RoaringBitmap =
            state::targets(tables).into_iter().map(|target| target.index).collect();
        if let Some((server, connected)) =
            state::presence_after(action, |server| self.present_at(server))
        {
            self.lost -= &connected;
            self.present.insert(server, connected);
        }

        if let FleetAction::DeclareLost { targets } = action {
            let present =
                self.present.values().fold(RoaringBitmap::new(), |all, connected| all | connected);
            self.lost |= (targets - &present) & &known;
        }
        if let FleetAction::Remove { .. } = action {
            self.said.retain(|(_, target), _| known.contains(*target));
            self.lost &= &known;
            for connected in self.present.values_mut() {
                *connected &= &known;
            }
        }

        let count = state::cluster(tables).target_count;
        if u64::from(count) != known.len() {
            return Err(format!(
                "fleet: {count} targets are counted, and there are {}",
                known.len()
            ));
        }

        let lost = state::lost_targets(tables);
        if lost != self.lost {
            return Err(format!("lost: {lost:?} count as lost, and {:?} are", self.lost));
        }

        match action {
            FleetAction::RecordReports { .. } => self.reports(history, action, &known),
            _ => Ok(()),
        }
    }

    fn present_at(&self, server: u64) -> RoaringBitmap {
        self.present.get(&server).cloned().unwrap_or_default()
    }

    /// Checks that state has the newest report of each target, in whatever order they arrived.
    fn reports(&mut self, history: &History, action: &FleetAction, known: &RoaringBitmap) -> Check {
        let FleetAction::RecordReports { targets } = action else { return Ok(()) };
        let open = history.open_rollouts();
        for said in targets.iter().filter(|said| known.contains(said.target)) {
            for report in &said.reports {
                let place = (report.deployment_id(), said.target);
                let is_old = self.said.get(&place).is_some_and(|(origin, _)| {
                    let same = origin.agent == said.origin.agent;
                    same && (said.origin.incarnation, said.origin.sequence)
                        <= (origin.incarnation, origin.sequence)
                });
                if is_old {
                    continue;
                }
                self.said.insert(place, (said.origin.clone(), report.clone()));
                self.count_disturbed(&open, said.target, report);
            }
        }

        for said in targets.iter().filter(|said| known.contains(said.target)) {
            for report in &said.reports {
                self.known_report(history, &report.deployment_id(), said.target)?;
            }
        }
        Ok(())
    }

    fn known_report(&self, history: &History, deployment: &DeploymentId, target: u32) -> Check {
        let known = history
            .world
            .tables
            .find::<Observation>(&observation_key(deployment, target))
            .map(|known| &known.report);
        let said = self.said.get(&(deployment.clone(), target)).map(|(_, report)| report);
        if known == said || !state::keeps_reports(&history.world.tables, deployment) {
            return Ok(());
        }
        Err(format!("reports: target {target} said {said:?} last, and state knows {known:?}"))
    }

    pub(super) fn all_reports(&self, history: &History) -> Check {
        self.said
            .keys()
            .try_for_each(|(deployment, target)| self.known_report(history, deployment, *target))
    }

    /// The newest report of a target on a deployment.
    pub(super) fn said(&self, deployment: &DeploymentId, target: u32) -> Option<&Report> {
        self.said.get(&(deployment.clone(), target)).map(|(_, report)| report)
    }

    pub(super) fn said_healthy(
        &self,
        environment: &EnvironmentName,
        release: &ReleaseId,
        target: u32,
    ) -> bool {
        let said = self.said(&DeploymentId::new(&release.pipeline, environment), target);
        said.is_some_and(|said| {
            said.release.as_ref() == Some(release) && said.progress == Progress::Healthy
        })
    }

    /// Notes the targets whose desired state may change with the events of a command.
    pub(super) fn note_affected(&mut self, history: &History, applied: &Applied) {
        let tables = &history.world.tables;
        // An instance that has lost its place stops when its replacement serves, and a drained
        // target leaves when its last instance has stopped. The event came when the move began.
        let mut affects_all = applied.changes.iter().any(|change| match change {
            Change::Deployment(deployment) => !deployment.placement.is_empty(),
            Change::EnvironmentMembers(_) | Change::Removed(Table::EnvironmentMembers, _) => {
                tables.records().any(|one: &Deployment| !one.placement.is_empty())
            }
            _ => false,
        });

        let recalled = tables.records().filter(|one: &&Deployment| one.recall.is_some());
        let recalled = BTreeSet::from_iter(recalled.map(Deployment::id));
        let moves_recall = recalled != self.recalled;
        self.recalled = recalled;

        for event in &applied.events {
            match &event.subject {
                _ if event.kind.as_str().starts_with("instance.") => {}
                Subject::Target(name) => self.affected.extend(state::target_number(tables, name)),
                // A domain changes the addresses that services are told.
                Subject::Environment(_) | Subject::Domain(_) => affects_all = true,
                _ if event.kind.is_rollout_transition() => affects_all = true,
                _ if ASSIGNMENTS.contains(&event.kind) => affects_all = true,
                Subject::Rollout(id) if SWITCHES.contains(&event.kind) => {
                    affects_all |= history.rollout(*id).settings.unsplit == Some(Unsplit::Switch);
                }
                _ => affects_all |= moves_recall && RECALLS.contains(&event.kind),
            }
        }
        if affects_all {
            self.affected.extend(state::targets(tables).into_iter().map(|target| target.index));
        }
    }

    /// Checks that the desired state of each target has its ports, and has changed only with an
    /// event about the target.
    pub(super) fn desired(&mut self, history: &History) -> Check {
        let mut reader = DesiredReader::new(&history.world.tables, history.world.index).unwrap();
        for target in state::targets(&history.world.tables) {
            let mut desired = reader.of(target).unwrap().deployments;
            for service in desired.values_mut().flat_map(|release| release.services.values_mut()) {
                // That a directory is known to exist changes nothing that runs.
                service.data = None;
            }
            let services = desired.values().flat_map(|release| release.services.values());
            if target.cordoned.is_none()
                && services.flat_map(|service| service.ports.values()).any(Vec::is_empty)
            {
                return Err(format!(
                    "ports: {} should run {desired:?}, without ports",
                    target.info.name
                ));
            }
            // A fence ends with the target's own report.
            let was_fenced = self.fenced.remove(target.index);
            let is_affected = self.affected.contains(&target.index) || was_fenced;
            if self.desired.get(&target.index).is_some_and(|before| *before != desired)
                && !is_affected
            {
                return Err(format!(
                    "unannounced: {} should run {:?} after {:?}, and no event says so",
                    target.info.name,
                    counts(&desired),
                    self.desired.get(&target.index).map(counts),
                ));
            }
            self.desired.insert(target.index, desired);
        }
        self.affected.clear();
        for deployment in history.world.tables.records::<Deployment>() {
            self.fenced |= &deployment.fence.targets;
        }
        Ok(())
    }

    /// Invariant 12: a service with a serving instance has an instance in the routes. Instances on
    /// cordoned or lost targets are in the routes only if there is no other instance, or if most
    /// instances are lost.
    pub fn route_table(&self, history: &History, table: &RouteTable) -> Check {
        for deployment in state::deployments_in_use(&history.world.tables) {
            // Gateways keep their own routes for a detached deployment, which `projections` tests.
            if !deployment.is_detached() && !deployment.pipeline.is_accessory() {
                self.routes(history, deployment, table)?;
            }
        }
        Ok(())
    }

    fn routes(&self, history: &History, deployment: &Deployment, table: &RouteTable) -> Check {
        let pipeline = deployment.pipeline.clone();
        let environment = deployment.environment.clone();
        let served = |target: u32| {
            let instances =
                self.said(&deployment.id(), target).into_iter().flat_map(|said| &said.instances);
            let answers = |instance: &&InstanceObserved| match instance.state {
                InstanceState::Warm => {
                    deployment.split.as_ref().is_some_and(|split| split.old == instance.release)
                }
                state => state == InstanceState::Serving,
            };
            instances.filter(|instance| instance.service.as_str() == "web").filter(answers).count()
        };

        // Invariant 19 says which targets must be fenced.
        let serving: RoaringBitmap = (history.members(&environment) - &deployment.fence.targets)
            .into_iter()
            .filter(|target| served(*target) > 0)
            .collect();
        let reachable = &serving - &self.lost;
        let lost = &serving & &self.lost;
        let are_most_lost =
            lost.iter().map(served).sum::<usize>() > reachable.iter().map(served).sum::<usize>();
        let key = ServiceKey { pipeline, environment, service: swell_values::testing::name("web") };

        let routed: BTreeSet<u32> = match table.services().get(&key) {
            None => BTreeSet::new(),
            Some(route) => {
                self.users_are_served(history, deployment, route)?;
                let serving = route
                    .releases
                    .values()
                    .flatten()
                    .filter(|instance| instance.state == Routed::Serving);
                serving
                    .filter_map(|instance| {
                        state::target_number(&history.world.tables, &instance.target)
                    })
                    .collect()
            }
        };

        let routed: RoaringBitmap = routed.into_iter().collect();
        // A drained target keeps its requests until its instances have been replaced.
        let targets = state::targets(&history.world.tables).into_iter();
        let cordoned: RoaringBitmap =
            targets.filter(|target| target.is_avoided()).map(|target| target.index).collect();
        let mut wanted =
            if reachable.is_subset(&cordoned) { reachable } else { reachable - &cordoned };
        if are_most_lost {
            wanted |= lost - cordoned;
        }

        let wanted = if wanted.is_empty() { serving } else { wanted };
        if routed == wanted {
            Ok(())
        } else {
            Err(format!("12: {key} is routed to {routed:?}, and {wanted:?} serve"))
        }
    }
}

/// The instances that `desired` asks for, as text.
fn counts(desired: &BTreeMap<DeploymentId, DesiredRelease>) -> Vec<String> {
    let mut all = Vec::new();
    for DesiredRelease { release, environment, services, .. } in desired.values() {
        let services = services.iter().map(|(name, service)| (name, service.count));
        all.push(format!("{release} in {environment}: {:?}", Vec::from_iter(services)));
    }
    all
}

/// Checks that the target sets which rollouts read agree with the records and reports of targets.
pub(super) fn sets_follow_records(history: &History) -> Check {
    let tables = &history.world.tables;
    let targets = state::targets(tables);
    let all: RoaringBitmap = targets.iter().map(|target| target.index).collect();
    let cordoned = targets
        .iter()
        .filter(|target| target.cordoned.is_some())
        .map(|target| target.index)
        .collect();
    if cordoned_of(tables, &all).unwrap() != cordoned {
        return Err(format!("sets: {cordoned:?} are cordoned"));
    }

    for name in state::possible_deployments(tables) {
        let mut expected = ObservedSets {
            releases: [(None, RoaringBitmap::new())].into(),
            ..ObservedSets::default()
        };
        for target in &all {
            let observed: Option<Observation> =
                tables.get(&observation_key(&name, target)).unwrap();
            let report = observed.map(|observed| observed.report);
            let release = report.as_ref().and_then(|report| report.release.clone());
            let settled = if release.is_some() { Progress::Healthy } else { Progress::Stopped };
            if report.as_ref().is_none_or(|report| report.progress == settled) {
                expected.settled.insert(target);
            }

            let instances = report.iter().flat_map(|report| &report.instances);
            let mut kept = instances
                .filter(|instance| {
                    Some(&instance.release) != release.as_ref()
                        && instance.state != InstanceState::Draining
                })
                .peekable();
            if kept.peek().is_some() && kept.all(|instance| instance.state == InstanceState::Warm) {
                expected.warm.insert(target);
            }
            if report.as_ref().is_some_and(|report| report.serving) {
                expected.serving.insert(target);
            }
            expected.releases.entry(release).or_default().insert(target);
        }

        let kept = ObservedSets::of(tables, &name, &all).unwrap();
        if kept != expected {
            return Err(format!(
                "sets: reports on {name} say {expected:?}, and state keeps {kept:?}"
            ));
        }
    }
    Ok(())
}
