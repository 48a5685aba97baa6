//! Decides which targets are changed next, and the verdicts of gates.

use roaring::RoaringBitmap;
use swell_records::{
    fleet::{cordoned_of, members},
    gate::Gate,
    release::{Release, release_key},
    rollout::{
        Deployment, Disturbance, Evidence, FailureCause, Purpose, Rollout, RolloutAction,
        TargetSample, Verdict, WaitReason, WaveTally, reason::bounded,
    },
    tables::{ReadTables, TablesError},
};
use swell_values::units::Millis;

use super::{Conditions, Next, serving_nothing, tasks};
use crate::{
    rollout::{
        canary,
        plan::{BatchInput, next_placed_batch},
        regions::unhealthy_region,
        repeat::settles_until,
        shared_failure::{stalled_targets, verdict_on_failure},
    },
    workload::{
        availability::{at_risk, is_stepwise, max_unavailable, returned},
        placement::rollouts::{is_vacuous, waiting_givers},
        port_leases,
    },
};

/// The current wave, with overdue targets counted as failed.
struct Wave {
    tally: WaveTally,
    /// Changed targets that the wave still waits for. They are not healthy, failed or overdue, and
    /// no promotion has accepted their failure.
    pending: RoaringBitmap,
    /// Whether the batch's deadline has passed.
    is_late: bool,
}

pub(super) fn next<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
) -> Result<Next, TablesError> {
    let wave = wave(rollout, &members(tables, &rollout.environment)?, seen);
    if let Some(evidence) = too_large(tables, rollout, &wave)? {
        return Ok(verdict(rollout, Verdict::Fail, evidence));
    }

    // A rollback is judged only after all of its targets have settled or the deadline has passed,
    // because there is no earlier release to go back to.
    let settled = &(&wave.tally.healthy | &wave.tally.failed) | &seen.lost;
    let is_settled = rollout.purpose == Purpose::Deploy
        || wave.is_late
        || wave.tally.targets.is_subset(&settled);
    if is_settled && wave.tally.has_too_many_failures() {
        return too_many_failures(tables, rollout, seen, &wave);
    }

    if rollout.gate != Gate::Before
        && canary::replacement(tables, rollout, &wave.tally.members)?.is_some()
    {
        return Ok(Next::act(RolloutAction::ReplaceCanary { rollout: rollout.id }));
    }

    let of_tasks = tasks::next(tables, rollout)?;
    // During the bake, report the bake as the reason to wait, even if a command gate is still
    // running.
    let is_baking = seen.elapsed < rollout.step_duration();
    if let Some(next) = of_tasks.filter(|next| next.action.is_some() || !is_baking) {
        let passes_after = rollout.gate == Gate::After
            && matches!(
                next.action,
                Some(RolloutAction::RecordVerdict { verdict: Verdict::Pass, .. })
            );
        return Ok(if passes_after {
            missing_data(tables, rollout, seen, &wave)?.unwrap_or(next)
        } else {
            next
        });
    }

    if let Some((region, targets)) =
        unhealthy_region(tables, rollout, &wave.tally.members, &seen.connected)?
    {
        return Ok(Next::wait(WaitReason::RegionUnhealthy {
            region,
            targets: TargetSample::of(tables, &targets)?,
        }));
    }

    match rollout.gate {
        Gate::Convergence => converge(tables, rollout, seen, &wave),
        _ if is_baking => Ok(Next::wait(WaitReason::Bake {
            elapsed: whole_secs(seen.elapsed),
            duration: rollout.settings.bake,
        })),
        _ if !rollout.pending.is_empty() => {
            Ok(Next::wait(WaitReason::Checks { gates: rollout.pending.clone() }))
        }
        _ => {
            if let Some(next) = missing_data(tables, rollout, seen, &wave)? {
                return Ok(next);
            }
            let changed = &rollout.sets.changed & &wave.tally.members;
            let healthy = &(&rollout.sets.healthy & &changed) & &seen.connected;
            let evidence = Evidence::Baked {
                healthy: healthy.len(),
                changed: changed.len(),
                duration: rollout.step_duration(),
            };
            Ok(verdict(rollout, Verdict::Pass, evidence))
        }
    }
}

