//! Recognizes a failure that the old release shares with the new one, as under overload or without
//! a database. It proves nothing against the new release, so the rollout pauses instead of rolling
//! back. If both releases stall on a few targets only, the machines are at fault, and the step is
//! repeated. This module reads the reports of a sample of targets.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use swell_analysis::Weight;
use swell_pipeline_file::{Service, Start};
use swell_records::{
    fleet::{
        connected_of, members,
        observation::{InstanceObserved, Observation, Progress, TargetFailure, observation_key},
    },
    release::{Release, release_key},
    rollout::{Disturbance, Evidence, Purpose, Rollout, TargetSample, Verdict},
    tables::{ReadTables, TablesError},
};
use swell_values::ids::ServiceName;

use super::blame::could_explain_requests;
use crate::workload::reported::Reported;

/// The most targets whose reports are read for each release.
const SAMPLE_MAX: usize = 20;

/// The verdict on a gate that fails with `evidence`. If both releases fail, the new one is only
/// suspect. It still loses its traffic, because it may be what overloads a common database.
pub(super) fn verdict_on_failure<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    evidence: Evidence,
) -> Result<(Verdict, Evidence), TablesError> {
    let failed = &rollout.sets.failed;
    if matches!(evidence, Evidence::Traffic(_) | Evidence::Fuse(_) | Evidence::Http { .. })
        && could_explain_requests(rollout, failed)
        && let Some(targets) = stalled_targets(tables, rollout, failed)?
    {
        return Ok((Verdict::Inconclusive, Evidence::Disturbed(Disturbance::Stall { targets })));
    }

    let would_roll_back = rollout.purpose == Purpose::Deploy && !rollout.settings.irreversible;
    // A fuse blows only while the old release answers.
    if !would_roll_back || matches!(evidence, Evidence::Fuse(_)) {
        return Ok((Verdict::Fail, evidence));
    }

    let doubt = shared_failure(tables, rollout)?.or(possible_overload(tables, rollout)?);
    Ok(match doubt {
        Some(doubt) => (Verdict::Suspect, doubt),
        None => (Verdict::Fail, evidence),
    })
}

/// The `failed` targets, if they fail only because their machines stall. None if the old release
/// fails elsewhere too, because a cause that all targets share is not a machine.
pub(super) fn stalled_targets<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    failed: &RoaringBitmap,
) -> Result<Option<TargetSample>, TablesError> {
    let reports = sample(tables, rollout, failed)?;
    let is_stalled = |Observation { report, .. }: &Observation| {
        report.release.as_ref() == Some(&rollout.release) && report.is_stalled()
    };
    if rollout.purpose != Purpose::Deploy || reports.is_empty() || !reports.iter().all(is_stalled) {
        return Ok(None);
    }

    let others = connected_of(tables, &(rollout.plan.targets() - failed))?;
    let others = sample(tables, rollout, &others)?;
    let is_failing_old =
        |instance: &InstanceObserved| instance.fails_probe && instance.release != rollout.release;
    let failing = others.iter().filter(|seen| seen.report.staying().any(is_failing_old)).count();
    let is_widespread =
        if others.is_empty() { failed.len() > 1 } else { failing * 2 >= others.len() };
    if is_widespread { Ok(None) } else { TargetSample::of(tables, failed).map(Some) }
}

/// The evidence that the new release only timed out, and had all traffic, as after a blue-green
/// switch. The old release cannot share an overload while it is idle.
fn possible_overload<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<Evidence>, TablesError> {
    let failed = &rollout.sets.failed;
    let has_all_traffic = rollout.present_step().is_some_and(|step| step.weight == Weight::ALL);
    if !has_all_traffic || failed.is_empty() {
        return Ok(None);
    }

    let timed_out = |Observation { report, .. }: &Observation| {
        report.progress == Progress::Unhealthy
            && report.failure.as_ref().is_some_and(TargetFailure::is_timeout)
    };
    if !sample(tables, rollout, failed)?.iter().all(timed_out) {
        return Ok(None);
    }
    Ok(Some(Evidence::TimedOutUnderLoad { failed: TargetSample::of(tables, failed)? }))
}

/// The evidence that every service which fails in the new release also fails in the old one.
fn shared_failure<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
) -> Result<Option<Evidence>, TablesError> {
    let Some(stable) = &rollout.stable else { return Ok(None) };
    let Some(release) = tables.get::<Release>(&release_key(&rollout.release))? else {
        return Ok(None);
    };
    if *stable == release.id {
        return Ok(None);
    }

    let present = connected_of(tables, &members(tables, &rollout.environment)?)?;
    let mut evidence = None;
    for service in failing_services(tables, rollout, &present)? {
        let old = failing_old_targets(tables, rollout, &service, &present)?;
        if old.is_empty() || replaces_dependency(&release, &service) {
            return Ok(None);
        }
        let old = TargetSample::of(tables, &old)?;
        evidence = Some(Evidence::BothReleasesFail { service, old });
    }
    Ok(evidence)
}

/// Whether the old instances of `service` may have lost another service to `release`, such as their
/// database. A rollback would then repair both.
fn replaces_dependency(release: &Release, service: &ServiceName) -> bool {
    let is_replaced = |other: &Service| other.start == Start::InPlace && !other.ports.is_empty();
    release.file.service.iter().any(|(name, other)| name != service && is_replaced(other))
}

/// The services that fail in the new release.
fn failing_services<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    present: &RoaringBitmap,
) -> Result<BTreeSet<ServiceName>, TablesError> {
    let changed = &rollout.sets.changed & present;
    let failed = &changed & &rollout.sets.failed;
    let suspects = if failed.is_empty() { changed } else { failed };

    let mut services = BTreeSet::new();
    for Observation { report, .. } in sample(tables, rollout, &suspects)? {
        for instance in report.staying() {
            if instance.release == rollout.release && instance.fails_probe {
                services.insert(instance.service.clone());
            }
        }
        if report.progress.is_failing() {
            services.extend(report.failure.and_then(|failure| failure.service));
        }
    }
    Ok(services)
}

/// The sampled targets on which the old release of `service` fails its probes. Empty unless they
/// are at least half of the sample.
///
/// Unchanged targets are the better witnesses, because a bad release can starve its neighbor.
fn failing_old_targets<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    service: &ServiceName,
    present: &RoaringBitmap,
) -> Result<RoaringBitmap, TablesError> {
    let running = Reported::of(tables, &rollout.deployment_id(), present)?.service(service).targets;
    let unchanged = &running - &rollout.sets.changed;
    let witnesses = if unchanged.is_empty() { running } else { unchanged };
    let is_failing_old = |instance: &InstanceObserved| {
        instance.fails_probe && instance.service == *service && instance.release != rollout.release
    };

    let sample = sample(tables, rollout, &witnesses)?;
    let failing = sample.iter().filter(|seen| seen.report.staying().any(is_failing_old));
    let failing: RoaringBitmap = failing.map(|seen| seen.target).collect();
    Ok(if failing.len() * 2 >= sample.len() as u64 { failing } else { RoaringBitmap::new() })
}

/// The last reports of some of `targets`, evenly spread.
fn sample<T: ReadTables>(
    tables: &T,
    rollout: &Rollout,
    targets: &RoaringBitmap,
) -> Result<Vec<Observation>, TablesError> {
    let step = (targets.len() as usize).div_ceil(SAMPLE_MAX).max(1);
    let mut reports = Vec::new();
    for target in targets.iter().step_by(step) {
        let key = observation_key(&rollout.deployment_id(), target);
        reports.extend(tables.get::<Observation>(&key)?);
    }
    Ok(reports)
}
