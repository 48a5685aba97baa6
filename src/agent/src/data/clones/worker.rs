//! The worker of one clone. It builds the clone on a thread that may block, ends it when it is no
//! longer wanted or the machine needs its room, and reports the result.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use reqwest::StatusCode;
use tokio::{
    runtime::Handle,
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    blame::Failure,
    copy::{Copied, NotStarted, Started},
    open::OpenClones,
    rehearsal::{Rehearsal, lack_of, millis},
    room,
};
use crate::{
    context::Context,
    data::{
        beside::quote_end,
        client::path_of_clone,
        error::{DataError, failed},
        jobs,
        places::remove,
        seal::Seal,
        stand_in::{Host, NO_OPEN_PORT},
    },
    delivery::calls::{Refused, call},
    state::data_folder::names_in,
};
use swell_records::{
    clone::{CloneKey, ClonePurpose, CloneReport, Obstacle, Part},
    data::FailureKind,
};
use swell_sandbox::{cgroup::Cgroup, shim::reap};
use swell_system::{crash, error_chain::chain};
use swell_values::{ids::DeploymentId, units::Millis};
use swell_wire::{
    clone::{AssignedClone, CloneOrders, CloneSpec},
    desired::DesiredRelease,
};

/// The time after which the orders are fetched again although the list has not changed.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(30);
const CHECK_ROOM_EVERY: Duration = Duration::from_millis(200);
/// A clone ends this long before it expires, so that its findings so far still count.
const REPORT_TIME: Millis = Millis::from_secs(15);
/// A clone that was prepared during a build gets this much more time when its deploy takes it over.
const EXTENSION_MAX: Millis = Millis::from_secs(900);

/// The newest orders, and when they arrived.
type Orders = watch::Receiver<(CloneOrders, Instant)>;

/// Runs the clone `key` until it has a result or is no longer wanted, and then removes it.
pub(super) async fn run(context: Arc<Context>, open: OpenClones, key: CloneKey) {
    let folder = Seal::folder_of(&context, &key);
    clear(&context, folder.clone()).await;
    let report = match call::<CloneSpec>(&context.servers, &path_of_clone(&key, "spec"), &()).await
    {
        Ok(spec) => carry_out(&context, open, &key, spec).await,
        Err(Refused { status: StatusCode::CONFLICT, .. }) => None,
        Err(refused) => Some(CloneReport::Stopped(Obstacle::Other(refused.detail))),
    };
    let send = async {
        let Some(report) = report else { return };
        call::<()>(&context.servers, &path_of_clone(&key, "report"), &report).await.ok();
    };
    tokio::join!(clear(&context, folder), send);
}

/// Returns the clone's result. None if it was no longer wanted.
async fn carry_out(
    context: &Arc<Context>,
    open: OpenClones,
    key: &CloneKey,
    spec: CloneSpec,
) -> Option<CloneReport> {
    let seal = match seal(context, key, &spec) {
        Ok(seal) => Arc::new(seal),
        Err(obstacle) => return Some(CloneReport::Stopped(obstacle)),
    };
    let cancel = CancellationToken::new();
    let _on_drop = cancel.clone().drop_guard();
    let host =
        Host { context: Arc::clone(context), cancel: cancel.clone(), runtime: Handle::current() };
    let (newest, orders) = watch::channel((spec.orders.clone(), Instant::now()));
    let stopped = Arc::new(OnceLock::new());
    let script = Script {
        host,
        seal: Arc::clone(&seal),
        open,
        orders: orders.clone(),
        stopped: Arc::clone(&stopped),
    };
    let mut work = spawn_blocking(move || script.run(&spec));

    let is_wanted = tokio::select! {
        report = &mut work => return Some(report.unwrap_or_else(|error| {
            CloneReport::Stopped(Obstacle::Other(format!("the agent has a defect ({error})")))
        })),
        () = follow(context, key, newest) => false,
        obstacle = until_out_of_room(context, &seal, orders) => stopped.set(obstacle).is_ok(),
    };
    cancel.cancel();
    let report = work.await.ok();
    if is_wanted { report } else { None }
}

/// Checks that this target can run the clone, and gives that a user and its share of the memory.
fn seal(context: &Context, key: &CloneKey, spec: &CloneSpec) -> Result<Seal, Obstacle> {
    let target = &context.host.info.name;
    let services = spec.orders.releases.iter().map(|release| release.services.len()).sum();
    let memory_bytes = room::memory_for(context, services)?;
    let sources = spec.volumes.iter().filter_map(|volume| volume.source.as_ref());
    room::check_disk(context, sources.fold(0, |sum, source| source.bytes.saturating_add(sum)))?;

    let folder = Seal::folder_of(context, key);
    let claimed = fs::create_dir_all(&folder)
        .and_then(|()| context.host.confinement.claim_clone_id(&folder))
        .map_err(|error| Obstacle::Other(failed("create", &folder)(error).why))?;
    let user = claimed.ok_or_else(|| Obstacle::NoIsolation(target.clone()))?;
    Ok(Seal { key: key.clone(), cgroup: cgroup_of(context, &folder), folder, user, memory_bytes })
}

