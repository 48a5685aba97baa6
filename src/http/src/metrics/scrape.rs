//! Metrics for Prometheus, from replicated state and from this server's own meters. No label grows with the fleet.

use std::collections::BTreeMap;

use crate::{app::App, metrics_text::MetricsText, problem::Problem};
use swell_model::{
    build::{
        BuildCount, BuildState, Resources,
        cache::{CacheResult, CacheTotals},
        queue::QueueStatus,
    },
    cluster::Cluster,
    distribution::FetchTotals,
    fleet::connected,
    rollout::{OpenRollout, RolloutHead, RolloutState},
    server::{ServerState, health::Survey, majority::failure_tolerance},
    tables::{ReadTables, key},
    token::next_machine_expiry,
    units::Timestamp,
};
use swell_raft::View;
use swell_system::clock::unix_ms;

/// All metrics, in the text format of Prometheus.
pub async fn text(app: &App) -> Result<String, Problem> {
    let (node, waits) = (app.node.clone(), app.waits.clone());
    let mut out = app
        .read(move |view| {
            let mut out = MetricsText::default();
            let status = node.status();
            let leads = status.leader == Some(status.node_id);
            out.one("swell_leader", "gauge", "Whether this server leads.", f64::from(u8::from(leads)));
            let has_leader = status.leader.is_some() && *node.in_touch().borrow();
            out.one("swell_leader_known", "gauge", "Whether a leader with a majority is known.", f64::from(u8::from(has_leader)));
            out.one("swell_raft_term", "gauge", "Raft term.", status.term as f64);
            out.one("swell_applied_index", "gauge", "Last applied log index.", view.applied() as f64);
            out.one("swell_log_index", "gauge", "Last log index accepted.", status.last_log.unwrap_or_default() as f64);
            out.head("swell_disk_bytes", "gauge", "Size of the files of log, state and snapshots.");
            for (what, bytes) in [("log", status.log_bytes), ("state", status.state_bytes), ("snapshots", status.snapshot_bytes)]
            {
                out.line("swell_disk_bytes", Some(("what", what)), bytes as f64);
            }
            of_state(view, &mut out)?;
            of_queue(&*waits.queue(view, 0)?, &mut out);
            Ok(out)
        })
        .await?;
    if let Ok(usage) = app.content.usage().await {
        if let Some(totals) = usage.totals {
            out.one("swell_content_bytes", "gauge", "Size of the objects in the content store.", totals.bytes as f64);
        }
        if let Some(missing_replicas) = usage.missing_replicas {
            out.one(
                "swell_content_missing_replicas",
                "gauge",
                "Objects of this server that lack a copy elsewhere.",
                missing_replicas as f64,
            );
        }
        out.one("swell_content_free_bytes", "gauge", "Free space on the disk of the content store.", usage.free_bytes as f64);
    }
    of_servers(&app.node.survey().await?, &mut out);
    of_fetches(app.sessions.fetch_totals(), &mut out);
    app.meters.write(&mut out);
    Ok(out.finish())
}

fn of_queue(QueueStatus { demand, runners, .. }: &QueueStatus, out: &mut MetricsText) {
    out.one("swell_runners_ready", "gauge", "Runners that are connected and not drained.", runners.len() as f64);
    out.one("swell_builds_demanding", "gauge", "Queued builds that would start if there were more runners.", demand.len() as f64);
    let offered: Vec<Resources> = runners.iter().map(|capacity| capacity.runner.resources).collect();
    let free: Vec<Resources> = runners.iter().map(|capacity| capacity.left).collect();
    let mut write = |name: &str, help: &str, amount: fn(&Resources) -> f64| {
        out.head(name, "gauge", help);
        for (what, all) in [("offered", &offered), ("free", &free), ("demanded", demand)] {
            out.line(name, Some(("what", what)), all.iter().fold(0.0, |sum, one| sum + amount(one)));
        }
    };
    write("swell_build_cpus", "CPUs of ready runners, and of builds that wait for more.", |one| {
        f64::from(one.cpu_millis) / 1000.0
    });
    write("swell_build_memory_bytes", "Memory of ready runners, and of builds that wait for more.", |one| one.memory.0 as f64);
}

