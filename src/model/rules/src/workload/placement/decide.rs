//! Decides where the instances of a deployment should run. The leader uses these rules to notice
//! that a change is due, and `apply` uses them again to make it, so no command names the targets.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;
use swell_pipeline_file::Service;
use swell_records::{
    command::Action,
    fleet::{Environment, EnvironmentAction, ObservedSets},
    placement::{BoundData, Counts, Demand, PlacedService, Placement, PlacementAction, Shortfall},
    rollout::{Deployment, Rollout, RolloutHead},
    tables::{ReadTables, TablesError, key},
};
use swell_values::{
    check::{Check, is_enforced},
    ids::{ReleaseId, ServiceName},
};

use super::{
    AssignedInstances,
    assigned::services_of,
    bind::{self, Selector},
    pool::Pool,
    restored::data_holders,
    spread::{Spread, offset_of},
};
use crate::workload::reported::Reported;
use crate::workload::{
    availability,
    precedence::{self, Activity},
};

/// The commands that bring the placements of an environment's `deployments` up to date, and that
/// let finished targets leave.
pub(crate) fn due_moves<T: ReadTables>(
    tables: &T,
    environment: &Environment,
    deployments: &[Deployment],
) -> Result<Vec<Action>, TablesError> {
    let name = &environment.name;
    let mut actions = Vec::new();
    let mut finished = environment.leaving.clone();
    let mut pool = None;
    for deployment in deployments.iter().filter(|deployment| follows_fleet(deployment)) {
        let placement = place_in(tables, deployment, None, &mut pool)?;
        finished -= placement.handing_over();
        if placement != deployment.placement {
            let pipeline = deployment.pipeline.clone();
            actions.push(EnvironmentAction::MoveInstances { name: name.clone(), pipeline }.into());
        }
    }
    if !finished.is_empty() {
        actions.push(PlacementAction::FinishDepartures { environment: name.clone() }.into());
    }
    Ok(actions)
}

/// Whether a change of the fleet can change the placement of `deployment`.
pub(super) fn follows_fleet(deployment: &Deployment) -> bool {
    !deployment.placement.services.is_empty() && precedence::allows(deployment, Activity::Move)
}

/// The placement that `deployment` should have now. `starting` is the release of a rollout that is
/// about to start.
pub(crate) fn place<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    starting: Option<&ReleaseId>,
) -> Result<Placement, TablesError> {
    place_in(tables, deployment, starting, &mut None)
}

/// Like [`place`]. The deployments of an environment can share `pool`, which is read when needed.
pub(super) fn place_in<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    starting: Option<&ReleaseId>,
    pool: &mut Option<Pool>,
) -> Result<Placement, TablesError> {
    let live = live_services(tables, deployment, starting)?;
    let mut placement = deployment.placement.at_rest();
    end_outdated_scales(&mut placement, &live);

    let needs_entry = |service: &&LiveService| {
        !Demand::of(&service.settings).is_everywhere()
            || placement.scale(&service.name, service.settings.instances).is_some()
    };
    let to_place: Vec<&LiveService> = live.iter().filter(needs_entry).collect();
    if to_place.is_empty() {
        return Ok(placement);
    }

    let pool: &Pool = match pool {
        Some(pool) => pool,
        None => pool.insert(Pool::of(tables, &deployment.environment)?),
    };
    let reported = Reported::of(tables, &deployment.id(), &pool.members)?;
    let rollout = deployment.rollout.map(|id| Rollout::load(tables, id)).transpose()?.flatten();
    let canaries = rollout.map(|rollout| rollout.sets.healthy).unwrap_or_default();
    let dependable =
        &pool.connected - availability::unavailable(tables, deployment, &pool.members)?;
    let mut placer =
        Placer { canaries, dependable, tables, deployment, live: &live, pool, reported, placement };
    for service in to_place {
        placer.place(service)?;
        placer.confirm_directories(service)?;
    }
    placer.keep_until_replaced()?;
    Ok(placer.placement)
}

/// A service of a release that targets may be assigned now.
pub(crate) struct LiveService {
    pub release: ReleaseId,
    pub name: ServiceName,
    pub settings: Service,
}

/// The services of all releases that targets may be assigned, those of the stable release first.
pub(crate) fn live_services<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    starting: Option<&ReleaseId>,
) -> Result<Vec<LiveService>, TablesError> {
    let mut releases = Vec::from_iter(deployment.stable.clone());
    if let Some(id) = deployment.rollout
        && let Some(head) = tables.get::<RolloutHead>(&key(id.0))?
    {
        releases.push(head.release);
        releases.extend(head.before_releases.into_iter().flatten());
    }
    releases.extend(starting.cloned());
    releases.extend(deployment.retained.iter().filter_map(|(release, _)| release.clone()));

    let mut live: Vec<LiveService> = Vec::new();
    for release in releases {
        if live.iter().any(|known| known.release == release) {
            continue;
        }
        for (name, settings) in services_of(tables, &release)? {
            live.push(LiveService { release: release.clone(), name, settings });
        }
    }
    Ok(live)
}

