//! The shim's main loop. It starts the command, spools its output, handles signals and deadlines,
//! kills leftover processes, and measures usage. A single thread calls poll(2) on a signalfd and
//! two pipes.

use std::{
    collections::BTreeSet,
    os::fd::{AsFd, OwnedFd},
    path::Path,
    time::{Duration, Instant},
};

use nix::{
    errno::Errno,
    fcntl::{FcntlArg, OFlag, fcntl},
    poll::{PollFd, PollFlags, PollTimeout, poll},
    sys::{
        resource::{UsageWho, getrusage},
        signal::{SigSet, Signal, kill},
        signalfd::{SfdFlags, SignalFd},
    },
    unistd::{Pid, read},
};

use super::{
    bare,
    child::{Child, reap_ended},
    container,
    init::Init,
    output::Output,
    process, reap,
    record::{ExitRecord, Failure, Outcome, now},
    secrets::ShimSecrets,
    spec::{Isolation, ShimSpec},
};
use crate::{
    cgroup::{Cgroup, CgroupError, Usage},
    hub::Hub,
    spool::{FRAME_BYTES_MAX, SpoolWriter, Stream},
};
use swell_system::{error_chain::chain, files::failed};
use swell_values::units::{Millis, Timestamp};

const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the pipes to close after everything is killed. Only an escaped process
/// could hold them open.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(200);
/// How often the orphans in a process namespace are looked for while the shim waits for them.
const ORPHANS_EVERY: Duration = Duration::from_millis(50);

/// Blocks the handled signals, so that they stay pending until the loop reads them.
pub(super) fn block_signals() -> nix::Result<()> {
    handled_signals().thread_block()
}

fn handled_signals() -> SigSet {
    [Signal::SIGTERM, Signal::SIGINT, Signal::SIGUSR1, Signal::SIGHUP, Signal::SIGCHLD]
        .into_iter()
        .collect()
}

/// Runs the command of `spec` to completion. Every outcome, including a failed start, is in the
/// returned record.
pub(super) fn run(
    dir: &Path,
    spec: &ShimSpec,
    secrets: &ShimSecrets,
    hub: Option<&Hub>,
) -> ExitRecord {
    try_run(dir, spec, secrets, hub).unwrap_or_else(ExitRecord::not_started)
}

