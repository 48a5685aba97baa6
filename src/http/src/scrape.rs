//! Reads the current value of each metric, from replicated state and from this server's own meters.

use std::{collections::BTreeMap, sync::Arc};

use crate::{app::App, metrics::declarations as metric, problem::Problem};
use swell_api::traffic::history::ServiceHistoryView;
use swell_raft::View;
use swell_records::{
    backup::BackupStatus,
    build::{
        Build, BuildCount, BuildState, OpenBuild, Resources,
        cache::{CacheResult, CacheTotals},
    },
    cluster::Cluster,
    condition::{ConditionKind, RecordedCondition},
    fleet::connected,
    rollout::{DeploymentByPipeline, OpenRollout, RolloutHead, RolloutState},
    server::ServerState,
    tables::{ReadTables, Scan, key},
    token::next_machine_expiry,
};
use swell_rules::{
    authorization::access::{Rights, Visible},
    build::queue::QueueStatus,
    control_plane::server::{health::Survey, majority::failure_tolerance},
};
use swell_system::{clock::unix_ms, metrics::Scrape};
use swell_values::{
    ids::DeploymentId,
    subject::Subject,
    units::{Millis, Timestamp},
};
use swell_views::history::service_histories;
use swell_wire::{distribution::FetchTotals, history::History};

/// The most deployments and services that have metrics in one scrape.
const DEPLOYMENTS_MAX: usize = 1000;
const SERVICES_MAX: usize = 2000;

/// All metrics, in the text format of Prometheus.
pub async fn text(app: &App, rights: Arc<Rights>) -> Result<String, Problem> {
    let node = app.node.clone();
    let waits = app.waits.clone();
    let services = Services::read(app, Arc::clone(&rights)).await?;
    let mut out = app
        .read(move |view| {
            let mut out = Scrape::new(metric::METRICS);
            let status = node.status();
            let leads = status.leader == Some(status.node_id);
            out.add(&metric::LEADER, &[], f64::from(u8::from(leads)));
            let has_leader = status.leader.is_some() && *node.in_touch().borrow();
            out.add(&metric::LEADER_KNOWN, &[], f64::from(u8::from(has_leader)));
            out.add(&metric::RAFT_TERM, &[], status.term as f64);
            out.add(&metric::APPLIED_INDEX, &[], view.applied() as f64);
            out.add(&metric::LOG_INDEX, &[], status.last_log.unwrap_or_default() as f64);
            for (what, bytes) in [
                ("log", status.log_bytes),
                ("state", status.state_bytes),
                ("snapshots", status.snapshot_bytes),
            ] {
                out.add(&metric::DISK_BYTES, &[&what], bytes as f64);
            }
            of_state(view, &mut out)?;
            of_work(view, &rights, &mut out)?;
            of_conditions(view, &rights, node.now(), &mut out)?;
            services.add_to(view, &mut out)?;
            of_queue(&*waits.queue(view, 0)?, &mut out);
            Ok(out)
        })
        .await?;

    if let Ok(usage) = app.content.usage().await {
        if let Some(totals) = usage.totals {
            out.add(&metric::CONTENT_BYTES, &[], totals.bytes as f64);
        }
        if let Some(missing_replicas) = usage.missing_replicas {
            out.add(&metric::CONTENT_MISSING_REPLICAS, &[], missing_replicas as f64);
        }
        out.add(&metric::CONTENT_FREE_BYTES, &[], usage.free_bytes as f64);
    }

    of_servers(&app.node.survey().await?, &mut out);
    of_fetches(app.sessions.fetch_totals(), &mut out);
    out.add(&metric::JOURNAL_DROPPED_BYTES, &[], app.sessions.dropped_output_bytes() as f64);
    app.meters.write(&mut out);
    Ok(out.into_text())
}

/// The last minute of the history, for the first deployments that the caller may see.
struct Services {
    history: History,
    /// The number of all deployments that the caller may see.
    visible: usize,
}

impl Services {
    async fn read(app: &App, rights: Arc<Rights>) -> Result<Self, Problem> {
        let listing = app.read(move |view| {
            let visible = rights.visible(view)?;
            let mut ids = Vec::new();
            view.for_each(Scan::all(), |one: DeploymentByPipeline| {
                if visible.pipeline(&one.pipeline.owner()) {
                    ids.push(DeploymentId::new(&one.pipeline, &one.environment));
                }
            })?;
            Ok(ids)
        });
        let mut ids = listing.await?;
        let visible = ids.len();
        ids.truncate(DEPLOYMENTS_MAX);

        // Without a history, all deployments count as omitted, and the other metrics remain.
        let history = app.sessions.history(ids, Millis(0)).await.unwrap_or_default();
        Ok(Self { history, visible })
    }

