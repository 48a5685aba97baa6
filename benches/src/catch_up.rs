//! A server that was away catches up while clients keep writing: from the log after 100,000 commands, and from a snapshot after the log that it
//! lacks was purged. Its memory is the peak that the kernel recorded.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

use crate::{
    Setup,
    cluster::{Cluster, SERVERS},
    goal::Goal,
    report::Report,
    writes::{Load, create_environments},
};

/// Commands that are applied in its absence, and in the short form.
const COMMANDS: u64 = 100_000;
const COMMANDS_QUICK: u64 = 2000;

/// Clients whose commands share few entries, and clients whose commands make many.
const MANY_CLIENTS: usize = 128;
const FEW_CLIENTS: usize = 3;
/// Clients that write while it catches up.
const CLIENTS_MEANWHILE: usize = 16;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A leader purges its log only between two attempts to reach the server that is away.
const PURGED_WITHIN: Duration = Duration::from_secs(3);
/// The longest that each step may take.
const WAIT_MAX: Duration = Duration::from_secs(900);

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-loadgen", env!("CARGO_PKG_VERSION").to_owned())]);
    let mut cluster = Cluster::start(setup, &[]).await?;
    create_environments(&cluster.servers[0].api()?, MANY_CLIENTS).await?;
    let commands = if setup.quick { COMMANDS_QUICK } else { COMMANDS };
    // Each command leaves one event.
    absence(&mut cluster, &report, &format!("{commands} commands"), MANY_CLIENTS, ("events", "events", commands)).await?;
    if !setup.quick {
        let purged = 2 * swell_raft::Options::new("", 1).keep_entries;
        let away = absence(&mut cluster, &report, "a snapshot", FEW_CLIENTS, ("applied", "snapshot", purged)).await?;
        ensure!(cluster.servers[away].process()?.has_printed("snapshot received"), "the server caught up without a snapshot");
    }
    cluster.stop().await
}

/// Keeps a follower away until the leader's figure `to` is `beyond` what its figure `from` was. Returns the follower's place.
async fn absence(
    cluster: &mut Cluster,
    report: &Report,
    case: &str,
    clients: usize,
    (from, to, beyond): (&str, &str, u64),
) -> Result<usize> {
    let leader = cluster.leader().await?;
    let (away, apis) = ((leader + 1) % SERVERS, [cluster.servers[leader].api()?]);
    cluster.servers[away].kill().await?;
    let enough = cluster.figure(leader, from).await? + beyond;
    let load = Load::start(&apis, clients).await?;
    until(&load, async || Ok(cluster.figure(leader, to).await? >= enough)).await?;
    load.stop().await?;
    sleep(PURGED_WITHIN).await;

    let (load, began) = (Load::start(&apis, CLIENTS_MEANWHILE).await?, Instant::now());
    cluster.servers[away].resume().await?;
    let follows = async || {
        let applied = cluster.figure(leader, "applied").await?;
        sleep(POLL_INTERVAL).await;
        Ok(cluster.figure(away, "applied").await? >= applied)
    };
    until(&load, follows).await?;
    let took = began.elapsed().as_secs_f64();
    // The audit's index is refused while any event is still to be fetched.
    let api = cluster.servers[away].api()?;
    until(&load, async || Ok(api.get("/v1/events?only=audit&after=0.0&limit=1").await.is_ok())).await?;
    load.stop().await?;
    let peak = cluster.servers[away].usage()?.resident_peak / f64::from(1 << 20);
    let note = format!("while {CLIENTS_MEANWHILE} clients write as fast as they can");
    report.alone(&format!("away for {case}: from its start until it follows"), &[took], "s", None, &note)?;
    report.alone(&format!("away for {case}: peak memory"), &[peak], "MiB", Some(Goal::Max(512.0)), &note)?;
    Ok(away)
}

/// Waits for `condition`, unless the load has failed, which stopping it tells.
async fn until(load: &Load, condition: impl AsyncFn() -> Result<bool>) -> Result<()> {
    let deadline = Instant::now() + WAIT_MAX;
    while load.runs() && !condition().await? {
        ensure!(Instant::now() < deadline, "a step has not ended after {WAIT_MAX:?}");
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