fn try_run(
    dir: &Path,
    spec: &ShimSpec,
    secrets: &ShimSecrets,
    hub: Option<&Hub>,
) -> Result<ExitRecord, Failure> {
    swell_system::crash::point("shim::before_spool");
    let spool = SpoolWriter::create(dir, spec.output).map_err(|error| Failure {
        what: format!("create the output file in {}", dir.display()),
        why: error.to_string(),
        way_out: "check that the disk is not full".to_owned(),
    })?;
    let signals =
        SignalFd::with_flags(&handled_signals(), SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
            .map_err(system)?;

    let cgroup = match spec.kind {
        Isolation::Bare => None,
        Isolation::Container(_) | Isolation::Process(_) => {
            Some(create_cgroup(dir, spec).map_err(|error| Failure {
                what: format!("create the control group {}", spec.cgroup),
                why: chain(&error),
                way_out: "`swell doctor` says what this machine allows".to_owned(),
            })?)
        }
    };

    swell_system::crash::point("shim::before_child");
    let started_at = now();
    let started = Instant::now();
    let mut child = match (&spec.kind, &cgroup) {
        (Isolation::Container(container), Some(_)) => {
            container::start(dir, spec, container, secrets, hub)?
        }
        (Isolation::Process(process), Some(cgroup)) => {
            process::start(dir, spec, process, cgroup, secrets)?
        }
        (_, _) => bare::start(dir, spec, secrets)?,
    };

    swell_system::crash::point("shim::after_start");
    // Build the scrubber's patterns after the start, so that they do not delay the command.
    let output = Output::new(spool, secrets.scrubber());
    let relay = child.relay.take();
    let mut supervisor = Supervisor::new(spec, cgroup, output, child, started)?;
    let ended = supervisor.watch(&signals);
    swell_system::crash::point("shim::before_kill");
    supervisor.kill_all();
    supervisor.drain();
    if let Some(Err(error)) = relay.map(|relay| relay.finish(dir)) {
        tracing::error!(%error, "failed to keep the egress ledger");
    }
    supervisor.output.finish();
    Ok(supervisor.record(ended, started_at, started.elapsed()))
}

fn create_cgroup(dir: &Path, spec: &ShimSpec) -> Result<Cgroup, CgroupError> {
    let cgroup = Cgroup::new(&spec.cgroup)?;
    // Refuse a group that contains foreign processes. It is not claimed, so they are not killed
    // during cleanup.
    let strangers = cgroup.pids().len();
    if strangers > 0 {
        return Err(CgroupError::InUse { path: spec.cgroup.clone(), count: strangers });
    }

    let claim = dir.join(reap::CLAIM_FILE);
    std::fs::write(&claim, "").map_err(failed("claim the control group in", &claim))?;
    cgroup.create()?;
    // Set the parent's limits every time, because the parent group is removed with its last child.
    if let Isolation::Container(container) = &spec.kind {
        let of_group = container.group.as_ref().map(|group| &group.limits);
        let mut above = cgroup.clone();
        for limits in of_group.into_iter().chain(&container.shared_limits) {
            above = above.parent()?;
            above.limit(limits)?;
        }
    }
    cgroup.limit(&spec.limits)?;
    Ok(cgroup)
}

fn system(errno: Errno) -> Failure {
    Failure {
        what: "prepare to watch the command".to_owned(),
        why: errno.to_string(),
        way_out: "check this machine's limits on open files and memory".to_owned(),
    }
}

struct Supervisor<'a> {
    spec: &'a ShimSpec,
    cgroup: Option<Cgroup>,
    output: Output,
    pid: Pid,
    init: Option<Init>,
    pipes: Vec<(OwnedFd, Stream)>,
    kill_at: Option<Instant>,
    time_limit_at: Option<Instant>,
    /// The command's outcome, held from when it is reaped until `watch` returns it.
    ended: Option<Outcome>,
    reaped: bool,
    /// The children that were sent the stop signal.
    signaled: BTreeSet<Pid>,
    timed_out: bool,
    stopped: bool,
}

