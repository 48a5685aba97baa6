//! Runs one attempt of a task: prepares it, has the servers commit it as started, runs its command
//! under a shim, and reports the result.
//!
//! Only the worker that received the answer to its own `start` request launches the command, and
//! only once. A worker that finds the attempt already started never launches it. It adopts the
//! shim, or reports that the result is unknown (invariant 13).

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::{DirBuilderExt as _, symlink},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use nix::sys::stat::Mode;
use serde::{Serialize, de::DeserializeOwned};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::relay::Relay;
use crate::{
    config::refusal::Refusal,
    context::Context,
    data::OpenClones,
    delivery::{
        calls::{Refused, call},
        deliver::deliver,
        secrets::for_shim,
    },
    network::Starting,
    processes::{
        console::Console,
        launch::{Launch, exit_of},
    },
    state::{attempt_key::AttemptKey, data_use::Span, journal::Instance, layers},
};
use swell_records::task::{Input, TaskExit};
use swell_sandbox::{
    runtime::{self, ShimHandle, ShimStatus},
    shim::{INPUT_FILE, ShimSecrets, ShimSpec},
    spool::OutputPolicy,
};
use swell_system::{crash, error_chain::chain, removal::remove_tree};
use swell_values::secret::AttemptSecrets;
use swell_wire::{
    desired::DesiredRelease,
    task::messages::{TaskReport, TaskSpec},
};

/// Time between two reads of a command's output.
const READ_EVERY: Duration = Duration::from_millis(25);
const FETCH_AGAIN_AFTER: Duration = Duration::from_secs(2);

pub(super) struct Attempt {
    context: Arc<Context>,
    clones: OpenClones,
    key: AttemptKey,
    folder: PathBuf,
    console: Arc<Console>,
}

impl Attempt {
    pub fn new(context: Arc<Context>, clones: OpenClones, key: AttemptKey) -> Self {
        let folder = context.data_dir.join("tasks").join(key.folder_name());
        Self { console: context.consoles.open(key), context, clones, key, folder }
    }

    /// Runs the attempt until the servers have its result or no longer want it, and then removes
    /// its directory.
    pub async fn run(self) {
        if let Some(exit) = self.carry_out().await {
            crash::point("agent::task_ended");
            tracing::info!(task = %self.key.task, %exit, "task ended");
            let report = TaskReport { exit, output: self.console.output.borrow().clone() };
            self.call::<()>("end", &report).await.ok();
        }

        self.context.consoles.close(self.key);
        let Self { context, key, folder, console, .. } = self;
        drop(console);
        if let Err(error) = runtime::clear(&folder.join("shim")).await {
            return tracing::error!(task = %key.task, error = chain(&error), "failed to end what is left of a task");
        }
        let forwarding = Arc::clone(&context.forwarding);
        let removed = tokio::task::spawn_blocking(move || {
            forwarding.take_over(&folder.join("shim"));
            remove_tree(&folder)
        });
        if let Ok(Err(error)) = removed.await {
            tracing::warn!(task = %key.task, %error, "failed to remove the directory of a task");
        }
        context.layers.keep(&format!("task/{}", key.folder_name()), BTreeSet::new());
        context.exclusive.release(key);
    }

    /// Runs or adopts the command and returns its result. `None` if there is nothing to report.
    async fn carry_out(&self) -> Option<TaskExit> {
        // The command may be a migration, which must not run twice, and this agent may have crashed
        // at any line below. So the servers' record of the attempt decides, and not what this
        // process remembers. The order is: prepare, have the start committed, launch. Preparing can
        // be repeated. A crash after the commit leaves an attempt that counts as started, and is
        // never launched again. At worst its outcome is unknown although it never ran, which is the
        // safe way to be wrong.
        //
        // A restored cluster may not know that the attempt runs. Killing a migration halfway would
        // do more harm than letting it end, so a command that still runs is watched to its end.
        let spec = match self.spec().await {
            Err(refused) if refused.is_forgotten() => {
                let running = runtime::adopt(&self.folder.join("shim")).await.ok().flatten()?;
                return Some(self.watch(Some(running), false).await);
            }
            spec => spec.ok()?,
        };
        let images = spec.release.images().flat_map(layers::names).collect();
        self.context.layers.keep(&format!("task/{}", self.key.folder_name()), images);

        // What the task needs for itself is reserved even if it has started already, because a
        // restarted agent has forgotten its reservations. A conflict can only refuse a task that
        // has not started.
        let id = spec.release.deployment_id();
        let wanted = spec.clone.is_none().then_some(&spec.release);
        let mut refused = self.context.exclusive.hold(&id, Some(self.key), &[], wanted);
        let shim = self.folder.join("shim");
        if spec.is_started && spec.input.is_some() {
            // The command's input was cut off when the previous agent exited, so even a successful
            // command may have done only part of its work.
            self.watch(None, is_rows(&spec)).await;
            return Some(TaskExit::Vanished);
        }

        if spec.is_started {
            return Some(self.watch(runtime::adopt(&shim).await.ok().flatten(), false).await);
        }
        if let Some((_, Refusal { reason, hint, .. })) = refused.pop_first() {
            return Some(TaskExit::NotStarted(format!("{reason}; {hint}")));
        }

        // Fetching the release is retried for as long as the attempt is wanted. Nothing has run
        // yet, so preparing can be dropped at any point without a report.
        let prepared = tokio::select! {
            prepared = self.prepare(&spec) => prepared,
            () = self.until_unwanted(false) => return None,
        };
        let (shim_spec, secrets, held) = match prepared {
            Ok(prepared) => prepared,
            Err(Refusal { reason, hint, .. }) => {
                return Some(TaskExit::NotStarted(format!("{reason}; {hint}")));
            }
        };

        // The random number tells this worker's request from any other. A repetition after a lost
        // answer has the same number and succeeds, while a second worker for the same attempt is
        // refused.
        crash::point("agent::task_prepared");
        if self.call::<()>("start", &fastrand::u64(..)).await.is_err() {
            // The start may have been applied, its answer lost, and the attempt canceled before the
            // retry.
            return Some(TaskExit::NotStarted(
                "the task was canceled before its command started".to_owned(),
            ));
        }

        crash::point("agent::task_committed");
        let handle = self.context.runtime.start_with_secrets(&shim, &shim_spec, &secrets).await;
        let _network = held.map(|(network, _start)| network);
        crash::point("agent::task_started");
        let handle =
            handle.inspect_err(|error| tracing::error!(task = %self.key.task, error = chain(error), "failed to start a task"));
        Some(self.watch(handle.ok(), is_rows(&spec)).await)
    }