    fn add_to(&self, view: &View, out: &mut Scrape) -> Result<(), Problem> {
        let mut omitted = self.visible;
        let mut services_left = SERVICES_MAX;
        for id in self.history.deployments.keys() {
            let services = service_histories(view, &self.history, id, 1)?;
            let Some(left) = services_left.checked_sub(services.len()) else { break };
            services_left = left;
            omitted = omitted.saturating_sub(1);
            services.iter().for_each(|service| of_service(id, service, out));
        }
        out.add(&metric::DEPLOYMENTS_OMITTED, &[], omitted as f64);
        Ok(())
    }
}

fn of_service(id: &DeploymentId, service: &ServiceHistoryView, out: &mut Scrape) {
    let label = format!("{id}/{}", service.name);
    let now = &service.current;
    let requests = now.requests_per_minute.map(|per_minute| per_minute / 60.0);
    let failed = now.errors.unwrap_or_default() as f64 / now.requests.unwrap_or(1).max(1) as f64;
    for (metric, value) in [
        (&metric::SERVICE_REQUESTS, requests),
        (&metric::SERVICE_ERRORS, requests.map(|per_second| per_second * failed)),
        (&metric::SERVICE_CPU, now.cpu_cores),
        (&metric::SERVICE_MEMORY, now.memory_bytes.map(|bytes| bytes as f64)),
        (&metric::SERVICE_LARGEST_INSTANCE, now.largest_instance_bytes.map(|bytes| bytes as f64)),
    ] {
        if let Some(value) = value {
            out.add(metric, &[&label], value);
        }
    }

    for (percentile, latency_ms) in [(50, now.p50_ms), (99, now.p99_ms)] {
        if let Some(latency_ms) = latency_ms {
            out.add(&metric::SERVICE_LATENCY, &[&label, &percentile], latency_ms / 1000.0);
        }
    }
}

fn of_queue(QueueStatus { demand, runners, .. }: &QueueStatus, out: &mut Scrape) {
    out.add(&metric::RUNNERS_READY, &[], runners.len() as f64);
    out.add(&metric::BUILDS_DEMANDING, &[], demand.len() as f64);
    let offered: Vec<Resources> =
        runners.iter().map(|capacity| capacity.runner.resources).collect();
    let free: Vec<Resources> = runners.iter().map(|capacity| capacity.left).collect();
    for (what, all) in [("offered", &offered), ("free", &free), ("demanded", demand)] {
        out.add(
            &metric::BUILD_CPUS,
            &[&what],
            all.iter().fold(0.0, |sum, one| sum + f64::from(one.cpu_millis) / 1000.0),
        );
        out.add(
            &metric::BUILD_MEMORY_BYTES,
            &[&what],
            all.iter().fold(0.0, |sum, one| sum + one.memory.0 as f64),
        );
    }
}

fn of_fetches(totals: FetchTotals, out: &mut Scrape) {
    let FetchTotals { bytes, dropped, pending, patches_applied, patches_failed } = totals;
    for (source, bytes) in
        [("servers", bytes.servers), ("caches", bytes.caches), ("peers", bytes.peers)]
    {
        out.add(&metric::FETCHED_BYTES, &[&source], bytes as f64);
    }
    for (result, patches) in [("applied", patches_applied), ("failed", patches_failed)] {
        out.add(&metric::PATCHES, &[&result], patches as f64);
    }
    out.add(&metric::FETCHES_PENDING, &[], pending as f64);
    out.add(&metric::PEERS_DROPPED, &[], dropped as f64);
}

fn of_servers(survey: &Survey, out: &mut Scrape) {
    let servers = &survey.servers;
    let healthy = survey.healthy();
    out.add(&metric::SERVERS, &[], servers.members.len() as f64);
    out.add(&metric::SERVERS_HEALTHY, &[], healthy.len() as f64);
    let tolerance = failure_tolerance(&servers.in_state(ServerState::Voter), &healthy)
        .map_or(-1.0, |voters| voters as f64);
    out.add(&metric::FAILURE_TOLERANCE, &[], tolerance);
    let diverged = servers.members.values().filter(|server| server.has_diverged).count();
    out.add(&metric::SERVERS_DIVERGED, &[], diverged as f64);
}