impl<'a> Supervisor<'a> {
    fn new(
        spec: &'a ShimSpec,
        cgroup: Option<Cgroup>,
        output: Output,
        child: Child,
        started: Instant,
    ) -> Result<Self, Failure> {
        let pipes = vec![(child.stdout, Stream::Stdout), (child.stderr, Stream::Stderr)];
        for (pipe, _) in &pipes {
            fcntl(pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map_err(system)?;
        }

        Ok(Self {
            spec,
            cgroup,
            output,
            pid: child.pid,
            init: child.init,
            pipes,
            kill_at: None,
            time_limit_at: spec
                .time_limit
                .and_then(|limit| started.checked_add(limit.as_duration())),
            ended: None,
            reaped: false,
            signaled: BTreeSet::new(),
            timed_out: false,
            stopped: false,
        })
    }

    /// Runs until the command has exited. After a stop signal, also waits until its orphans have
    /// exited or the stop timeout has passed.
    fn watch(&mut self, signals: &SignalFd) -> Outcome {
        loop {
            // Signals only wake this loop. Several exits may arrive as one SIGCHLD, so each round
            // asks the kernel which children have ended, and derives everything else from the
            // deadlines.
            //
            // Normally the command's exit ends the watch, and the caller kills what is left. After
            // a stop signal that would be too early. The command is often a shell script that exits
            // at once, while the server that it started is still finishing its requests. Such
            // orphans get the rest of the stop timeout.
            //
            // In a process namespace, orphans go to its first process, which is itself our child
            // and never exits. There `has_children` says nothing, and `signal_children` has to look
            // for them.
            let has_children = self.collect_ended();
            let now = Instant::now();
            let waits_for_orphans = has_children
                && self.stopped
                && self.stops_orphans()
                && self.kill_at.is_some_and(|at| now < at)
                && (self.init.is_none() || !self.reaped || self.signal_children());
            if !waits_for_orphans && let Some(outcome) = self.ended.take() {
                return outcome;
            }

            if !self.timed_out && self.time_limit_at.is_some_and(|at| at <= now) {
                self.timed_out = true;
                let limit = self.spec.time_limit.unwrap_or_default();
                self.output.spool.note(
                    super::record::now(),
                    &format!("time limit of {limit} reached; everything is killed\n"),
                );
                self.kill_at = Some(now);
            }

            if self.kill_at.is_some_and(|at| at <= now) {
                self.kill_all();
                // Kill again later, in case the command is hung in the kernel right now.
                self.kill_at = now.checked_add(KILL_TIMEOUT);
                continue;
            }

            // Sleep until the nearest deadline. A time limit that has passed is left out, or the
            // loop would spin. The exit of an orphan in a namespace sends us no signal, so once the
            // command is gone we poll.
            let limit = if self.timed_out { None } else { self.time_limit_at };
            let orphans_at = self.reaped.then(|| now + ORPHANS_EVERY);
            let wake_at =
                [self.kill_at, limit, orphans_at, self.output.due_at()].into_iter().flatten().min();
            self.wait_for_event(signals, wake_at.map(|at| at.saturating_duration_since(now)));
            self.handle_signals(signals);
        }
    }

    fn wait_for_event(&mut self, signals: &SignalFd, wait: Option<Duration>) {
        // Round up, or the loop would spin through the last millisecond.
        let wait = wait.map(|wait| wait + Duration::from_millis(1));
        let timeout = wait.map_or(PollTimeout::NONE, |wait| {
            PollTimeout::try_from(wait).unwrap_or(PollTimeout::MAX)
        });
        let mut fds = vec![PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        fds.extend(self.pipes.iter().map(|(pipe, _)| PollFd::new(pipe.as_fd(), PollFlags::POLLIN)));
        match poll(&mut fds, timeout) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => {
                tracing::error!(%errno, "failed to poll");
                std::thread::sleep(Duration::from_millis(100));
            }
        }

        let ready = fds[1..]
            .iter()
            .map(|fd| fd.revents().is_some_and(|events| !events.is_empty()))
            .collect::<Vec<_>>();
        drop(fds);
        if !self.read_pipes(&ready) {
            self.output.flush_if_due();
        }
    }

    /// Reads each ready pipe once, and drops the pipes that are closed. Returns true if anything
    /// was read.
    fn read_pipes(&mut self, ready: &[bool]) -> bool {
        let mut buffer = [0; FRAME_BYTES_MAX];
        let mut ready = ready.iter();
        let mut any = false;
        let output = &mut self.output;
        self.pipes.retain(|(pipe, stream)| {
            if !ready.next().copied().unwrap_or(false) {
                return true;
            }
            match read(pipe, &mut buffer) {
                Ok(0) => false,
                Ok(len) => {
                    any = true;
                    output.append(*stream, &buffer[..len]);
                    true
                }
                Err(Errno::EAGAIN | Errno::EINTR) => true,
                Err(errno) => {
                    tracing::warn!(%errno, "failed to read output");
                    false
                }
            }
        });
        any
    }

    fn handle_signals(&mut self, signals: &SignalFd) {
        while let Ok(Some(info)) = signals.read_signal() {
            let now = Instant::now();
            match Signal::try_from(info.ssi_signo as i32) {
                Ok(Signal::SIGTERM | Signal::SIGINT) if !self.stopped => {
                    swell_system::crash::point("shim::on_stop");
                    self.stopped = true;
                    self.signal_children();
                    let timeout_at = now.checked_add(self.spec.stop.timeout.as_duration());
                    self.kill_at = [self.kill_at, timeout_at].into_iter().flatten().min();
                }
                Ok(Signal::SIGCHLD) if self.stopped => {
                    self.signal_children();
                }
                Ok(Signal::SIGUSR1) => {
                    self.stopped = true;
                    self.kill_at = Some(now);
                }
                _ => {}
            }
        }
    }

    /// Whether orphans get the stop signal too. In a container they do not: they die with its first
    /// process, and the shim's only other child is the relay.
    fn stops_orphans(&self) -> bool {
        !matches!(self.spec.kind, Isolation::Container(_))
    }

    /// Sends the stop signal once to the command, and once to each orphan. This reaches a program
    /// whose wrapper exits at once, such as a shell script. It does not disturb a program that
    /// stops its own workers. Returns whether there are orphans.
    fn signal_children(&mut self) -> bool {
        // The signal was validated when the spec was read.
        let signal = self.spec.stop.signal().unwrap_or(Signal::SIGTERM);
        let command = (!self.reaped).then_some(self.pid);
        let reaper = self.init.as_ref().map_or_else(Pid::this, |init| init.pid);
        let orphans = if self.stops_orphans() { bare::children_of(reaper) } else { Vec::new() };
        let has_orphans = !orphans.is_empty();
        // The kernel reuses a pid only after all others. SIGCONT is needed because a
        // stopped process handles the signal only when it continues.
        for pid in command.into_iter().chain(orphans).filter(|pid| self.signaled.insert(*pid)) {
            if let Err(errno) = kill(pid, signal).and_then(|()| kill(pid, Signal::SIGCONT)) {
                tracing::warn!(%errno, %signal, "failed to signal the command");
            }
        }
        has_orphans
    }

    /// Reaps every child that has exited: the command, and orphans that the shim inherited as
    /// subreaper. Returns whether any child still runs.
    fn collect_ended(&mut self) -> bool {
        loop {
            match reap_ended() {
                Ok(None) => return true,
                Err(Errno::ECHILD) => return false,
                Ok(Some((pid, outcome))) if pid == self.pid => self.note_ended(outcome),
                Ok(Some(_)) | Err(Errno::EINTR) => {}
                Err(errno) => {
                    tracing::error!(%errno, "failed to wait for children");
                    return false;
                }
            }
        }
    }

    fn note_ended(&mut self, outcome: Outcome) {
        // The pid may be reused from now on.
        self.reaped = true;
        self.ended = Some(outcome);
    }

    fn kill_all(&mut self) {
        match &self.cgroup {
            Some(cgroup) => {
                if let Err(error) = cgroup.kill_all(KILL_TIMEOUT) {
                    tracing::error!(%error, "failed to kill all processes");
                }
            }
            None => {
                if let Some(outcome) =
                    bare::kill_descendants((!self.reaped).then_some(self.pid), KILL_TIMEOUT)
                {
                    self.note_ended(outcome);
                }
            }
        }
    }

    fn drain(&mut self) {
        let started = Instant::now();
        while !self.pipes.is_empty() {
            let read = self.read_pipes(&[true, true]);
            if !read && !self.pipes.is_empty() {
                if started.elapsed() > DRAIN_TIMEOUT {
                    tracing::warn!("escaped process holds the output open");
                    return;
                }
                std::thread::sleep(Duration::from_millis(1));
            }
        }
    }

    fn record(&mut self, outcome: Outcome, started_at: Timestamp, took: Duration) -> ExitRecord {
        self.collect_ended();
        let usage = self.cgroup.as_ref().map_or_else(usage_of_children, Cgroup::usage);
        ExitRecord {
            outcome,
            started_at,
            ended_at: now(),
            took: Millis(took.as_millis() as u64),
            oom_killed: usage.oom_kills > 0,
            ran_out_of_pids: usage.refused_forks > 0,
            timed_out: self.timed_out,
            stopped: self.stopped,
            memory_peak_bytes: usage.memory_peak_bytes,
            cpu_time: usage.cpu_ms.map(Millis),
            output_bytes: self.output.spool.output_bytes,
            truncated_bytes: self.output.spool.truncated_bytes,
        }
    }
}

/// The usage that the kernel counted for reaped children, for commands without a control group. The
/// memory peak is that of the largest child.
fn usage_of_children() -> Usage {
    let Ok(usage) = getrusage(UsageWho::RUSAGE_CHILDREN) else { return Usage::default() };
    let millis = |time: nix::sys::time::TimeVal| {
        (time.tv_sec() as u64) * 1000 + time.tv_usec() as u64 / 1000
    };
    Usage {
        memory_peak_bytes: Some(usage.max_rss() as u64 * 1024),
        cpu_ms: Some(millis(usage.user_time()) + millis(usage.system_time())),
        ..Usage::default()
    }
}
