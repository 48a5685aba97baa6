//! `/v1/agents/volumes/{pipeline}/{environment}/{id}/{step}`: an agent's requests and reports about
//! a volume, which `swell_wire::data` lists. Every step reads the latest state, and returns 409
//! unless the agent's present orders call for it. No step deletes anything.

use std::{io, time::Duration};

use axum::{body::Body, extract::State};
use futures::{TryStreamExt as _, future::try_join_all};
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    artifact_imports::incoming,
    secret_deliveries::encode,
    task_attempts::decode,
    volume_content::{self, VolumePath},
};
use crate::{
    app::App, auth::caller::Caller, enforcement::authentication::token_of, input::At,
    problem::Problem,
};
use swell_artifacts::store::StoreError;
use swell_records::{
    data::{Cause, DataAction, DataRejection, Job, JobReport, Volume, VolumeKey, Work},
    fleet::target_of,
    rejection::RuleError,
};
use swell_rules::workload::data::{orders_for, secrets_for};
use swell_snapshots::{OBJECT_BYTES_MAX, VolumeStore, is_damage, lost, wal};
use swell_values::{digest::Digest, principal::Principal, units::Millis};
use swell_wire::{
    data::{DIGESTS_MAX, VolumeSpec, WalPiece, WalReport},
    interfaces::{Proposal, Proposer as _},
};

/// Maximum size of a request that is not an object.
pub(super) const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// The longest time for one step. The report of a snapshot has to find each of its objects.
const STEP_WITHIN: Duration = Duration::from_secs(3600);

/// The longest time for receiving a request.
pub(super) const BODY_WITHIN: Duration = Duration::from_secs(300);

/// The last segment of the path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Step {
    Spec,
    Secrets,
    Report,
    Wal,
    Missing,
    Put,
    Get,
}

/// The path parameters besides those that name the volume.
#[derive(Deserialize)]
pub struct StepPath {
    step: Step,
}

/// Handles one step.
pub async fn step(
    State(app): State<App>,
    Caller(by): Caller,
    At(path): At<VolumePath>,
    At(StepPath { step }): At<StepPath>,
    body: Body,
) -> Result<Vec<u8>, Problem> {
    // The state is read after the body, so that a slow sender cannot act on orders that have ended.
    let bytes_max = if step == Step::Put { OBJECT_BYTES_MAX } else { MESSAGE_BYTES_MAX };
    let body = within(BODY_WITHIN, receive(&app, body, bytes_max)).await?;
    let worker = Worker::of(app, by, path.key()?).await?;
    within(STEP_WITHIN, worker.handle(step, body)).await
}

pub(super) async fn within<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    timeout(limit, work).await.unwrap_or_else(|_| {
        let detail = format!("the request took more than {} s", limit.as_secs());
        Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "timed_out", detail, "send it again")
            .retryable())
    })
}

pub(super) async fn receive(app: &App, body: Body, bytes_max: usize) -> Result<Vec<u8>, Problem> {
    let mut chunks = incoming(app, body);
    let mut whole = Vec::new();
    while let Some(chunk) = chunks.try_next().await.map_err(StoreError::Incoming)? {
        if whole.len() + chunk.len() > bytes_max {
            return Err(StoreError::TooLarge(bytes_max as u64).into());
        }
        whole.extend_from_slice(&chunk);
    }
    Ok(whole)
}

pub(super) fn answer(value: &impl Serialize) -> Result<Vec<u8>, Problem> {
    rmp_serde::to_vec_named(value).map_err(Problem::internal)
}

/// The answer to a report that names objects which are missing, or not what it says.
fn refused(error: io::Error) -> Problem {
    if is_damage(&error) || error.kind() == io::ErrorKind::InvalidInput {
        return Problem::unprocessable(error.to_string(), "store the objects again");
    }
    volume_content::unreadable(error)
}

/// An agent that is a worker of a volume.
struct Worker {
    app: App,
    by: Principal,
    target: u32,
    volume: Volume,
    store: VolumeStore,
}

impl Worker {
    /// Any other agent gets the same answer, whether the volume exists or not.
    async fn of(app: App, by: Principal, key: VolumeKey) -> Result<Self, Problem> {
        let grant = token_of(&app, &by)?.grant;
        let found = app.read_latest(move |view| {
            let found = target_of(view, &grant)?.zip(Volume::load(view, &key)?);
            found
                .filter(|(target, volume)| volume.workers().contains(target))
                .ok_or_else(not_worker)
        });
        let (target, volume) = found.await?;
        let store = app.snapshots.of(volume.id);
        Ok(Self { app, by, target, volume, store })
    }

    async fn handle(self, step: Step, body: Vec<u8>) -> Result<Vec<u8>, Problem> {
        match step {
            Step::Spec => self.spec().await,
            Step::Secrets => self.secrets().await,
            Step::Report => answer(&self.report(decode(&body)?).await?),
            Step::Wal => answer(&self.wal(decode(&body)?).await?),
            Step::Missing => answer(&self.missing(decode(&body)?).await?),
            Step::Put => answer(&self.put(body).await?),
            Step::Get => self.get(decode(&body)?).await,
        }
    }

    fn job(&self) -> Option<&Job> {
        self.volume.job.as_ref().filter(|job| job.target == self.target)
    }

    fn check_stores(&self) -> Result<(), Problem> {
        let work = self.job().map(|job| &job.work);
        ensure(self.sends_wal() || matches!(work, Some(Work::Snapshot { .. } | Work::Mark)))
    }

    fn sends_wal(&self) -> bool {
        self.is_home() && self.volume.open_chains().next().is_some()
    }