fn of_fetches(FetchTotals { bytes, dropped, pending }: FetchTotals, out: &mut MetricsText) {
    out.head("swell_fetched_bytes_total", "counter", "Bytes of artifacts that this server's agents received, by source.");
    for (source, bytes) in [("servers", bytes.servers), ("caches", bytes.caches), ("peers", bytes.peers)] {
        out.line("swell_fetched_bytes_total", Some(("source", source)), bytes as f64);
    }
    out.one(
        "swell_fetches_pending",
        "gauge",
        "Artifacts of running rollouts that this server's agents still lack.",
        pending as f64,
    );
    out.one("swell_peers_dropped_total", "counter", "Times that an agent dropped a source for wrong bytes.", dropped as f64);
}

fn of_servers(survey: &Survey, out: &mut MetricsText) {
    let (servers, healthy) = (&survey.servers, survey.healthy());
    out.one("swell_servers", "gauge", "Servers of the cluster.", servers.members.len() as f64);
    out.one(
        "swell_servers_healthy",
        "gauge",
        "Servers that answer this one, follow a leader and have caught up.",
        healthy.len() as f64,
    );
    let tolerance = failure_tolerance(&servers.in_state(ServerState::Voter), &healthy).map_or(-1.0, |voters| voters as f64);
    out.one("swell_failure_tolerance", "gauge", "Further voters that may fail; -1 without a healthy majority.", tolerance);
    let diverged = servers.members.values().filter(|server| server.has_diverged).count();
    out.one("swell_servers_diverged", "gauge", "Servers that have other events than the rest.", diverged as f64);
    out.one("swell_feature_level", "gauge", "Feature level of the cluster.", f64::from(servers.feature_level));
}

fn of_state(view: &View, out: &mut MetricsText) -> Result<(), Problem> {
    let cluster = Cluster::load(view)?;
    out.one("swell_events_total", "counter", "Events since the cluster was created.", cluster.event_count as f64);
    if let Some(at) = next_machine_expiry(view, Timestamp(unix_ms()))? {
        let help = "Next time at which the token of an agent, runner or gateway expires.";
        out.one("swell_machine_token_expiry_timestamp_seconds", "gauge", help, (at.0 / 1000) as f64);
    }
    let level = f64::from(cluster.content_level as u8);
    out.one("swell_content_level", "gauge", "1 at the low water mark of the content store, 2 at the high one.", level);
    out.one("swell_targets", "gauge", "Targets in the fleet.", f64::from(cluster.target_count));
    out.one("swell_targets_connected", "gauge", "Targets whose agents are connected.", connected(view)?.len() as f64);

    let caches = CacheTotals::load(view)?;
    out.one("swell_caches", "gauge", "Caches of builds.", caches.count as f64);
    out.one("swell_cache_bytes", "gauge", "Size of all caches, with shared chunks counted for each.", caches.bytes as f64);
    out.head("swell_cache_lookups_total", "counter", "Caches that ended attempts asked for, by result.");
    for result in CacheResult::ALL {
        out.line("swell_cache_lookups_total", Some(("result", result.name())), caches.results[result as usize] as f64);
    }
    let help = "Builds that took the artifact of the same inputs.";
    out.one("swell_builds_unchanged_total", "counter", help, caches.unchanged_builds as f64);

    out.head("swell_builds_open", "gauge", "Builds that have not ended, by state.");
    for state in BuildState::ALL.into_iter().filter(|state| !state.is_end()) {
        let count: Option<BuildCount> = view.get(&key(state.name()))?;
        out.line("swell_builds_open", Some(("state", state.name())), count.map_or(0, |count| count.count) as f64);
    }

    let mut rollouts: BTreeMap<&'static str, u64> = BTreeMap::new();
    for id in OpenRollout::all(view)? {
        let rollout: Option<RolloutHead> = view.get(&key(id.0))?;
        *rollouts.entry(rollout.map_or(RolloutState::Blocked, |rollout| rollout.state).name()).or_default() += 1;
    }
    out.head("swell_rollouts_open", "gauge", "Rollouts that have not ended, by state.");
    for state in RolloutState::ALL.into_iter().filter(|state| !state.is_end()) {
        out.line("swell_rollouts_open", Some(("state", state.name())), rollouts.remove(state.name()).unwrap_or_default() as f64);
    }
    Ok(())
}
