//! Waits until the accessories of the tests are ready.
//!
//! An accessory is ready once it accepts a connection from outside its container, and its health
//! probe passes. The probe alone would not do. The official images of PostgreSQL, MySQL and MongoDB
//! fill a new database through a temporary server, which answers only within the container. A probe
//! such as `pg_isready` passes then, although the server is about to stop.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::time::{sleep, timeout};

use super::{failed, start::Group};
use crate::{
    accessory_plan::Plan,
    accessory_shims::shim_dir,
    log::last_output,
    phase_outcome::{PhaseInput, SEARCHED_BYTES, no_time_left},
    run::{Run, Stop},
};
use swell_pipeline_file::{Health, PipelineFile, Probe};
use swell_records::build::Phase;
use swell_sandbox::hub::Hub;
use swell_values::units::Millis;

/// The pause between two probes. A build waits for them, so `health.interval` would be too long.
const PROBE_EVERY: Duration = Duration::from_millis(200);
/// The start of a response, up to the end of its status.
const STATUS_LINE: &str = "HTTP/1.1 200";

/// An accessory that is not ready yet.
struct Awaited<'p> {
    member: u8,
    plan: &'p Plan,
    passes_since: Option<Instant>,
}

impl Run {
    /// Fails as soon as one of the accessories, which `began` to start together, exits or is late.
    pub(super) async fn wait_until_ready(
        &mut self,
        file: &PipelineFile,
        group: &Group,
        started: &[(u8, Plan)],
        began: Instant,
    ) -> Result<(), Stop> {
        let all_started = Instant::now();
        let mut pending = Vec::new();
        for (member, plan) in started {
            pending.push(Awaited { member: *member, plan, passes_since: None });
        }

        while !pending.is_empty() {
            self.unless_stopped(sleep(PROBE_EVERY)).await?;
            self.fail_at_an_exit(file, "before it was ready").await?;
            for mut awaited in std::mem::take(&mut pending) {
                let left = self.time_left(file, awaited.plan, began)?;
                let probe = self.probe(group, awaited.member, awaited.plan);
                let Ok(answer) = self.unless_stopped(timeout(left, probe)).await? else {
                    pending.push(awaited);
                    continue;
                };
                if !self.judge(&mut awaited, answer, all_started).await? {
                    pending.push(awaited);
                }
            }
        }
        Ok(())
    }

    /// What remains of the build's timeout. Fails if nothing does.
    fn time_left(
        &self,
        file: &PipelineFile,
        plan: &Plan,
        began: Instant,
    ) -> Result<Duration, Stop> {
        let granted = self.context.options.caps.grant(file);
        let spent = self.record.spent.as_duration() + began.elapsed();
        granted.timeout.as_duration().checked_sub(spent).ok_or_else(|| {
            Stop::End(no_time_left(PhaseInput {
                phase: Phase::Test,
                script: &format!("the start of accessory {}", plan.name),
                memory: granted.resources.memory,
                timeout: granted.timeout,
            }))
        })
    }

    /// Whether the accessory is ready after this `answer` of its probe. Fails if it is late.
    async fn judge(
        &mut self,
        awaited: &mut Awaited<'_>,
        answer: Result<(), String>,
        started: Instant,
    ) -> Result<bool, Stop> {
        let name = &awaited.plan.name;
        let health = &awaited.plan.service.health;
        let Err(why) = answer else {
            let since = *awaited.passes_since.get_or_insert_with(Instant::now);
            let is_ready = since.elapsed() >= min_healthy(health);
            if is_ready {
                let took = started.elapsed().as_secs_f64();
                self.line(Phase::Test, &format!("accessory {name} is ready after {took:.1}s"))?;
            }
            return Ok(is_ready);
        };

        awaited.passes_since = None;
        if started.elapsed() < health.start_timeout.as_duration() {
            return Ok(false);
        }
        let dir = shim_dir(&self.folder, name);
        let output = self.run_blocking(move || last_output(&dir, SEARCHED_BYTES)).await?;
        self.log_accessory_output(name).await?;
        let what = format!("was not ready within {}: {why}", health.start_timeout);
        let hint = format!(
            "its last output may say why; if it is only slow, raise \
             [accessory.{name}].health.start_timeout"
        );
        Err(failed(Phase::Test, name.as_str(), &what, &hint, output))
    }

