//! Runs one phase in its own container, under a shim that outlives the runner. The shim is either
//! started, or adopted after a runner restart.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use tokio::{task::spawn_blocking, time::sleep};

use super::{
    accessory_shims::stop_script_at_an_exit,
    disk::reserve_reached,
    folder::Running,
    log::last_output,
    phase_outcome::{
        EndedBy, PhaseInput, SEARCHED_BYTES, ended_well, exit_code, in_a_sentence, no_time_left,
        phase_outcome,
    },
    run::{Run, Stop, lost},
};
use swell_pipeline_file::PipelineFile;
use swell_records::build::{AttemptEnd, Phase, PhaseRecord, Resources};
use swell_sandbox::{
    cgroup::Limits,
    runtime::{self, ShimHandle, ShimStatus, is_disk_full},
    shim::{
        BUILD_FOLDERS, Bind, ContainerSpec, DEFAULT_PATH, ExitRecord, Isolation, SECRETS_FOLDER,
        ShimSecrets, ShimSpec, StopPolicy,
    },
};
use swell_system::error_chain::chain;
use swell_values::units::{ByteSize, Millis};
use swell_wire::build::{caps::BuildLimits, secrets::secrets_of_phase};

/// Time that a phase gets to stop on request before it is killed.
const STOP_WITHIN: Millis = Millis::from_secs(3);

/// Maximum open files for each process of a phase.
const OPEN_FILES_MAX: u64 = 65_536;

const WORKSPACE: &str = BUILD_FOLDERS[0];
const OUT: &str = BUILD_FOLDERS[1];

/// How long to wait for a shim that was starting when the previous runner process died.
const APPEAR_WITHIN: Duration = Duration::from_secs(10);

impl Run {
    /// Runs a phase, unless it was run before.
    pub(super) async fn run_phase(
        &mut self,
        phase: Phase,
        script: &str,
        env: Option<&BTreeMap<String, String>>,
        file: &PipelineFile,
        committed_at_s: u64,
    ) -> Result<(), Stop> {
        if self.record.has_ended(phase) {
            return Ok(());
        }
        self.acknowledged().await?;
        swell_system::crash::point("attempt::before_phase");

        let begun = self.begin(phase).await?;
        let granted = self.context.options.caps.grant(file);
        let input = PhaseInput {
            phase,
            script,
            memory: granted.resources.memory,
            timeout: granted.timeout,
        };

        let accessories = Box::pin(self.start_accessories(phase, file)).await?;
        let dir = match self.present_segment(phase) {
            Some(dir) => dir,
            None => self.new_segment(input).await?,
        };

        swell_system::crash::point("attempt::phase_recorded");
        let variables = self.variables(env, file, committed_at_s);
        let id_base = self.open_disk().await?;
        let mut spec = self.spec(phase, script, granted, id_base, variables);
        let mut secrets = self.shim_secrets(secrets_of_phase(file, phase));
        if let Some(accessories) = &accessories {
            accessories.admit(&mut spec, &mut secrets, file);
        }
        let spec = if file.builds_images() {
            Box::pin(self.in_built_image(spec, file, &secrets)).await?
        } else {
            self.with_network(spec, phase, file, String::new()).await?
        };
        let watch_accessories = stop_script_at_an_exit(self.folder.clone(), dir.clone());
        let (exit, ended_by) = tokio::select! {
            ended = self.run_shim(&dir, &spec, &secrets) => ended?,
            never = watch_accessories => match never {},
        };
        swell_system::crash::point("attempt::phase_ended");
        self.count_egress().await?;

        let mut ended = PhaseRecord {
            ended_at: Some(exit.ended_at),
            exit_code: exit_code(&exit.outcome),
            memory_peak: exit.memory_peak_bytes.map(ByteSize),
            cpu_time: exit.cpu_time,
            ..begun
        };
        Box::pin(self.stop_accessories(file, &exit, &mut ended)).await?;
        let (shortage, output) = if ended_well(&exit, ended_by) {
            (None, String::new())
        } else {
            let output = self.run_blocking(move || last_output(&dir, SEARCHED_BYTES)).await?;
            (self.shortage(granted.disk, output.clone()).await?, output)
        };

        if phase == Phase::Test
            && ended_by == EndedBy::Itself
            && let Some(test) = &file.test
        {
            self.read_test_reports(&test.reports).await?;
        }

        match phase_outcome(input, &exit, ended_by, shortage, output) {
            None => self.end_well(ended, exit.took).await?,
            Some(end) => {
                // This need not be saved: after a crash here, the shim's exit record leads to the
                // same result.
                self.record.set_phase(ended.clone());
                self.say_phase(ended).await;
                return Err(Stop::End(self.with_refusals(end)));
            }
        }
        swell_system::crash::point("attempt::phase_done");
        Ok(())
    }