/// The evidence against a release that its targets cannot be sent. Only version 0.2.0 started such
/// rollouts, and its agents do not know why they fail.
fn too_large<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    wave: &Wave,
) -> Result<Option<Evidence>, TablesError> {
    if wave.tally.changed.is_empty() || !wave.tally.healthy.is_empty() {
        return Ok(None);
    }
    let Some(release) = tables.get::<Release>(&release_key(&rollout.release))? else {
        return Ok(None);
    };
    let Err(oversize) = release.file.check_size_in(&rollout.environment) else { return Ok(None) };
    let failed = TargetSample::of(tables, &wave.tally.changed)?;
    Ok(Some(Evidence::NoneHealthy { failed, cause: Some(FailureCause::TooLarge(oversize)) }))
}

fn wave(rollout: &Rollout, members: &RoaringBitmap, seen: &Conditions) -> Wave {
    let tally = WaveTally::new(rollout, members);
    let is_late =
        seen.elapsed > rollout.settings.batch_deadline && rollout.gate == Gate::Convergence;
    let mut pending = &(&tally.changed - &rollout.sets.healthy) - &rollout.sets.failed;
    pending -= &rollout.sets.accepted;
    if rollout.purpose == Purpose::Rollback {
        // A rollback does not wait for lost targets: they converge when they connect again.
        pending -= &seen.lost;
    }

    // A target that has just disconnected is waited for. It is overdue once it is lost.
    let overdue =
        if is_late { &pending & &(&seen.connected | &seen.lost) } else { RoaringBitmap::new() };
    let tally = tally.with_overdue(rollout, overdue);
    Wave { pending: pending - &tally.failed, tally, is_late }
}

fn converge<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    wave: &Wave,
) -> Result<Next, TablesError> {
    let sets = &rollout.sets;
    let unchanged = wave.tally.unchanged();
    let mut changeable = &unchanged & &seen.connected;
    let cordoned = cordoned_of(tables, &changeable)?;
    changeable -= &cordoned;

    let left_out = (&unchanged & &seen.lost) | cordoned;
    // Exclude targets that were left out and still lack ports. Otherwise they would take the places
    // of other targets in every batch.
    changeable -= without_ports(tables, rollout, &(&changeable & &sets.left_out))?;

    let next = &changeable - waiting_givers(tables, rollout, &(&changeable | &wave.pending))?;
    let mut batch = batch(tables, rollout, &wave.tally.members, &next)?;
    let without_ports = without_ports(tables, rollout, &batch)?;
    batch -= &without_ports;

    let left_out = (left_out | without_ports) - &sets.left_out;
    if !batch.is_empty() || !left_out.is_empty() {
        return Ok(Next::act(RolloutAction::AssignTargets {
            rollout: rollout.id,
            targets: batch,
            left_out,
        }));
    }

    if !wave.pending.is_empty() {
        let targets = TargetSample::of(tables, &wave.pending)?;
        if wave.is_late {
            return Ok(Next::wait(WaitReason::Reconnection { targets }));
        }
        let remaining =
            whole_secs(Millis(rollout.settings.batch_deadline.0.saturating_sub(seen.elapsed.0)));
        return Ok(Next::wait(WaitReason::Convergence { targets, remaining }));
    }

    if !changeable.is_empty() {
        let targets = TargetSample::of(tables, &changeable)?;
        if wave.is_late {
            // No target is pending and the budget is spent: waiting longer changes nothing.
            let unavailable = TargetSample::of(
                tables,
                &at_risk(rollout, &wave.tally.members, &RoaringBitmap::new()),
            )?;
            let evidence = Evidence::UnavailabilityExhausted { unchanged: targets, unavailable };
            return failure(tables, rollout, evidence);
        }
        return Ok(Next::wait(WaitReason::Availability { targets }));
    }

    let undecided = &(&unchanged - &sets.left_out) - &seen.lost;
    if !undecided.is_empty() {
        return Ok(Next::wait(WaitReason::Connection {
            targets: TargetSample::of(tables, &undecided)?,
        }));
    }

    // A rollback can reach this point with failures if it left targets out, because those targets
    // never settle.
    if wave.tally.has_too_many_failures() {
        return too_many_failures(tables, rollout, seen, wave);
    }
    if let Some(next) = missing_data(tables, rollout, seen, wave)? {
        return Ok(next);
    }

    let unhealthy = &wave.tally.changed - &wave.tally.healthy;
    let down_before = (&unhealthy & &sets.down_before).len();
    let evidence = Evidence::Converged {
        healthy: wave.tally.healthy.len(),
        failed: unhealthy.len() - down_before,
        down_before,
        left_out: unchanged.len(),
    };
    Ok(verdict(rollout, Verdict::Pass, evidence))
}

