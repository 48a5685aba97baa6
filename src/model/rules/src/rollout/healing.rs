//! Decides on which targets hung instances are restarted, and when. Healing changes no assignment,
//! so it also works during a rollout.
//!
//! The servers decide this rather than each agent, because a database outage makes all instances
//! fail their probes at once.

use std::collections::{BTreeMap, btree_map::Entry};

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{
        ObservedSets, connected_of, cordoned_of,
        observation::{
            InstanceObserved, InstanceState, Observation, Progress, Report, observation_key,
        },
    },
    release::{Release, release_key},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
};
use swell_values::{
    ids::ReleaseId,
    units::{Millis, Timestamp},
};

/// The pause after the first round of healing. It doubles with each further round, up to
/// `PAUSE_MAX`.
const PAUSE_FIRST: Millis = Millis::from_secs(30);
const PAUSE_MAX: Millis = Millis::from_secs(600);

/// After this long without a round of healing, the pause returns to its initial length.
const CALM_AFTER: Millis = Millis::from_secs(1800);

/// The most reports of one deployment that are read at a time.
const READ_MAX: usize = 500;

/// The most targets of one round. Their names are part of the desired state.
const ROUND_TARGETS_MAX: u64 = 100;

/// The number of the round of healing that may begin at `now`, counted from 1. None if no round may
/// begin yet.
pub(crate) fn next_round(deployment: &Deployment, now: Timestamp) -> Option<u32> {
    // A round far in the future was stamped by a wrong clock, and must not hold healing back.
    match deployment.healing.as_ref().filter(|last| now.0.abs_diff(last.at.0) < CALM_AFTER.0) {
        Some(last) => {
            let pause = PAUSE_MAX.min(Millis(PAUSE_FIRST.0 << (last.round - 1).min(16)));
            (now.since(last.at) >= pause).then_some(last.round.saturating_add(1))
        }
        None => Some(1),
    }
}

/// Chooses the targets of a round among the `overdue` ones: at most half of them and at most a
/// tenth of the `members`, but at least one. The choice rotates from round to round, so that a
/// target that keeps failing does not starve the others.
pub(crate) fn targets_of_round(round: u32, overdue: &RoaringBitmap, members: u64) -> RoaringBitmap {
    let size = (members / 10).min(overdue.len() / 2).clamp(1, ROUND_TARGETS_MAX);
    let first = (u64::from(round - 1) * size).checked_rem(overdue.len()).unwrap_or(0);
    overdue.iter().chain(overdue).skip(first as usize).take(size as usize).collect()
}

/// Tracks the monotonic time at which each target of one deployment became unhealthy.
#[derive(Debug, Clone, Default)]
pub(crate) struct UnhealthySince(BTreeMap<u32, Millis>);

impl UnhealthySince {
    /// Reads the reports of `members`, and returns the targets that have been unhealthy for their
    /// service's `restart_after`.
    pub fn overdue<T: ReadTables>(
        &mut self,
        tables: &T,
        deployment: &Deployment,
        members: &RoaringBitmap,
        now: Millis,
    ) -> Result<RoaringBitmap, TablesError> {
        let before = std::mem::take(&mut self.0);
        let mut overdue = RoaringBitmap::new();
        let mut releases = BTreeMap::new();
        for target in suspects(tables, deployment, members)? {
            let observation: Option<Observation> =
                tables.get(&observation_key(&deployment.id(), target))?;
            let Some(Observation { report, .. }) = observation else { continue };
            let Some(wait) = shortest_wait(tables, &report, &mut releases)? else { continue };

            let since = before.get(&target).copied().unwrap_or(now);
            self.0.insert(target, since);
            if now.0.saturating_sub(since.0) >= wait.0 {
                overdue.insert(target);
            }
        }
        Ok(overdue)
    }
}

/// The targets whose reports may show a hung instance, at most [`READ_MAX`].
fn suspects<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    members: &RoaringBitmap,
) -> Result<Vec<u32>, TablesError> {
    let observed = ObservedSets::of(tables, &deployment.id(), members)?;
    let unsettled = members - &observed.settled;
    // A target counts as settled even if the old release hangs beside the new one.
    let without_warm = match &deployment.split {
        Some(split) => observed.settled_on(Some(&split.new)) - &observed.warm,
        None => RoaringBitmap::new(),
    };

    let mut suspects = Vec::new();
    for targets in [unsettled, without_warm] {
        let reachable = connected_of(tables, &targets)? - cordoned_of(tables, &targets)?;
        suspects.extend(reachable.iter().take(READ_MAX - suspects.len()));
    }
    Ok(suspects)
}

/// The shortest `restart_after` of the failing instances in `report`. None if none may be healed.
fn shortest_wait<T: ReadTables>(
    tables: &T,
    report: &Report,
    releases: &mut BTreeMap<ReleaseId, Option<Release>>,
) -> Result<Option<Millis>, TablesError> {
    let mut waits = Vec::new();
    for instance in report.instances.iter().filter(|instance| is_failing(instance, report)) {
        let release = match releases.entry(instance.release.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(tables.get(&release_key(&instance.release))?),
        };
        let service = release.as_ref().and_then(|it| it.file.service.get(&instance.service));
        waits.extend(service.map(|service| service.health.restart_after));
    }
    Ok(waits.into_iter().filter(|wait| *wait > Millis(0)).min())
}

/// Whether an instance that has served does not answer. The agent itself retries a release that has
/// not become healthy yet.
fn is_failing(instance: &InstanceObserved, report: &Report) -> bool {
    let has_served = report.progress == Progress::Unhealthy
        || report.release.as_ref() != Some(&instance.release);
    has_served && matches!(instance.state, InstanceState::Unhealthy | InstanceState::Starting)
}

#[cfg(test)]
mod tests {
    use swell_records::{fleet::EnvironmentAction, rollout::Healing};
    use swell_values::testing::name;

    use super::*;
    use crate::testing::{FILE, World};

    #[test]
    fn round_never_has_all_targets_and_they_take_turns() {
        let of = |round, overdue: u32, members| {
            Vec::from_iter(targets_of_round(round, &(0..overdue).collect(), members))
        };
        assert_eq!(
            [of(1, 3, 3), of(2, 3, 3), of(4, 3, 3), of(1, 2, 20), of(2, 20, 20), of(1, 0, 5)],
            [&[0][..], &[1], &[0], &[0], &[2, 3], &[]]
        );
    }

    #[test]
    fn rounds_wait_longer_each_time_and_leave_the_warm_release_running() {
        let (mut world, file) = World::with_fleet(4, FILE);
        world.deployed(1, &file);
        world.deployed(2, &file);
        world.ok(EnvironmentAction::Heal {
            name: name("production"),
            pipeline: name("shop"),
            targets: [1, 2].into(),
        });
        let mut deployment = world.deployment();
        let Some(first) = deployment.healing.clone() else { panic!("no round began") };
        assert_eq!(first.targets.len(), 1);
        assert!(deployment.warm_until().is_some());

        let mut after = |round, seconds| {
            deployment.healing = Some(Healing { round, ..first.clone() });
            next_round(&deployment, first.at.plus(Millis::from_secs(seconds)))
        };
        assert_eq!(
            [after(1, 29), after(1, 30), after(3, 119), after(9, 600), after(9, 1800)],
            [None, Some(2), None, Some(10), Some(1)]
        );
    }
}
