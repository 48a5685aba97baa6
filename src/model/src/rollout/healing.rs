//! Decides which unhealthy instances are replaced automatically, and when. A restart does the
//! replacing.
//!
//! The servers decide this rather than each agent, because a database outage makes all instances
//! fail their probes at once.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use crate::{
    fleet::{
        ObservedSets, connected_of, cordoned_of,
        observation::{InstanceState, Observation, Progress, observation_key},
    },
    release::{Release, release_key},
    rollout::Deployment,
    tables::{ReadTables, TablesError},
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

/// The number of the round of healing that may begin at `now`, counted from 1. None if no round may
/// begin yet.
pub fn next_round(deployment: &Deployment, now: Timestamp) -> Option<u32> {
    if deployment.open_rollouts().next().is_some() || deployment.open_restart().is_some() {
        return None;
    }
    match deployment
        .restart
        .as_ref()
        .filter(|last| last.healing_round > 0 && now.since(last.at) < CALM_AFTER)
    {
        Some(last) => {
            let pause = PAUSE_MAX.min(Millis(PAUSE_FIRST.0 << (last.healing_round - 1).min(16)));
            (now.since(last.at) >= pause).then_some(last.healing_round.saturating_add(1))
        }
        None => Some(1),
    }
}

/// Chooses the targets of a round among the `overdue` ones: at most half of them and at most a
/// tenth of the `members`, but at least one. The choice rotates from round to round, so that a
/// target that keeps failing does not starve the others.
pub(crate) fn targets_of_round(round: u32, overdue: &RoaringBitmap, members: u64) -> RoaringBitmap {
    let size = (members / 10).min(overdue.len() / 2).max(1);
    let first = (u64::from(round - 1) * size).checked_rem(overdue.len()).unwrap_or(0);
    overdue.iter().chain(overdue).skip(first as usize).take(size as usize).collect()
}

/// Tracks the time at which each target of one deployment became unhealthy.
#[derive(Debug, Default)]
pub struct UnhealthySince(BTreeMap<u32, Timestamp>);

impl UnhealthySince {
    /// Reads the reports of `members`, and returns the targets that have been unhealthy for their
    /// service's `restart_after`.
    ///
    /// # Errors
    /// When state cannot be read.
    pub fn overdue<T: ReadTables>(
        &mut self,
        tables: &T,
        deployment: &Deployment,
        members: &RoaringBitmap,
        now: Timestamp,
    ) -> Result<RoaringBitmap, TablesError> {
        let (before, mut overdue) = (std::mem::take(&mut self.0), RoaringBitmap::new());
        let Some(stable) = deployment.stable.as_ref().filter(|_| deployment.rollout.is_none())
        else {
            return Ok(overdue);
        };
        let unsettled = members - ObservedSets::of(tables, &deployment.id(), members)?.settled;
        let suspects = connected_of(tables, &unsettled)? - cordoned_of(tables, &unsettled)?;
        let release: Option<Release> =
            if suspects.is_empty() { None } else { tables.get(&release_key(stable))? };
        let Some(release) = release else { return Ok(overdue) };
        for target in suspects.iter().take(READ_MAX) {
            let Some(Observation { report, .. }) =
                tables.get(&observation_key(&deployment.id(), target))?
            else {
                continue;
            };
            if report.progress != Progress::Unhealthy || report.release.as_ref() != Some(stable) {
                continue;
            }
            let since =
                *self.0.entry(target).or_insert(before.get(&target).copied().unwrap_or(now));
            let failing = report.instances.iter().filter(|instance| {
                instance.release == *stable && instance.state != InstanceState::Serving
            });
            let mut waits = failing
                .filter_map(|instance| release.file.service.get(&instance.service))
                .map(|service| service.health.restart_after);
            if waits.any(|wait| wait > Millis(0) && now.since(since) >= wait) {
                overdue.insert(target);
            }
        }
        Ok(overdue)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        apply::testing::{FILE, World, name},
        command::EnvironmentAction,
    };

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
    fn rounds_wait_longer_each_time_and_give_way_to_a_person() {
        let (mut world, file) = World::with_fleet(4, FILE);
        world.deployed(1, &file);
        world.ok(EnvironmentAction::Heal {
            name: name("production"),
            pipeline: name("shop"),
            targets: [1, 2].into(),
        });
        let mut deployment = world.deployment();
        let Some(restart) = deployment.restart.clone() else { panic!("no round began") };
        assert_eq!(
            (restart.waiting.len(), next_round(&deployment, Timestamp(u64::MAX))),
            (1, None)
        );
        let mut after = |healing_round, seconds| {
            deployment.restart = Some(crate::rollout::Restart {
                healing_round,
                state: crate::rollout::RestartState::Failed,
                ..restart.clone()
            });
            next_round(&deployment, restart.at.plus(Millis::from_secs(seconds)))
        };
        assert_eq!(
            [after(1, 29), after(1, 30), after(3, 119), after(9, 600), after(9, 1800)],
            [None, Some(2), None, Some(10), Some(1)]
        );

        world.ok(EnvironmentAction::Restart {
            name: name("production"),
            pipeline: name("shop"),
            target: None,
            why: None,
        });
        assert!(world.deployment().requested_restart().is_some_and(|restart| restart.total == 4));
    }
}