/// Ends the scales whose service has another number in its file now, or is gone.
fn end_outdated_scales(placement: &mut Placement, live: &[LiveService]) {
    if live.is_empty() {
        return;
    }
    placement.scales.retain(|name, scale| {
        scale.replaces.retain(|number| {
            live.iter()
                .any(|service| service.name == *name && service.settings.instances == *number)
        });
        !scale.replaces.is_empty()
    });
}

/// A placement that is being made.
struct Placer<'a, T> {
    tables: &'a T,
    deployment: &'a Deployment,
    live: &'a [LiveService],
    pool: &'a Pool,
    reported: Reported,
    /// The targets by which the running rollout is judged. A lower count spares them.
    canaries: RoaringBitmap,
    /// The connected targets that no rollout, restart or step of stragglers is about to stop. Only
    /// their instances can take over from others.
    dependable: RoaringBitmap,
    placement: Placement,
}

impl<T: ReadTables> Placer<'_, T> {
    /// Adds the entry of `service`, unless another release with the same demand has added it.
    fn place(&mut self, service: &LiveService) -> Result<(), TablesError> {
        if self.placement.entry(&service.name, &service.settings).is_some() {
            return Ok(());
        }
        let pool = self.pool;
        let demand = Demand::of(&service.settings);
        let eligible = pool.eligible(self.tables, &demand.select)?;
        let count = self.placement.scale(&service.name, demand.instances).or(demand.instances);
        let spread = count.map(|count| Spread {
            wanted: u64::from(count),
            per_target: demand.per_target().min(count),
            zones: &pool.zones,
            offset: offset_of(&self.deployment.pipeline, &service.name),
        });

        let mut absence = None;
        let chosen = if demand.has_data && is_enforced(Check::DataStays) {
            let bound = self.bind(service, &eligible, spread.as_ref())?;
            absence = bind::absence(self.tables, &bound, pool, &eligible)?;
            Counts::each(&bound, 1)
        } else if let Some(spread) = &spread {
            self.spread(service, &eligible, spread)
        } else {
            Counts::each(&eligible, 1)
        };

        let wanted = count.map_or(chosen.total().max(1), u64::from);
        let placed = chosen.within(&eligible);
        let shortfall = absence.or_else(|| lack_of_targets(&demand, &placed, wanted));
        self.placement.services.push(PlacedService {
            service: service.name.clone(),
            demand,
            wanted,
            placed,
            kept: Counts::default(),
            shortfall,
        });
        Ok(())
    }

    /// Where the service ran before, with this demand or else with any other.
    fn previous(&self, service: &LiveService) -> Counts {
        let reported = self.reported.service(&service.name).present;
        if self.deployment.is_detached() {
            return reported;
        }
        let before = &self.deployment.placement;
        let same = before.entry(&service.name, &service.settings);
        let entry = same.or_else(|| self.placement.entries(&service.name).next());
        entry.map_or(reported, |entry| entry.placed.clone())
    }

    /// Places a counted service without data. Instances stay where they are if they can.
    fn spread(
        &self,
        service: &LiveService,
        eligible: &RoaringBitmap,
        spread: &Spread<'_>,
    ) -> Counts {
        let previous = self.previous(service).within(eligible);
        let serving = self.reported.service(&service.name).serving.within(&self.dependable);
        let ready = self.pool.ready(eligible);

        let mut chosen = Counts::default();
        let offers = [
            previous.intersection(&serving).within(&self.canaries),
            previous.intersection(&serving),
            previous.outside(&self.pool.lost),
            serving.within(&ready),
            Counts::each(&ready, spread.per_target),
        ];
        spread.fill(&mut chosen, &offers);

        // A lost target may still be serving, and a disconnected one may be back in a moment.
        let disconnected = eligible - &self.pool.lost - &self.pool.cordoned;
        spread.fill(&mut chosen, &[previous]);
        spread.fill(&mut chosen, &[Counts::each(&disconnected, spread.per_target)]);
        chosen
    }

    /// Updates the bindings of a service with data, and returns the targets of its instances.
    fn bind(
        &mut self,
        service: &LiveService,
        eligible: &RoaringBitmap,
        spread: Option<&Spread<'_>>,
    ) -> Result<RoaringBitmap, TablesError> {
        let own = self.placement.data.remove(&service.name);
        let mut data = own.or_else(|| self.inherited(service)).unwrap_or_default();
        // After a restore, targets may hold data that the state does not know.
        data.bind(&self.reported.service(&service.name).with_data);
        if data.groups.is_empty() {
            data.bind(&data_holders(self.tables, self.deployment, &service.name)?);
        }

        let bound = match spread {
            Some(spread) => {
                let shared = self.sharing(service).into_values().flat_map(BoundData::ordered);
                let serving =
                    self.reported.service(&service.name).serving.targets() & &self.pool.connected;
                let preferred = [shared.collect(), serving, self.previous(service).targets()];
                bind::counted(&mut data, self.pool, eligible, &preferred, spread)
            }
            None => bind::uncounted(
                self.tables,
                &mut data,
                self.pool,
                eligible,
                self.selector(service),
            )?,
        };
        // The stable release is placed first, and its count holds until the rollout has ended.
        if self.placement.entries(&service.name).all(|entry| !entry.demand.has_data) {
            data.count = spread.map_or(0, |spread| spread.wanted as u32);
        }
        if !data.groups.is_empty() {
            self.placement.data.insert(service.name.clone(), data);
        }
        Ok(bound)
    }

    fn selector(&self, service: &LiveService) -> Selector {
        let demand = Demand::of(&service.settings);
        let mut live = self.live.iter().filter(|other| other.name == service.name);
        let before = self.deployment.placement.entries(&service.name);

        if live.any(|other| Demand::of(&other.settings) != demand) {
            Selector::Changing
        } else if before.map(|entry| &entry.demand).eq([&demand]) {
            Selector::Same
        } else {
            Selector::Changed
        }
    }

    /// The data of the other services that name a directory of `service`.
    fn sharing(&self, service: &LiveService) -> BTreeMap<&ServiceName, &BoundData> {
        let directories = &service.settings.data;
        let all = self.placement.data.iter();
        all.filter(|(_, data)| directories.iter().any(|own| data.directories.contains(own)))
            .collect()
    }

    /// The bindings that a new service takes from another one with the same directory: from its
    /// former name, or from a service that selects the same targets.
    fn inherited(&self, service: &LiveService) -> Option<BoundData> {
        let runs_elsewhere = |name: &ServiceName| {
            self.live.iter().any(|other| {
                other.release == service.release
                    && other.name == *name
                    && other.settings.select != service.settings.select
            })
        };
        let mut sharing = self.sharing(service).into_iter();
        sharing.find(|(name, _)| !runs_elsewhere(name)).map(|(_, data)| data.clone())
    }

    /// Records the directories of `service`, and that they exist wherever its release serves.
    fn confirm_directories(&mut self, service: &LiveService) -> Result<(), TablesError> {
        let Some(data) = self.placement.data.get_mut(&service.name) else { return Ok(()) };
        let serving = self.reported.service(&service.name).serving.targets();
        let observed = ObservedSets::of(self.tables, &self.deployment.id(), &serving)?;

        data.directories.extend(service.settings.data.iter().cloned());
        data.confirm(&observed.settled_on(Some(&service.release)), &service.settings.data);
        Ok(())
    }

    /// Keeps the instances that have lost their place running, until their replacements serve.
    fn keep_until_replaced(&mut self) -> Result<(), TablesError> {
        let surplus: Vec<Counts> =
            self.placement.services.iter().map(|entry| self.surplus(entry)).collect();
        if surplus.iter().all(Counts::is_empty) || !is_enforced(Check::Handover) {
            return Ok(());
        }

        let assigned = AssignedInstances::with(self.tables, self.deployment, &self.placement)?;
        for (entry, surplus) in self.placement.services.iter_mut().zip(surplus) {
            let Some(service) = assigned.services.get(&entry.service) else { continue };
            let serving = self.reported.service(&entry.service).serving;
            let missing = service.placed.surplus(&serving.within(&self.dependable));
            let is_counted = entry.demand.instances.or(service.scale).is_some();

            if entry.demand.has_data {
                // Nothing replaces it, but the replacements of other services may need it to start.
                entry.kept = surplus.within(&self.pool.leaving);
            } else if missing > 0 && (is_counted || missing == service.placed.total()) {
                entry.kept = surplus;
            }
        }
        Ok(())
    }

    /// The serving instances on the targets to which `entry` gives fewer than they had.
    fn surplus(&self, entry: &PlacedService) -> Counts {
        let mut before = self.deployment.placement.entries(&entry.service);
        let Some(before) = before.find(|before| before.demand == entry.demand) else {
            return Counts::default();
        };
        let reported = self.reported.service(&entry.service);
        // An instance that is kept already may restart or miss a probe without ending its handover.
        let useful = reported.serving.union(&before.kept.intersection(&reported.present));
        let running = before.running().intersection(&useful).outside(&self.pool.lost);
        running.within(&running.surplus_targets(&entry.placed))
    }
}

fn lack_of_targets(demand: &Demand, placed: &Counts, wanted: u64) -> Option<Shortfall> {
    if placed.is_empty() {
        return Some(Shortfall::NoTarget { select: demand.select.clone() });
    }
    let targets = placed.targets().len();
    let per_target = demand.per_target();
    (placed.total() < wanted).then_some(Shortfall::TooFewTargets { targets, per_target })
}
