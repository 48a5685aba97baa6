//! Turns the minutes of the history into points, and rollouts and events into its marks.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use swell_analysis::Totals;
use swell_api::{
    open::Open,
    traffic::{
        history::{HistoryPointView, MarkKind, MarkView, ServiceHistoryView},
        judgment::millis,
    },
};
use swell_records::{
    event::{DataKey, Event},
    release::{Release, release_key},
    rollout::{Deployment, Purpose, RolloutHead, deployment_key},
    tables::{ReadTables, TablesError},
};
use swell_values::{
    ids::{DeploymentId, ServiceName},
    units::Timestamp,
};
use swell_wire::history::{DeploymentHistory, History, Measurement, TRAFFIC_PERIOD, Usage};

/// The most points of a service, unless the caller chooses the step.
const POINTS_USUAL: u64 = 360;

/// The number of intervals in each point, for a step of `wanted_ms`.
pub fn intervals_per_point(history: &History, wanted_ms: Option<u64>) -> u64 {
    let all = history.slots.end - history.slots.start;
    let wanted = match wanted_ms {
        Some(step_ms) => step_ms.div_ceil(history.interval.0),
        None => all.div_ceil(POINTS_USUAL),
    };
    wanted.min(all).max(1)
}

/// The services of the deployment `id`, with points of `step` intervals.
pub fn service_histories<T: ReadTables>(
    tables: &T,
    history: &History,
    id: &DeploymentId,
    step: u64,
) -> Result<Vec<ServiceHistoryView>, TablesError> {
    let Some(measured) = history.deployments.get(id) else { return Ok(Vec::new()) };
    let deployed = deployed_services(tables, id)?;
    let names: BTreeSet<&ServiceName> = deployed.keys().chain(measured.services.keys()).collect();

    let nothing = BTreeMap::new();
    let mut services = Vec::new();
    for name in names {
        let minutes = measured.services.get(name).unwrap_or(&nothing);
        let has_requests = minutes.values().any(|minute| minute.traffic.requests > 0);
        let is_routed = has_requests || deployed.get(name) == Some(&true);
        let series = Series { history, measured, minutes, is_routed };
        let slots = &history.slots;
        services.push(ServiceHistoryView {
            name: name.to_string(),
            pipeline: id.pipeline.to_string(),
            routed: is_routed,
            current: series.point(slots.end.saturating_sub(1)..slots.end),
            summary: series.point(slots.clone()),
            worst: series.worst(),
            points: steps(slots, step).map(|slots| series.point(slots)).collect(),
        });
    }
    Ok(services)
}

/// The services of the stable release, each with whether gateways route to it.
fn deployed_services<T: ReadTables>(
    tables: &T,
    id: &DeploymentId,
) -> Result<BTreeMap<ServiceName, bool>, TablesError> {
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(&id.environment, &id.pipeline))?;
    let Some(stable) = deployment.and_then(|one| one.stable) else { return Ok(BTreeMap::new()) };
    let release: Option<Release> = tables.get(&release_key(&stable))?;

    let mut services = BTreeMap::new();
    for (name, service) in release.iter().flat_map(|release| &release.file.service) {
        let is_routed = service.traffic_port().is_some() && !id.pipeline.is_accessory();
        services.insert(name.clone(), is_routed);
    }
    Ok(services)
}

/// Divides `slots` at the multiples of `step`, so that a point stays the same as time passes.
fn steps(slots: &Range<u64>, step: u64) -> impl Iterator<Item = Range<u64>> {
    let Range { start, end } = *slots;
    (start / step..end.div_ceil(step))
        .map(move |number| (number * step).max(start)..((number + 1) * step).min(end))
}

/// The intervals of one service.
struct Series<'h> {
    history: &'h History,
    measured: &'h DeploymentHistory,
    minutes: &'h BTreeMap<u64, Measurement>,
    is_routed: bool,
}

impl Series<'_> {
    fn point(&self, slots: Range<u64>) -> HistoryPointView {
        let mut point = HistoryPointView {
            at: self.history.start_of(slots.start).0,
            ..HistoryPointView::default()
        };
        if self.is_routed {
            self.add_traffic(&mut point, slots.clone());
        }

        let mut usages: Vec<Usage> = self.minutes.range(slots).map(|(_, one)| one.usage).collect();
        usages.retain(|usage| usage.instances > 0);
        if !usages.is_empty() {
            let cpu_millis: f64 = usages.iter().map(|usage| usage.cpu_millis as f64).sum();
            point.cpu_cores = Some((cpu_millis / usages.len() as f64).round() / 1000.0);
        }
        point.memory_bytes = usages.iter().map(|usage| usage.memory_bytes).max();
        point.largest_instance_bytes = usages.iter().map(|usage| usage.largest_bytes).max();
        point.instances = usages.iter().map(|usage| usage.instances).max();
        point
    }

    /// Adds the requests, unless no gateway reported on any of `slots`.
    fn add_traffic(&self, point: &mut HistoryPointView, slots: Range<u64>) {
        let interval_ms = self.history.interval.0;
        let periods_per_gateway = (interval_ms / TRAFFIC_PERIOD.0).max(1);
        let mut totals = Totals::default();
        let mut reported_ms = 0;
        let mut is_partial = false;
        for slot in slots {
            let periods = self.measured.periods.get(&slot).copied().unwrap_or_default();
            let traffic = self.minutes.get(&slot).map(|minute| &minute.traffic);
            let traffic = traffic.filter(|traffic| **traffic != Totals::default());
            is_partial |= periods == 0 || !periods.is_multiple_of(periods_per_gateway);
            if periods > 0 || traffic.is_some() {
                reported_ms += interval_ms;
            }
            if let Some(traffic) = traffic {
                totals.add(traffic);
            }
        }
        if reported_ms == 0 {
            return;
        }

        let figures = totals.figures();
        let per_minute = figures.requests as f64 * 60_000.0 / reported_ms as f64;
        point.requests = Some(figures.requests);
        point.errors = Some(figures.errors);
        point.requests_per_minute = Some((per_minute * 1000.0).round() / 1000.0);
        point.p50_ms = figures.p50_us.map(millis);
        point.p99_ms = figures.p99_us.map(millis);
        point.partial = is_partial;
    }

    /// The latest of the intervals with the most errors.
    fn worst(&self) -> Option<HistoryPointView> {
        let failing = self.minutes.iter().filter(|(_, minute)| minute.traffic.errors > 0);
        let (slot, _) = failing.max_by_key(|(_, minute)| minute.traffic.errors)?;
        Some(self.point(*slot..slot + 1))
    }
}