fn cgroup_of(context: &Context, folder: &Path) -> String {
    let name = folder.file_name().unwrap_or_default().display();
    format!("/groundswell/agent/{}-{}/{name}", context.host.info.name, context.host.tag)
}

/// Fetches the orders whenever they may have changed, until there are none.
async fn follow(context: &Context, key: &CloneKey, newest: watch::Sender<(CloneOrders, Instant)>) {
    let mut assigned = context.assigned_clones.subscribe();
    let revision_in = |list: &Vec<AssignedClone>| {
        list.iter().find(|listed| listed.clone == *key).map(|listed| listed.revision)
    };
    loop {
        let seen = revision_in(&assigned.borrow_and_update());
        match call::<CloneSpec>(&context.servers, &path_of_clone(key, "spec"), &()).await {
            Ok(spec) => drop(newest.send_replace((spec.orders, Instant::now()))),
            Err(_) => return,
        }
        timeout(ASK_AGAIN_AFTER, assigned.wait_for(|list| revision_in(list) != seen)).await.ok();
    }
}

/// Returns when the clone has to end for lack of memory, disk or time. That needs no server.
async fn until_out_of_room(context: &Arc<Context>, seal: &Arc<Seal>, orders: Orders) -> Obstacle {
    let began = Instant::now();
    loop {
        if is_nearly_over(&orders.borrow()) {
            return Obstacle::TimeLimit(Millis::from_secs(began.elapsed().as_secs()));
        }
        let context = Arc::clone(context);
        let seal = Arc::clone(seal);
        if let Ok(Err(obstacle)) = spawn_blocking(move || room::enforce(&context, &seal)).await {
            return obstacle;
        }
        sleep(CHECK_ROOM_EVERY).await;
    }
}

fn is_nearly_over((orders, since): &(CloneOrders, Instant)) -> bool {
    since.elapsed() + REPORT_TIME.as_duration() > orders.time_left.as_duration()
}

/// Ends all processes of the clone in `folder`, and removes its files and its user.
pub(super) async fn clear(context: &Arc<Context>, folder: PathBuf) {
    let context = Arc::clone(context);
    if let Ok(Err(error)) = spawn_blocking(move || clear_now(&context, &folder)).await {
        tracing::error!(%error, "failed to remove a clone");
    }
}

fn clear_now(context: &Context, folder: &Path) -> Result<(), DataError> {
    if !folder.exists() {
        return Ok(());
    }
    let names = |below: &str| names_in(&folder.join(below)).unwrap_or_default();
    for name in names("processes") {
        let shim = folder.join("processes").join(name).join("shim");
        reap(&shim).map_err(|error| DataError::other(chain(&error)))?;
    }
    // A person's command has its shim among the tasks, and must not outlive the clone's user.
    let group = Cgroup::new(&cgroup_of(context, folder));
    group
        .and_then(|group| group.kill_all(Duration::from_secs(10)))
        .map_err(|error| DataError::other(chain(&error)))?;
    for id in names("volumes").iter().filter_map(|name| name.parse().ok()) {
        let places = Seal::places(context, folder, id);
        jobs::clear_job(&places)?;
        places.clear_all()?;
    }
    context.host.confinement.release_id(folder).map_err(failed("release the user of", folder))?;
    remove(folder)
}

/// What a clone does, from its first step to its last. Blocking.
struct Script {
    host: Host,
    seal: Arc<Seal>,
    open: OpenClones,
    orders: Orders,
    /// Why the clone was ended from outside.
    stopped: Arc<OnceLock<Obstacle>>,
}

/// Why a clone did not get as far as healthy services.
enum NotReady {
    /// The data of this deployment may be at fault.
    Broken(DeploymentId, String),
    Stopped(Obstacle),
}

impl Script {
    fn run(self, spec: &CloneSpec) -> CloneReport {
        let purpose = spec.orders.purpose;
        match self.build_and_use(spec) {
            Ok(report) => report,
            Err(NotReady::Broken(deployment, why)) if purpose == ClonePurpose::BackupTest => {
                CloneReport::Broken { deployment, why }
            }
            Err(NotReady::Broken(_, why)) => CloneReport::Stopped(Obstacle::Other(why)),
            Err(NotReady::Stopped(obstacle)) => CloneReport::Stopped(obstacle),
        }
    }