    async fn probe(&self, group: &Group, member: u8, plan: &Plan) -> Result<(), String> {
        let hub = Arc::clone(&group.hub);
        let own = plan.clone();
        let reached = tokio::task::spawn_blocking(move || probe_port(&hub, member, &own)).await;
        reached.map_err(|error| error.to_string())??;
        if plan.probe.is_empty() { Ok(()) } else { self.probe_command(plan).await }
    }

    async fn probe_command(&self, plan: &Plan) -> Result<(), String> {
        let program = &plan.probe[0];
        let dir = shim_dir(&self.folder, &plan.name);
        let mut command = self.context.options.shim.command_beside(&dir, &plan.probe);
        command.stdout(Stdio::null()).stderr(Stdio::null()).process_group(0).kill_on_drop(true);
        let mut child = command.spawn().map_err(|error| format!("`{program}`: {error}"))?;

        let limit = plan.service.probe_timeout();
        match timeout(limit.as_duration(), child.wait()).await {
            Ok(Ok(status)) if status.success() => Ok(()),
            Ok(Ok(status)) => Err(format!("its probe `{program}` ended with {status}")),
            Ok(Err(error)) => Err(format!("`{program}`: {error}")),
            Err(_) => {
                // What leaves the process group still ends with the accessory.
                if let Some(id) = child.id() {
                    killpg(Pid::from_raw(id as i32), Signal::SIGKILL).ok();
                }
                Err(format!("its probe `{program}` timed out after {limit}"))
            }
        }
    }
}

/// How long the probe must keep passing. The default is for rollouts, and would delay every build.
fn min_healthy(health: &Health) -> Duration {
    let is_default = health.min_healthy == Health::default().min_healthy;
    if is_default { Millis(0) } else { health.min_healthy }.as_duration()
}

/// Runs the accessory's TCP or HTTP probe. Without one, any of its ports must accept. Blocking.
fn probe_port(hub: &Hub, member: u8, plan: &Plan) -> Result<(), String> {
    let health = &plan.service.health;
    let limit = health.timeout.as_duration();
    let mut last = Ok(());
    for (name, number) in &plan.ports {
        if health.port.as_ref().is_some_and(|probed| probed != name) {
            continue;
        }
        let address = SocketAddr::new(Hub::address_of(member).into(), *number);
        let answer = hub.connect(address, limit).and_then(|stream| match health.probe() {
            Probe::Http { path, .. } => get(stream, plan, path, limit),
            _ => Ok(()),
        });
        last = answer.map_err(|error| format!("{}:{number}: {error}", plan.name));
        if last.is_ok() {
            break;
        }
    }
    last
}

/// Requests `path`. A redirect passes, because it shows that the accessory's server answers.
fn get(mut stream: TcpStream, plan: &Plan, path: &str, limit: Duration) -> io::Result<()> {
    stream.set_write_timeout(Some(limit))?;
    stream.set_read_timeout(Some(limit))?;
    let host = &plan.name;
    let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes())?;

    let mut line = [0; STATUS_LINE.len()];
    stream.read_exact(&mut line)?;
    let line = String::from_utf8_lossy(&line);
    match line.strip_prefix("HTTP/").and_then(|rest| rest.split(' ').nth(1)?.parse::<u16>().ok()) {
        Some(200..400) => Ok(()),
        Some(status) if plan.service.health.accept.contains(&status) => Ok(()),
        Some(status) => Err(io::Error::other(format!("GET {path} answered {status}"))),
        None => Err(io::Error::other("the answer is not HTTP")),
    }
}