/// Checks that a wave that would otherwise pass has healthy, connected targets, because missing
/// data never passes a gate. Returns what to do instead of passing, or None if the wave may pass. A
/// rollback needs only one target that has confirmed it, because its release was judged before.
fn missing_data<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    wave: &Wave,
) -> Result<Option<Next>, TablesError> {
    let tally = &wave.tally;
    let is_unreached = tally.would_end_unreached(rollout);
    if rollout.purpose == Purpose::Rollback {
        if !is_unreached {
            return Ok(None);
        }
        let evidence = unreached_evidence(tables, rollout, seen, wave)?;
        return Ok(Some(verdict(rollout, Verdict::Fail, evidence)));
    }

    let number = rollout.wave;
    if is_vacuous(tables, rollout)? {
        return Ok(Some(Next::wait(WaitReason::NoTargetsLeft { wave: number })));
    }

    let away = &(&tally.healthy - &seen.connected) - &seen.lost;
    if !away.is_empty() {
        let targets = TargetSample::of(tables, &away)?;
        return Ok(Some(Next::wait(WaitReason::Reconnection { targets })));
    }
    if !tally.healthy.is_disjoint(&seen.connected) {
        let silent = &tally.healthy & &seen.lost;
        if silent.is_empty() || (&tally.counted | &silent).len() <= tally.max_failures {
            return Ok(None);
        }
        return Ok(Some(Next::wait(WaitReason::HealthyTargetsLost {
            targets: TargetSample::of(tables, &silent)?,
        })));
    }

    let judged = &tally.judged - &rollout.sets.accepted;
    if !judged.is_empty() && judged.is_subset(&tally.failed) {
        if let Some(next) = after_stall(tables, rollout, seen, wave)? {
            return Ok(Some(next));
        }
        let failed = TargetSample::of(tables, &tally.counted)?;
        let evidence = Evidence::NoneHealthy { failed, cause: cause(rollout, wave) };
        return failure(tables, rollout, evidence).map(Some);
    }

    let has_earlier_waves = rollout.wave > 0 && !is_unreached;
    let reason = match (tally.targets.is_empty(), tally.changed.is_empty()) {
        // This wave has no targets left, and the earlier waves were judged.
        (true, _) if has_earlier_waves => return Ok(None),
        // No target of this wave can be changed, and earlier waves have healthy targets. Passing
        // keeps a host that is off for a week from holding up the others.
        (false, true)
            if has_earlier_waves && !rollout.sets.healthy.is_disjoint(&seen.connected) =>
        {
            return Ok(None);
        }
        (true, _) => WaitReason::NoTargetsLeft { wave: number },
        (false, true) => WaitReason::NoTargetsConnected { wave: number },
        (false, false) if !tally.healthy.is_empty() => {
            WaitReason::HealthyTargetsLost { targets: TargetSample::of(tables, &tally.healthy)? }
        }
        (false, false) => WaitReason::NoTargetsHealthy {
            wave: number,
            targets: TargetSample::of(tables, &tally.changed)?,
        },
    };
    Ok(Some(Next::wait(reason)))
}

