//! `/v1/volumes/{pipeline}/{environment}/{id}/imports` and `.../snapshots/{number}/content`: data
//! that people bring in and take out. Both are streams, and never in memory as a whole.

use std::{
    collections::BTreeSet,
    io::{self, Read, Write as _},
    time::{Duration, Instant},
};

use axum::{
    body::{Body, Bytes},
    extract::State,
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, future::join, stream};
use hyper::{
    StatusCode,
    header::{CONTENT_LENGTH, CONTENT_TYPE},
};
use serde::Deserialize;
use tokio::{runtime::Handle, sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;

use super::artifact_imports::incoming;
use crate::{
    app::{Answer, App},
    auth::caller::Caller,
    input::{At, Guards},
    limits::data_streams::{Lag, Paced, Place},
    problem::Problem,
};
use swell_api::data::RequestedSnapshotView;
use swell_artifacts::{blocking_read::ChunkReader, image::entries::decompress, store::StoreError};
use swell_records::{
    cluster::{Cluster, Level},
    data::{Cause, DataAction, DataRejection, Volume, VolumeKey},
    rejection::RuleError,
};
use swell_snapshots::{
    DataKey, Objects, VolumeStore, is_damage,
    stream::{Reader, Stream, Writer},
    tree,
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, EnvironmentName, PipelineName},
};

/// The size of the parts in which an export is sent.
const PART_BYTES: u64 = 256 << 10;

/// The largest import, after decompression.
const IMPORT_BYTES_MAX: u64 = 1 << 40;

/// Time between two looks at the level of the content store during an import.
const CHECK_ROOM_EVERY: Duration = Duration::from_secs(1);

/// The path parameters that name a volume.
#[derive(Deserialize)]
pub struct VolumePath {
    pipeline: PipelineName,
    environment: EnvironmentName,
    id: String,
}

impl VolumePath {
    /// The volume's name in commands.
    pub fn key(&self) -> Result<VolumeKey, Problem> {
        let id = self.id.parse().map_err(|_| {
            let detail = format!("`{}` is not the id of a volume", self.id);
            Problem::invalid(detail, "`swell data ls` lists the volumes")
        })?;
        Ok(VolumeKey { deployment: DeploymentId::new(&self.pipeline, &self.environment), id })
    }
}

/// The path parameter that names one of a volume's snapshots.
#[derive(Deserialize)]
pub struct NumberPath {
    pub number: u64,
}

/// Stores a tar file as a snapshot, which a restore can then name. It may be compressed with gzip
/// or Zstandard. Each of its paths must begin with one of the volume's directories.
#[utoipa::path(
    post, path = "/v1/volumes/{pipeline}/{environment}/{id}/imports",
    operation_id = "importSnapshot", tag = "data",
    params(("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path)),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = CREATED, body = RequestedSnapshotView)),
)]
pub async fn import(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(path): At<VolumePath>,
    body: Body,
) -> Result<Answer<RequestedSnapshotView>, Problem> {
    let key = path.key()?;
    let import = |Stream { root, bytes }, directories| DataAction::Import {
        volume: key.clone(),
        root,
        bytes,
        directories,
    };

    // Check this before receiving what may be gigabytes.
    let nothing = Stream { root: Digest::default(), bytes: 0 };
    app.authorize(&caller, &import(nothing, BTreeSet::new()).into()).await?;
    let volume = latest(&app, &key).await?;

    let (stream, directories) = receive(&app, volume, body).await?;
    let outcome = app.propose(caller, guards.and(stream.root), import(stream, directories)).await?;
    let volume = latest(&app, &key).await?;
    let imported = volume
        .snapshots
        .iter()
        .rev()
        .find(|snapshot| snapshot.cause == Cause::Import && snapshot.root == stream.root);
    let number = imported.ok_or_else(|| no_volume(&key))?.number;

    let VolumePath { pipeline, environment, .. } = path;
    let answer = Answer::read(&app.node.view(), RequestedSnapshotView { number }, None);
    Ok(answer.after(&outcome).created(format!("/v1/volumes/{pipeline}/{environment}/{}", key.id)))
}