    fn build_and_use(&self, spec: &CloneSpec) -> Result<CloneReport, NotReady> {
        let began = Instant::now();
        let copied = Arc::new(self.restore(spec)?);
        crash::point("agent::clone_staged");

        let (accessories, application): (Vec<_>, Vec<_>) =
            spec.orders.releases.iter().cloned().partition(|it| it.release.pipeline.is_accessory());
        for release in &spec.orders.releases {
            copied.announce(release).map_err(|error| self.stopped_by(error))?;
        }
        let _accessories = self.start(&copied, &accessories)?;

        match (spec.orders.purpose, application.first()) {
            (ClonePurpose::Rehearsal(_), Some(old)) => self.rehearse(&copied, old),
            (ClonePurpose::Inspection(_), _) => {
                self.open.offer(&copied, || drop(self.host.block_on(std::future::pending::<()>())));
                Err(self.stopped_by(DataError::other("it has ended")))
            }
            _ => {
                let _application = self.start(&copied, &application)?;
                Ok(CloneReport::Healthy(millis(began.elapsed())))
            }
        }
    }

    fn restore(&self, spec: &CloneSpec) -> Result<Copied, NotReady> {
        let lifetime = Millis(spec.orders.time_left.0 + EXTENSION_MAX.0);
        let mut copied = Copied::new(self.host.clone(), Arc::clone(&self.seal), lifetime)
            .map_err(|error| self.stopped_by(error))?;
        for volume in &spec.volumes {
            // A release that cannot be fetched is no fault of the data.
            let release = &volume.spec.orders.release;
            copied.fetch(release).map_err(|error| self.stopped_by(error))?;
            copied.restore(volume).map_err(|error| match error.kind {
                FailureKind::Damaged | FailureKind::Other if self.stopped.get().is_none() => {
                    NotReady::Broken(volume.volume.deployment.clone(), error.why)
                }
                _ => self.stopped_by(error),
            })?;
        }
        Ok(copied)
    }

    /// Starts `releases`, and fails unless all their services become healthy.
    fn start(&self, copied: &Copied, releases: &[DesiredRelease]) -> Result<Started, NotReady> {
        let started = copied.start(releases).map_err(|error| self.stopped_by(error))?;
        let Some(failure) = started.failed.first() else { return Ok(started) };
        let NotStarted { service, exit, output, answer, has_tried_outside } = failure;
        let excuse = Failure {
            part: Part::Service(service.clone()),
            exit: exit.as_ref(),
            output: &String::from_utf8_lossy(output),
            has_tried_outside: *has_tried_outside,
            has_run_out_of_memory: copied.has_run_out_of_memory(),
            lack: lack_of(copied),
            timeout: Millis(0),
            target: &self.host.context.host.info.name,
        };
        if let Some(obstacle) = excuse.excuse() {
            return Err(NotReady::Stopped(obstacle));
        }

        let did = match exit {
            Some(exit) => exit.to_string(),
            None if answer == NO_OPEN_PORT => "opened none of its ports".to_owned(),
            None => format!("failed its probe ({})", answer.lines().next().unwrap_or_default()),
        };
        let why = format!("on the restored data, service {service} {did}{}", quote_end(output));
        let owner = releases.iter().find(|release| release.services.contains_key(service));
        let deployment =
            owner.map_or(self.seal.key.deployment.clone(), DesiredRelease::deployment_id);
        Err(NotReady::Broken(deployment, why))
    }

    fn rehearse(&self, copied: &Copied, old: &DesiredRelease) -> Result<CloneReport, NotReady> {
        let mut rehearsal =
            Rehearsal::prepare(copied, old).map_err(|error| self.stopped_by(error))?;
        let mut orders = self.orders.clone();
        let built = self.host.block_on(async {
            let orders = orders.wait_for(|(orders, _)| orders.candidate.is_some()).await.ok()?;
            orders.0.candidate.clone()
        });
        let Ok(Some(candidate)) = built else {
            return Err(self.stopped_by(DataError::other("its release was not built")));
        };

        if let Err(mut error) = rehearsal.run(&candidate) {
            error.why = rehearsal.masks.apply(&error.why);
            rehearsal.findings.obstacles.insert(0, self.obstacle_of(error));
        }
        Ok(CloneReport::Rehearsed(Box::new(rehearsal.findings.bounded())))
    }

    fn stopped_by(&self, error: DataError) -> NotReady {
        NotReady::Stopped(self.obstacle_of(error))
    }

    fn obstacle_of(&self, error: DataError) -> Obstacle {
        match self.stopped.get() {
            Some(obstacle) => obstacle.clone(),
            None if error.kind == FailureKind::TargetFull => {
                Obstacle::NoDisk(self.host.context.host.info.name.clone())
            }
            None => Obstacle::Other(error.why),
        }
    }
}