/// Why a rollback has no healthy target: its release failed, or else no target could be reached.
fn unreached_evidence<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    wave: &Wave,
) -> Result<Evidence, TablesError> {
    let failed = &wave.tally.failed - &seen.lost;
    if failed.is_empty() {
        return Ok(Evidence::NoneReached {
            targets: TargetSample::of(tables, &wave.tally.targets)?,
        });
    }
    let cause = cause_among(rollout, wave, &failed);
    Ok(Evidence::NoneHealthy { failed: TargetSample::of(tables, &failed)?, cause })
}

/// Chooses the next batch of `changeable`. Targets that left the environment do not count as
/// unavailable.
fn batch<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    members: &RoaringBitmap,
    changeable: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    if !is_stepwise(rollout) {
        // The old instances serve until the new ones do, so that changing the whole wave costs no
        // availability.
        return Ok(changeable.clone());
    }

    let input = BatchInput {
        left: changeable,
        down: &serving_nothing(tables, rollout, changeable)?,
        at_risk: &(at_risk(rollout, members, &RoaringBitmap::new())
            | returned(tables, rollout, members)?),
        zones: &rollout.plan.zones,
        max_unavailable: max_unavailable(rollout),
        spread_zone: rollout.plan.spread_zone,
    };
    let placement = Deployment::load(tables, &rollout.deployment_id())?.placement;
    Ok(next_placed_batch(&input, &placement, u64::from(rollout.plan.total)))
}

/// The `targets` that cannot run the release, because their last free ports were leased to other
/// services after the rollout was planned.
fn without_ports<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    targets: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let release: Option<Release> =
        if targets.is_empty() { None } else { tables.get(&release_key(&rollout.release))? };
    match release {
        Some(release) => {
            port_leases::without_ports(tables, targets, &rollout.environment, &release)
        }
        None => Ok(RoaringBitmap::new()),
    }
}

/// What to do if the wave fails only because its machines stall: repeat the step, or wait if that
/// was just done.
fn after_stall<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    wave: &Wave,
) -> Result<Option<Next>, TablesError> {
    let Some(targets) = stalled_targets(tables, rollout, &wave.tally.counted)? else {
        return Ok(None);
    };
    if settles_until(rollout).is_some_and(|until| seen.elapsed < until) {
        return Ok(Some(Next::wait(WaitReason::Stall { targets })));
    }
    let evidence = Evidence::Disturbed(Disturbance::Stall { targets });
    Ok(Some(verdict(rollout, Verdict::Inconclusive, evidence)))
}

fn too_many_failures<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    seen: &Conditions,
    wave: &Wave,
) -> Result<Next, TablesError> {
    if let Some(next) = after_stall(tables, rollout, seen, wave)? {
        return Ok(next);
    }
    let failed = TargetSample::of(tables, &wave.tally.counted)?;
    let max_failures = wave.tally.max_failures;
    let cause = cause(rollout, wave);
    failure(tables, rollout, Evidence::TooManyFailures { failed, max_failures, cause })
}

fn failure<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    evidence: Evidence,
) -> Result<Next, TablesError> {
    let (found, evidence) = verdict_on_failure(tables, rollout, evidence)?;
    Ok(verdict(rollout, found, evidence))
}

fn verdict(rollout: &Rollout, verdict: Verdict, evidence: Evidence) -> Next {
    Next::act(rollout.verdict_of(rollout.gate, verdict, evidence))
}

/// The cause of the first failure that counts against the wave.
fn cause(rollout: &Rollout, wave: &Wave) -> Option<FailureCause> {
    cause_among(rollout, wave, &wave.tally.counted)
}

fn cause_among(rollout: &Rollout, wave: &Wave, failed: &RoaringBitmap) -> Option<FailureCause> {
    let reported =
        rollout.failures.iter().find(|kept| !kept.reverting && failed.contains(kept.target));
    match reported {
        Some(failed) => Some(FailureCause::Reported(bounded(&failed.failure.reason))),
        None if !wave.tally.overdue.is_empty() => {
            Some(FailureCause::Deadline(rollout.settings.batch_deadline))
        }
        None => None,
    }
}

fn whole_secs(millis: Millis) -> Millis {
    Millis(millis.0 / 1000 * 1000)
}