    /// Records that a phase is about to start, and returns the directory for its shim.
    async fn new_segment(&mut self, input: PhaseInput<'_>) -> Result<PathBuf, Stop> {
        let PhaseInput { phase, script, timeout, .. } = input;
        if self.record.spent >= timeout {
            return Err(Stop::End(no_time_left(input)));
        }
        self.unless_stopped(async {}).await?;
        self.line(phase, &format!("running {}", in_a_sentence(script)))?;
        let segment = self.log.add_shim(phase);
        self.record.running = Some(Running { phase, segment: segment.clone() });
        self.keep_record().await?;
        Ok(self.folder.log().join(segment))
    }

    /// Starts or adopts the shim in `dir`, and waits for its exit.
    pub(super) async fn run_shim(
        &mut self,
        dir: &Path,
        spec: &ShimSpec,
        secrets: &ShimSecrets,
    ) -> Result<(ExitRecord, EndedBy), Stop> {
        let (exit, ended_by) = match self.start_or_adopt(dir, spec, secrets).await? {
            Begun::Runs(shim) => {
                swell_system::crash::point("attempt::phase_started");
                self.watch(&shim).await?
            }
            Begun::Ended(exit) => (exit, EndedBy::Itself),
        };

        let ended_by = match ended_by {
            // The stop was most likely requested by this runner before it died.
            EndedBy::Itself if exit.stopped && self.was_stopped() => EndedBy::Cancel,
            EndedBy::Itself if exit.stopped => EndedBy::External,
            ended_by => ended_by,
        };
        Ok((exit, ended_by))
    }

    /// The directory of the shim that was started for this phase before a crash, if there is one.
    pub(super) fn present_segment(&self, phase: Phase) -> Option<PathBuf> {
        let running = self.record.running.as_ref().filter(|running| running.phase == phase)?;
        let dir = self.folder.log().join(&running.segment);
        dir.is_dir().then_some(dir)
    }

    async fn start_or_adopt(
        &self,
        dir: &Path,
        spec: &ShimSpec,
        secrets: &ShimSecrets,
    ) -> Result<Begun, Stop> {
        if let Some(begun) = present(dir).await? {
            return Ok(begun);
        }
        let error = match self.context.options.shim.start_with_secrets(dir, spec, secrets).await {
            Ok(shim) => return Ok(Begun::Runs(shim)),
            Err(error) => error,
        };

        // The previous runner process may have died while starting this same shim, which then holds
        // the directory's lock.
        let started = Instant::now();
        while dir.join("shim.lock").exists() && started.elapsed() < APPEAR_WITHIN {
            if let Some(begun) = present(dir).await? {
                return Ok(begun);
            }
            sleep(Duration::from_millis(50)).await;
        }
        Err(lost(format!("a container could not be started: {}", chain(&error))))
    }

    /// Waits for the phase to exit. Stops it if the attempt is canceled or the runner's disk is
    /// nearly full.
    async fn watch(&self, shim: &ShimHandle) -> Result<(ExitRecord, EndedBy), Stop> {
        let mut ended_by = EndedBy::Itself;
        let wait = shim.wait();
        let stopped = self.is_stopped();
        let fenced = self.is_fenced();
        let nearly_full = reserve_reached(self.folder.path().to_owned());
        tokio::pin!(wait, stopped, fenced, nearly_full);

        let ended = loop {
            tokio::select! {
                ended = &mut wait => break ended,
                () = &mut fenced => return Err(Stop::Fenced),
                () = &mut stopped, if ended_by == EndedBy::Itself => {
                    ended_by = EndedBy::Cancel;
                    log_failed_signal(shim.stop());
                }
                () = &mut nearly_full, if ended_by == EndedBy::Itself => {
                    ended_by = EndedBy::RunnerDisk;
                    log_failed_signal(shim.kill());
                }
            }
        };

        match ended {
            Ok(Some(exit)) => Ok((exit, ended_by)),
            Ok(None) if ended_by == EndedBy::Cancel => Err(Stop::End(AttemptEnd::Canceled)),
            Ok(None) => Err(vanished(shim.dir()).await),
            Err(error) => Err(lost(format!("a container could not be watched: {}", chain(&error)))),
        }
    }