fn of_conditions(
    view: &View,
    rights: &Rights,
    now: Timestamp,
    out: &mut Scrape,
) -> Result<(), Problem> {
    let mut kinds = Vec::new();
    for RecordedCondition { condition, .. } in RecordedCondition::all(view)? {
        if rights.sees(view, &condition.pipeline.map_or(condition.subject, Subject::Pipeline))? {
            kinds.push(condition.kind);
        }
    }

    for kind in ConditionKind::ALL.iter().filter(|kind| kind.is_failure()) {
        let count = kinds.iter().filter(|one| *one == kind).count();
        out.add(&metric::CONDITIONS, &[&kind.name()], count as f64);
    }

    if let Some(at) = BackupStatus::load(view)?.created_at {
        out.add(&metric::BACKUP_AGE_SECONDS, &[], (now.since(at).0 / 1000) as f64);
    }
    Ok(())
}

fn of_state(view: &View, out: &mut Scrape) -> Result<(), Problem> {
    let cluster = Cluster::load(view)?;
    out.add(&metric::EVENTS, &[], cluster.event_count as f64);
    if let Some(at) = next_machine_expiry(view, Timestamp(unix_ms()))? {
        out.add(&metric::MACHINE_TOKEN_EXPIRY_TIMESTAMP_SECONDS, &[], (at.0 / 1000) as f64);
    }
    let level = f64::from(cluster.content_level as u8);
    out.add(&metric::CONTENT_LEVEL, &[], level);
    out.add(&metric::TARGETS, &[], f64::from(cluster.target_count));
    out.add(&metric::TARGETS_CONNECTED, &[], connected(view)?.len() as f64);

    let caches = CacheTotals::load(view)?;
    out.add(&metric::CACHES, &[], caches.count as f64);
    out.add(&metric::CACHE_BYTES, &[], caches.bytes as f64);
    for result in CacheResult::ALL {
        out.add(&metric::CACHE_LOOKUPS, &[&result.name()], caches.results[result as usize] as f64);
    }
    out.add(&metric::BUILDS_UNCHANGED, &[], caches.unchanged_builds as f64);

    Ok(())
}

/// The number of open builds in each state, by the name of the state.
fn open_builds(view: &View, visible: &Visible) -> Result<BTreeMap<&'static str, u64>, Problem> {
    let mut counts = BTreeMap::new();
    if visible.is_all() {
        for state in BuildState::ALL {
            let count: Option<BuildCount> = view.get(&key(state.name()))?;
            counts.insert(state.name(), count.map_or(0, |count| count.count));
        }
        return Ok(counts);
    }

    let mut ids = Vec::new();
    view.for_each(Scan::all(), |open: OpenBuild| {
        if visible.pipeline(&open.pipeline) {
            ids.push(open.build);
        }
    })?;
    for id in ids {
        if let Some(build) = view.get::<Build>(&key(id.0))? {
            *counts.entry(build.state.name()).or_default() += 1;
        }
    }
    Ok(counts)
}

fn of_work(view: &View, rights: &Rights, out: &mut Scrape) -> Result<(), Problem> {
    let visible = rights.visible(view)?;
    let mut builds = open_builds(view, &visible)?;
    for state in BuildState::ALL.into_iter().filter(|state| !state.is_end()) {
        let count = builds.remove(state.name()).unwrap_or_default();
        out.add(&metric::BUILDS_OPEN, &[&state.name()], count as f64);
    }

    let mut rollouts: BTreeMap<&'static str, u64> = BTreeMap::new();
    for id in OpenRollout::all(view)? {
        if let Some(rollout) = view.get::<RolloutHead>(&key(id.0))?
            && visible.pipeline(&rollout.pipeline)
        {
            *rollouts.entry(rollout.state.name()).or_default() += 1;
        }
    }
    for state in RolloutState::ALL.into_iter().filter(|state| !state.is_end()) {
        out.add(
            &metric::ROLLOUTS_OPEN,
            &[&state.name()],
            rollouts.remove(state.name()).unwrap_or_default() as f64,
        );
    }
    Ok(())
}