    /// Fetches the attempt's specification from the latest state. Refused if the attempt is over.
    async fn spec(&self) -> Result<TaskSpec, Refused> {
        self.call("spec", &()).await
    }

    async fn call<T: DeserializeOwned>(
        &self,
        step: &str,
        body: &impl Serialize,
    ) -> Result<T, Refused> {
        let AttemptKey { task, attempt } = self.key;
        call(&self.context.servers, &format!("tasks/{task}/{attempt}/{step}"), body).await
    }

    /// Waits until the attempt must stop. The session's task list is only a hint, because its
    /// server may lag.
    async fn until_unwanted(&self, has_started: bool) {
        let mut assigned = self.context.assigned_tasks.subscribe();
        loop {
            let is_listed = assigned
                .borrow_and_update()
                .iter()
                .any(|task| AttemptKey::of(task) == self.key && !task.is_stopping);
            if !is_listed {
                match self.spec().await {
                    Ok(spec) if !spec.is_stopping => {}
                    // A restore interrupts nothing. The command's timeout still applies.
                    Err(refused) if has_started && refused.is_forgotten() => {}
                    _ => return,
                }
            }
            // A stale list may never change, so ask the servers again after a timeout.
            tokio::time::timeout(Duration::from_secs(10), assigned.changed()).await.ok();
        }
    }

    async fn prepare(
        &self,
        spec: &TaskSpec,
    ) -> Result<(ShimSpec, ShimSecrets, Option<(Starting, Span)>), Refusal> {
        let context = &self.context;
        let release = &spec.release;
        if spec.is_manual && !context.host.confinement.policy.allow_run {
            let hint = "name another target, or ask its operator for `allow_run = true` under `[policy]` in the agent's file";
            return Err(Refusal::new("this target's policy forbids `swell run`", hint));
        }

        let instance = self.instance(release)?;
        let id = release.deployment_id();
        let files = self.folder.join("release");
        self.fetch_release(release, &files).await?;

        let values = self.call::<AttemptSecrets>("secrets", &()).await;
        let values = values.map_err(|refused| {
            Refusal::new(refused.detail, "`swell secret ls` shows the scope of each secret")
        })?;
        let secrets = for_shim(&instance, Some(&values))?;
        if let Some(clone) = &spec.clone {
            let shim = self.clones.confine(clone, id, instance, files).await?;
            return Ok((self.with_input(shim, spec), secrets, None));
        }

        let context = Arc::clone(context);
        let (shim, start) = run_blocking(move || {
            let start = context.begin_start(&id, &instance)?;
            let isolation =
                context.host.confinement.prepare(&id, files.clone(), &context.layers, &instance)?;
            Ok((Launch::of(&id, &instance, &files, &context.host)?.spec(isolation), start))
        })
        .await?;

        let mut shim = self.with_input(shim, spec);
        let instance = self.instance(release)?;
        let shim_dir = self.folder.join("shim");
        let network =
            self.context.networks.attach(&instance, &shim_dir, &mut shim, spec.checked).await?;
        // Only admins and the person who asked may read the output of a manual run.
        if !spec.is_manual {
            self.context.forwarding.follow(&shim_dir, &instance).await;
        }
        Ok((shim, secrets, Some((network, start))))
    }