async fn latest(app: &App, key: &VolumeKey) -> Result<Volume, Problem> {
    let key = key.clone();
    app.read_latest(move |view| Volume::load(view, &key)?.ok_or_else(|| no_volume(&key))).await
}

/// The answer both if a volume does not exist and if it is hidden.
pub(super) fn no_volume(key: &VolumeKey) -> Problem {
    RuleError::from(DataRejection::NoVolume(key.deployment.clone())).into()
}

fn take_place(app: &App, deployment: &DeploymentId) -> Result<Place, Problem> {
    app.data_streams.take(&deployment.pipeline).ok_or_else(|| {
        let detail = "this server has reached its limit of concurrent imports and exports, in all \
                      or for this application";
        let hint = "wait for one to end, or use another server";
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail, hint).retryable()
    })
}

/// Refuses a new snapshot while the content store is at its high-water mark.
pub(super) fn check_room(app: &App) -> Result<(), Problem> {
    if app.read_here(|view| Ok(Cluster::load(view)?.content_level))? < Level::High {
        return Ok(());
    }
    // An agent passes on only the detail.
    let detail = "the content store is too full for a snapshot; free space on the servers' disks";
    let hint = "`swell data rm` removes snapshots that are no longer needed";
    Err(Problem::new(StatusCode::INSUFFICIENT_STORAGE, "no_space", detail, hint))
}

/// Returns when [`check_room`] refuses.
async fn until_full(app: &App) -> Problem {
    loop {
        sleep(CHECK_ROOM_EVERY).await;
        if let Err(problem) = check_room(app) {
            return problem;
        }
    }
}

/// Checks and stores the tar file in `body`. Also returns the volume's directories that it has.
async fn receive(
    app: &App,
    volume: Volume,
    body: Body,
) -> Result<(Stream, BTreeSet<String>), Problem> {
    check_room(app)?;
    let place = take_place(app, &volume.deployment)?;
    let names = volume.directories.iter().map(|entry| tree::name_of(entry)).collect();
    let (upload, feed) = ChunkReader::of(incoming(app, body));
    let store = app.snapshots.of(volume.id);
    let storing = store.blocking(move |key, objects| {
        let _place = place;
        store_tar(key, objects, upload, &names)
    });
    let ((), stored) = tokio::select! {
        ended = join(feed, storing) => ended,
        problem = until_full(app) => return Err(problem),
    };

    let (stream, found) = stored.map_err(|error| {
        if error.get_ref().is_some_and(|cause| cause.is::<StoreError>()) {
            return unreadable(error);
        }
        let hint = "send a complete tar file that has the directories of the service's `data`";
        Problem::unprocessable(format!("the file cannot be imported: {error}"), hint)
    })?;
    let mut directories = volume.directories;
    directories.retain(|entry| found.contains(&tree::name_of(entry)));
    Ok((stream, directories))
}

fn store_tar(
    key: &DataKey,
    objects: &dyn Objects,
    upload: ChunkReader,
    names: &BTreeSet<String>,
) -> io::Result<(Stream, BTreeSet<String>)> {
    let from = decompress(Paced(upload, Lag::default()))?;
    let mut tee = Tee { from, to: Writer::new(key, objects), bytes: 0 };
    let found = tree::check(&mut tee, names)?;
    if found.is_empty() {
        return Err(io::Error::other("it has none of the volume's directories"));
    }
    Ok((tee.to.finish()?, found))
}

/// Stores all that is read from it.
struct Tee<'a> {
    from: Box<dyn Read>,
    to: Writer<'a>,
    bytes: u64,
}