    /// Refuses to go on with a snapshot while the content store is nearly full. The rest of the
    /// space is for the WAL, and for the data that a restore replaces.
    fn check_room_for_snapshot(&self) -> Result<(), Problem> {
        match self.job().map(|job| &job.work) {
            Some(Work::Snapshot { cause, .. }) if *cause != Cause::Restore => {
                volume_content::check_room(&self.app)
            }
            _ => Ok(()),
        }
    }

    fn is_home(&self) -> bool {
        self.volume.home.index == self.target
    }

    async fn spec(self) -> Result<Vec<u8>, Problem> {
        let Self { app, volume, target, store, .. } = self;
        let orders = app.read(move |view| Ok(orders_for(view, &volume, target)?)).await?;
        answer(&VolumeSpec { orders, key: store.key().to_bytes() })
    }

    async fn secrets(self) -> Result<Vec<u8>, Problem> {
        let Self { app, volume, .. } = self;
        let granted = app.read(move |view| Ok(secrets_for(view, &volume)?)).await?;
        let reads: Vec<_> = granted.iter().map(|one| app.secrets.value(one)).collect();
        encode(&granted, try_join_all(reads).await?)
    }

    async fn missing(&self, digests: Vec<Digest>) -> Result<Vec<Digest>, Problem> {
        self.check_stores()?;
        check_count(digests.len())?;
        let missing = self.store.lease(digests).await.map_err(volume_content::unreadable)?;
        if !missing.is_empty() {
            self.check_room_for_snapshot()?;
        }
        Ok(missing)
    }

    async fn put(&self, object: Vec<u8>) -> Result<(), Problem> {
        self.check_stores()?;
        // A piece of WAL looks like any other object. But only a snapshot first asks what is
        // missing, so beside the WAL it is refused there.
        if !self.sends_wal() {
            self.check_room_for_snapshot()?;
        }
        self.store.put(object).await.map_err(refused)
    }

    async fn get(&self, digest: Digest) -> Result<Vec<u8>, Problem> {
        let work = self.job().map(|job| &job.work);
        ensure(matches!(work, Some(Work::Prefetch { .. } | Work::Stage(_))))?;
        let object = self.store.read(digest).await.map_err(volume_content::unreadable)?;
        object.ok_or_else(|| volume_content::unreadable(lost(digest)))
    }

    async fn report(&self, (job, report): (u64, JobReport)) -> Result<(), Problem> {
        let own = self.job().filter(|own| own.number == job).ok_or_else(not_worker)?;
        if let JobReport::Stored { root, bytes, .. } = report {
            ensure(matches!(own.work, Work::Snapshot { .. }))?;
            let length = self.store.lease_stream(root).await.map_err(refused)?;
            if length != bytes {
                let detail = format!("the snapshot has {length} bytes, not {bytes}");
                return Err(Problem::unprocessable(detail, "take the snapshot again"));
            }
        }
        self.propose(DataAction::Report { volume: self.volume.volume_key(), job, report }).await
    }

    async fn wal(&self, report: WalReport) -> Result<(), Problem> {
        ensure(self.is_home())?;
        match report {
            WalReport::Extend { snapshot, pieces, age } => self.extend(snapshot, pieces, age).await,
            WalReport::Failed { kind, why } => {
                self.propose(DataAction::FailWal { volume: self.volume.volume_key(), kind, why })
                    .await
            }
        }
    }

    async fn extend(
        &self,
        snapshot: u64,
        pieces: Vec<WalPiece>,
        age: Option<Millis>,
    ) -> Result<(), Problem> {
        check_count(pieces.len())?;
        let chain = self.volume.snapshot(snapshot).and_then(|snapshot| snapshot.wal.as_ref());
        let chain = chain.filter(|chain| chain.is_open).ok_or_else(not_worker)?;
        let from = chain.end;

        // The answer to the same report may have been lost.
        if pieces.first().is_some_and(|first| wal::end_of(first.start, &pieces) == Some(from)) {
            return Ok(());
        }
        let end = wal::end_of(from, &pieces).ok_or_else(|| {
            let detail = format!("the pieces do not continue the WAL at position {from}");
            Problem::unprocessable(detail, "ask for the volume's orders again")
        })?;
        let head = self.append(chain.head, pieces).await.map_err(refused)?;
        let volume = self.volume.volume_key();
        self.propose(DataAction::ExtendWal { volume, snapshot, from, end, head, age }).await
    }

    /// Leases the objects of `pieces`, and returns the head of the list that ends with them. The
    /// server writes that list itself, so that a target cannot drop what it has saved before.
    async fn append(
        &self,
        head: Option<Digest>,
        pieces: Vec<WalPiece>,
    ) -> io::Result<Option<Digest>> {
        if pieces.is_empty() {
            return Ok(head);
        }
        let objects = pieces.iter().map(|piece| piece.object).collect();
        if let Some(missing) = self.store.lease(objects).await?.first() {
            return Err(lost(*missing));
        }
        self.store
            .blocking(move |key, objects| wal::append(key, objects, head, &pieces).map(Some))
            .await
    }

    async fn propose(&self, action: DataAction) -> Result<(), Problem> {
        swell_system::crash::point("data::before_report");
        self.app.node.propose(Proposal::new(action, self.by.clone())).await?;
        swell_system::crash::point("data::after_report");
        Ok(())
    }
}

fn not_worker() -> Problem {
    RuleError::from(DataRejection::NotWorker).into()
}

/// Refuses a step that the agent's orders do not call for.
fn ensure(is_ordered: bool) -> Result<(), Problem> {
    if is_ordered { Ok(()) } else { Err(not_worker()) }
}

fn check_count(count: usize) -> Result<(), Problem> {
    if count > DIGESTS_MAX {
        let detail = format!("the request names more than {DIGESTS_MAX} objects");
        return Err(Problem::invalid(detail, "send several requests"));
    }
    Ok(())
}