/// The marks of a rollout: its start, and the time `turned_back` at which it began to roll back.
pub fn rollout_marks(head: &RolloutHead, turned_back: Option<Timestamp>) -> Vec<MarkView> {
    let release = &head.release;
    let (kind, summary) = match head.purpose {
        Purpose::Deploy => (MarkKind::Deploy, format!("Deploy of {release}")),
        Purpose::Rollback => (MarkKind::Rollback, format!("Rollback to {release}")),
    };
    let mark = |at: Timestamp, kind: MarkKind, summary: String| MarkView {
        at: at.0,
        kind: Open::Known(kind),
        summary,
        rollout: Some(head.id.to_string()),
    };

    let started = head.started_at.map(|at| mark(at, kind, summary));
    let turned =
        turned_back.map(|at| mark(at, MarkKind::Rollback, format!("Rollback of {release}")));
    started.into_iter().chain(turned).collect()
}

/// The mark of an event `flag.changed`.
pub fn flag_mark(event: &Event) -> MarkView {
    let flag = event.data.get(&DataKey::Flag).map_or("", String::as_str);
    let summary = match event.to.as_deref() {
        None | Some("absent") => format!("Flag {flag} removed"),
        Some(value) => format!("Flag {flag} set to {value}"),
    };
    MarkView { at: event.at.0, kind: Open::Known(MarkKind::Flag), summary, rollout: None }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_analysis::Outcome;
    use swell_rules::testing::{FILE, World};
    use swell_values::{testing::name, units::Millis};

    use super::*;

    fn minute(requests: u64, outcome: Outcome, memory_bytes: u64) -> Measurement {
        let mut traffic = Totals::default();
        (0..requests).for_each(|_| traffic.record(outcome));
        let instances = memory_bytes.min(1);
        let usage = Usage { instances, cpu_millis: 250, memory_bytes, largest_bytes: memory_bytes };
        Measurement { traffic, usage }
    }

    /// A good minute, a quiet one, an outage, and a minute without reports.
    fn services(step: u64) -> Vec<ServiceHistoryView> {
        let (mut world, file) = World::with_fleet(1, FILE);
        world.deployed(1, &file);
        let good = Outcome { failed: false, latency_us: Some(10_000) };
        let refused = Outcome { failed: true, latency_us: None };
        let web =
            [(4, minute(90, good, 300)), (5, minute(0, good, 100)), (6, minute(30, refused, 0))];
        let worker = [(4, minute(0, good, 50))];
        let measured = DeploymentHistory {
            services: [(name("web"), web.into()), (name("worker"), worker.into())].into(),
            periods: [(4, 24), (5, 12), (6, 7)].into(),
        };

        let id: DeploymentId = "shop/production".parse().unwrap();
        let deployments = [(id.clone(), measured)].into();
        let history = History { interval: Millis::from_secs(60), slots: 4..8, deployments };
        service_histories(&world.tables, &history, &id, step).unwrap()
    }

    #[test]
    fn quiet_minute_is_zero_and_a_minute_without_reports_is_a_gap() {
        let services = services(1);
        let figures =
            |one: &HistoryPointView| (one.requests, one.errors, one.memory_bytes, one.partial);
        let expected = [
            (Some(90), Some(0), Some(300), false),
            (Some(0), Some(0), Some(100), false),
            (Some(30), Some(30), None, true),
            (None, None, None, false),
        ];
        assert_eq!(services[0].points.iter().map(figures).collect::<Vec<_>>(), expected);
        assert_eq!(
            services[0].current,
            HistoryPointView { at: 420_000, ..HistoryPointView::default() }
        );
        assert_eq!(services[0].worst.as_ref().unwrap().at, 360_000);
        assert_eq!(figures(&services[1].points[0]), (None, None, Some(50), false));
    }

    #[test]
    fn longer_step_has_the_mean_of_the_reported_minutes_and_the_peak_of_memory() {
        let web = services(3).remove(0);
        let starts: Vec<u64> = web.points.iter().map(|point| point.at).collect();
        assert_eq!(starts, [240_000, 360_000]);
        let HistoryPointView { requests_per_minute, cpu_cores, memory_bytes, .. } = web.summary;
        assert_eq!(
            (requests_per_minute, cpu_cores, memory_bytes),
            (Some(40.0), Some(0.25), Some(300))
        );
    }
}