    /// Gives `shim` the timeout and the input of the task.
    fn with_input(&self, shim: ShimSpec, spec: &TaskSpec) -> ShimSpec {
        let mut shim = ShimSpec { time_limit: Some(spec.timeout), input: spec.input, ..shim };
        if is_rows(spec) {
            shim.output = OutputPolicy::Head { limit_bytes: 1 << 30 };
        }
        shim.cgroup += &format!("-task-{}", self.key.attempt);
        if matches!(spec.input, Some(Input::Terminal { .. })) {
            shim.env.entry("TERM".to_owned()).or_insert_with(|| "xterm".to_owned());
        }
        self.console.connect(self.folder.join("shim").join(INPUT_FILE));
        shim
    }

    /// Describes the task as an instance, so that it is launched and confined like a service.
    fn instance(&self, release: &DesiredRelease) -> Result<Instance, Refusal> {
        let (service, settings) = release
            .services
            .first_key_value()
            .ok_or_else(|| Refusal::new("the task has no command", "report this defect"))?;
        Ok(Instance::unrecorded(release, service, settings, self.key.task.0))
    }

    /// Creates the attempt's directory, and puts the release at `files`.
    async fn fetch_release(&self, release: &DesiredRelease, files: &Path) -> Result<(), Refusal> {
        let context = &self.context;
        let unpacked = context.layout().release_dir(&release.deployment_id(), release.artifact);
        let folder = self.folder.clone();
        run_blocking(move || {
            make_folder(&folder, &unpacked).map_err(|error| {
                Refusal::new(
                    format!("failed to create the task's directory: {error}"),
                    "check this target's disk",
                )
            })
        })
        .await?;

        while let Err(error) = deliver(
            &context.distributor,
            &context.layers,
            release,
            files.to_owned(),
            &CancellationToken::new(),
        )
        .await
        {
            if !error.retryable {
                return Err(Refusal::new(error.reason, &error.hint));
            }
            tracing::warn!(task = %self.key.task, %error, "failed to fetch the release of a task, trying again");
            sleep(FETCH_AGAIN_AFTER).await;
        }
        Ok(())
    }

    /// Follows the command's output until it exits, and stops the command if the attempt is no
    /// longer wanted.
    async fn watch(&self, handle: Option<ShimHandle>, is_rows: bool) -> TaskExit {
        let shim = self.folder.join("shim");
        let mut relay = Relay::new(&shim, &self.console, is_rows);
        if let Some(handle) = handle {
            let stop = async {
                self.until_unwanted(true).await;
                handle
                    .stop()
                    .inspect_err(|error| {
                        tracing::error!(error = chain(error), "failed to stop a task")
                    })
                    .ok();
            };
            let read = async {
                loop {
                    sleep(if relay.read().await { Duration::ZERO } else { READ_EVERY }).await;
                }
            };
            tokio::select! {
                _ = handle.wait() => {}
                _ = async { tokio::join!(stop, read) } => {}
            }
        }

        while relay.read().await {}
        match runtime::status(&shim).await {
            Ok(ShimStatus::Exited(record)) => {
                let dropped = record.truncated_bytes;
                let exit = exit_of(record);
                relay.finish(exit == TaskExit::Status(0), dropped);
                exit
            }
            // Kill leftover processes before the report, which may let another attempt begin.
            _ => {
                runtime::clear(&shim)
                    .await
                    .inspect_err(|error| {
                        tracing::error!(error = chain(error), "failed to end a task")
                    })
                    .ok();
                TaskExit::Vanished
            }
        }
    }
}

/// Whether the output is data from a clone, which must arrive whole.
fn is_rows(spec: &TaskSpec) -> bool {
    spec.clone.is_some() && spec.input == Some(Input::Pipe)
}

async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| Refusal::new("the agent is stopping", "start the agent again"))?
}

/// Creates the directory of an attempt that has not started, including the named pipe for its
/// input. If the deployment has the release in `unpacked`, the attempt gets hard links to its
/// files, which survive if the deployment removes the release. Blocking.
fn make_folder(folder: &Path, unpacked: &Path) -> io::Result<()> {
    remove_tree(folder)?;
    let shim = folder.join("shim");
    let linked = folder.join("linked");
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&shim)?;
    // The deployment renames a release before deleting its files. If the release still exists after
    // linking, the copy is complete.
    if link_tree(unpacked, &linked).is_ok() && unpacked.is_dir() {
        fs::rename(&linked, folder.join("release"))?;
    }
    Ok(nix::unistd::mkfifo(&shim.join(INPUT_FILE), Mode::S_IRUSR | Mode::S_IWUSR)?)
}

fn link_tree(from: &Path, to: &Path) -> io::Result<()> {
    let entries = fs::read_dir(from)?;
    fs::create_dir(to)?;
    for entry in entries {
        let entry = entry?;
        let kind = entry.file_type()?;
        let copy = to.join(entry.file_name());
        match () {
            () if kind.is_dir() => link_tree(&entry.path(), &copy)?,
            () if kind.is_symlink() => symlink(fs::read_link(entry.path())?, copy)?,
            () => fs::hard_link(entry.path(), copy)?,
        }
    }
    fs::set_permissions(to, fs::metadata(from)?.permissions())
}