impl Read for Tee<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.bytes += count as u64;
        if self.bytes > IMPORT_BYTES_MAX {
            return Err(io::Error::other(StoreError::TooLarge(IMPORT_BYTES_MAX)));
        }
        self.to.write_all(&buffer[..count])?;
        Ok(count)
    }
}

/// Downloads a snapshot: a tar file, or the output of the service's `backup.command`. The download
/// is recorded as an event. If a part of the snapshot is damaged, the connection is aborted before
/// the announced length is reached.
#[utoipa::path(
    get, path = "/v1/volumes/{pipeline}/{environment}/{id}/snapshots/{number}/content",
    operation_id = "getSnapshotContent", tag = "data",
    params(
        ("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path),
        ("number" = u64, Path),
    ),
    responses((status = OK, content_type = "application/octet-stream")),
)]
pub async fn export(
    State(app): State<App>,
    caller: Caller,
    At(path): At<VolumePath>,
    At(NumberPath { number }): At<NumberPath>,
) -> Result<Response, Problem> {
    let key = path.key()?;
    let export = DataAction::Export { volume: key.clone(), snapshot: number };
    app.authorize(&caller, &export.clone().into()).await?;
    let place = take_place(&app, &key.deployment)?;
    // With an idempotency key, a second download would be neither checked nor recorded.
    let unguarded = Guards { idempotency_key: None, fingerprint: None, if_revision: None };
    app.propose(caller, unguarded, export).await?;

    let root = latest(&app, &key).await?.snapshot(number).ok_or_else(|| no_volume(&key))?.root;
    let store = app.snapshots.of(key.id);
    let opening =
        store.blocking(move |key, objects| Ok(Reader::open(key, objects, root)?.length()));
    let length = opening.await.map_err(unreadable)?;

    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_LENGTH, length.to_string()),
    ];
    Ok((headers, body_of(store, root, app.options.idle_timeout, place)).into_response())
}

/// The bytes of a stream. They end with an error if it cannot be read to its end, or if the client
/// is too slow or takes nothing for the time `patience`.
fn body_of(store: VolumeStore, root: Digest, patience: Duration, place: Place) -> Body {
    let (sender, parts) = mpsc::channel(4);
    let runtime = Handle::current();
    let send_all = move |key: &DataKey, objects: &dyn Objects| {
        let _place = place;
        let mut reader = Reader::open(key, objects, root)?;
        let mut lag = Lag::default();
        loop {
            let mut part = Vec::with_capacity(PART_BYTES as usize);
            if reader.by_ref().take(PART_BYTES).read_to_end(&mut part)? == 0 {
                return Ok(());
            }
            let bytes = part.len();
            let began = Instant::now();
            let sender = sender.clone();
            let sending = async move { sender.send_timeout(Bytes::from(part), patience).await };
            runtime.block_on(runtime.spawn(sending))?.map_err(io::Error::other)?;
            lag.note(began.elapsed(), bytes)?;
        }
    };

    let reading = tokio::spawn(async move { store.blocking(send_all).await });
    let failure = stream::once(reading).filter_map(async |ended| {
        let error = ended.unwrap_or_else(|error| Err(error.into())).err()?;
        tracing::warn!(%error, "failed to export a snapshot");
        Some(Err(error))
    });
    Body::from_stream(ReceiverStream::new(parts).map(Ok).chain(failure))
}

/// The answer when a volume's objects cannot be read or stored. It is 404 only for certain damage.
pub(super) fn unreadable(error: io::Error) -> Problem {
    if is_damage(&error) {
        let hint = "use another snapshot; `swell data show` lists them";
        return Problem::new(StatusCode::NOT_FOUND, "no_content", error.to_string(), hint);
    }
    let detail = match error.downcast::<StoreError>() {
        Ok(error @ StoreError::NotFound(_)) => error.to_string(),
        Ok(error) => return error.into(),
        Err(error) => error.to_string(),
    };
    let hint = "try again; `swell backup destination show` shows whether the destination answers";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "content_unavailable", detail, hint).retryable()
}