    /// The environment of a phase. The variables that identify the build cannot be overridden.
    fn variables(
        &self,
        env: Option<&BTreeMap<String, String>>,
        file: &PipelineFile,
        committed_at_s: u64,
    ) -> BTreeMap<String, String> {
        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let (out, home) = match self.context.unisolated {
            None => (OUT.to_owned(), "/tmp".to_owned()),
            Some(_) => (text(self.folder.out()), text(self.folder.home())),
        };
        let defaults = [
            ("CI", "true".to_owned()),
            ("TZ", "UTC".to_owned()),
            ("LC_ALL", "C.UTF-8".to_owned()),
            // As root, GNU tar restores owners, and fails because a build cannot change them.
            ("TAR_OPTIONS", "--no-same-owner".to_owned()),
            ("PATH", DEFAULT_PATH.to_owned()),
            ("HOME", home),
        ];

        let mut fixed = self.build_variables(committed_at_s);
        let time = fixed.remove_entry("SOURCE_DATE_EPOCH");
        fixed.insert("OUT".to_owned(), out);
        fixed.insert("SWELL_SECRETS".to_owned(), SECRETS_FOLDER.to_owned());

        let named = |(name, value): (&str, String)| (name.to_owned(), value);
        let mut variables: BTreeMap<_, _> = defaults.into_iter().map(named).chain(time).collect();
        variables.extend(self.record.image.iter().flat_map(|image| image.env.clone()));
        variables.extend(self.image_of_tests(file).into_iter().flat_map(|image| image.env));
        variables.extend(file.build.env.clone());
        variables.extend(env.cloned().unwrap_or_default());
        variables.extend(fixed);
        variables
    }

    pub(super) fn spec(
        &self,
        phase: Phase,
        script: &str,
        granted: BuildLimits,
        id_base: u32,
        env: BTreeMap<String, String>,
    ) -> ShimSpec {
        let caps = &self.context.options.caps;
        let workspace = self.folder.workspace();
        let out = self.folder.out();
        let (cwd, kind) = match self.context.unisolated {
            Some(_) => (workspace, Isolation::Bare),
            None => {
                let shared_limits = Some(group_limits(caps.total, caps.total_pids()));
                let mut container = ContainerSpec {
                    image: self.image_spec(),
                    id_base,
                    shared_limits,
                    ..ContainerSpec::host(workspace)
                };
                container.binds.push(Bind {
                    source: out,
                    destination: OUT.into(),
                    read_only: false,
                    owned_by_container: true,
                });
                (WORKSPACE.into(), Isolation::Container(container))
            }
        };

        // The group's name includes the total limits, so new limits get a new group. The kernel
        // refuses some changes to a group in which builds from before a restart still run.
        let all_builds =
            format!("{}-{}-{}", self.context.tag, caps.total.cpu_millis, caps.total.memory.0);
        let left = Millis(granted.timeout.0.saturating_sub(self.record.spent.0).max(1));
        let build = self.job.build.id;
        let attempt = self.job.attempt;
        ShimSpec {
            command: ["/bin/sh", "-ec", script].map(str::to_owned).to_vec(),
            env,
            cwd,
            kind,
            limits: Limits {
                // An unisolated process may lack the privilege to raise this limit.
                nofile: self.context.unisolated.is_none().then_some(OPEN_FILES_MAX),
                ..group_limits(granted.resources, caps.pids)
            },
            time_limit: Some(left),
            stop: StopPolicy { timeout: STOP_WITHIN, ..StopPolicy::default() },
            output: self.log.policy(),
            input: None,
            cgroup: format!("/groundswell/builds/{all_builds}/{build}-{attempt}-{phase}"),
        }
    }
}

fn group_limits(resources: Resources, pids: u64) -> Limits {
    let cores = f64::from(resources.cpu_millis) / 1000.0;
    Limits {
        memory_bytes: Some(resources.memory.0),
        cpu_cores: Some(cores),
        pids: Some(pids),
        nofile: None,
    }
}

/// Explains the loss of an attempt whose shim vanished without an exit record.
async fn vanished(dir: &Path) -> Stop {
    let dir = dir.to_owned();
    match spawn_blocking(move || is_disk_full(&dir)).await {
        Ok(true) => lost("the runner's disk is full: the result of a phase could not be saved"),
        _ => lost("the process that ran a phase was killed from outside, or the machine restarted"),
    }
}

enum Begun {
    Runs(ShimHandle),
    Ended(ExitRecord),
}

/// Adopts the running or finished phase in a shim's directory. `None` if nothing was started.
async fn present(dir: &Path) -> Result<Option<Begun>, Stop> {
    let failed = |error: runtime::RuntimeError| {
        lost(format!("a container could not be taken over: {}", chain(&error)))
    };
    match runtime::status(dir).await.map_err(failed)? {
        ShimStatus::NotStarted => Ok(None),
        // If the shim exits at this very moment, check again.
        ShimStatus::Running(_) => match runtime::adopt(dir).await.map_err(failed)? {
            Some(shim) => Ok(Some(Begun::Runs(shim))),
            None => Box::pin(present(dir)).await,
        },
        ShimStatus::Exited(exit) => {
            runtime::clear(dir).await.map_err(failed)?;
            Ok(Some(Begun::Ended(exit)))
        }
        ShimStatus::Vanished => {
            runtime::clear(dir).await.map_err(failed)?;
            Err(vanished(dir).await)
        }
    }
}

fn log_failed_signal(sent: Result<(), runtime::RuntimeError>) {
    if let Err(error) = sent {
        tracing::warn!(error = %chain(&error), "failed to signal a phase");
    }
}
