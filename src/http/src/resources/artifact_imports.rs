//! `POST /v1/pipelines/{name}/artifacts`: imports an artifact built elsewhere, with its pipeline
//! file. The archive is stored and hashed as it arrives, then read back once to validate its
//! contents; it is never in memory as a whole.

use std::{io, sync::Arc};

use axum::{
    body::{Body, Bytes},
    extract::State,
};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use hyper::StatusCode;
use parking_lot::Mutex;

use super::{builds::build_id, image_pulls, image_uploads};
use crate::{
    app::{Answer, App, existing},
    auth::caller::Caller,
    input::{At, Guards, Params},
    problem::Problem,
};
use swell_api::build::{BuildView, release::ImportQuery};
use swell_artifacts::{
    blocking_read::read_blocking,
    manifest::{Manifest, Origin},
    pack::Packed,
    pieces::{Content, ContentHasher},
    store::{ContentStore, Stored, is_lost, stream_of},
    unpack::{self, Limits, UnpackError},
};
use swell_pipeline_file::{FILE_BYTES_MAX, PipelineFile};
use swell_records::{
    build::BuildAction,
    pipeline::Pipeline,
    release::{Artifact, StoredArtifact},
    tables::{ReadTables as _, key},
};
use swell_system::clock::unix_ms;
use swell_values::{
    digest::Digest,
    ids::PipelineName,
    subject::Subject,
    units::{ByteSize, Timestamp},
};

/// Imports an artifact built elsewhere and makes a release of it. The body is the pipeline file
/// followed by the archive: a tar compressed with Zstandard, as `swell artifact push` packs it, or
/// an image. If the caller repeats an upload, the answer is the build of the first one.
#[utoipa::path(
    post, path = "/v1/pipelines/{name}/artifacts", operation_id = "importArtifact", tag = "artifacts",
    params(("name" = String, Path), ImportQuery),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = CREATED, body = BuildView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(pipeline): At<PipelineName>,
    Params(query): Params<ImportQuery>,
    body: Body,
) -> Result<Answer<BuildView>, Problem> {
    let name = pipeline.clone();
    // Check this before receiving what may be gigabytes.
    app.read(move |view| {
        existing::<Pipeline>(view, &key(name.as_str()), || Subject::Pipeline(name.clone()))
    })
    .await?;

    let mut chunks = incoming(&app, body);
    let (mut file, file_digest, rest) = pipeline_file(&mut chunks, query.file_bytes).await?;
    let mut archive = stream::iter([Ok(rest)]).chain(chunks).boxed();
    if query.is_image || query.pull.is_some() {
        let naming = image_uploads::receive(&app, &pipeline, &query, archive, &mut file).await?;
        archive = stream::iter([Ok(naming)]).boxed();
    }
    let (stored, content) = store(&app, archive).await?;
    let (unpacked_digest, unpacked_size) = unpacked(&*app.content, stored).await?;
    let mut images = image_pulls::named_in(&file);
    for uploaded in file.service.values().filter(|service| service.pinned.is_some()) {
        images.retain(|name| uploaded.image.as_ref() != Some(name));
    }
    image_pulls::ensure(&app, &pipeline, images, image_pulls::UPLOAD_WAITS).await?;
    let packed = Packed {
        digest: content.digest,
        size: content.size,
        piece_length: content.piece_length,
        pieces: content.pieces,
        unpacked_digest,
        unpacked_size,
        // The number of files is not part of the manifest.
        files: 0,
    };

    let commit = query.commit;
    let git_ref = query.git_ref;
    let origin = Origin {
        pipeline: pipeline.clone(),
        build: None,
        commit: commit.to_string(),
        git_ref: Some(git_ref.clone()),
        created_at: Timestamp(unix_ms()),
        host_fingerprint: None,
    };

    let manifest = Manifest::new(packed, origin);
    let manifest_digest = app.content.put(stream_of(manifest.to_bytes()), None).await?.digest;
    let known: Option<Artifact> =
        app.read_here(|view| Ok(view.get(&key(stored.digest.hex().as_str()))?))?;
    let lost_manifest = match known {
        Some(known) if is_lost(&*app.content, known.manifest).await? => Some(known.manifest),
        _ => None,
    };

    let artifact = StoredArtifact {
        digest: stored.digest,
        size: ByteSize(stored.size),
        unpacked_size: ByteSize(unpacked_size),
        manifest: manifest_digest,
        lost_manifest,
        provenance: None,
    };

    let guards = guards.and(file_digest).and(stored.digest);
    let outcome = app
        .propose(
            caller,
            guards,
            BuildAction::ImportArtifact {
                pipeline,
                commit,
                git_ref,
                artifact,
                file,
                skips_auto: query.skip_auto,
            },
        )
        .await?;

    let id = build_id(&outcome)?;
    let answer = super::builds::shown(&app, id).await?;
    Ok(answer.after(&outcome).created(format!("/v1/builds/{id}")))
}

type Chunks = futures::stream::BoxStream<'static, io::Result<Bytes>>;

/// The body as a stream, with a timeout for each chunk.
pub(super) fn incoming(app: &App, body: Body) -> Chunks {
    let chunks =
        tokio_stream::StreamExt::timeout(body.into_data_stream(), app.options.idle_timeout);
    let ended = |_| io::Error::new(io::ErrorKind::TimedOut, "the body stalled");
    chunks.map(move |chunk| chunk.map_err(ended)?.map_err(io::Error::other)).boxed()
}

/// Reads the pipeline file at the start of the body. Returns it with its digest and the first bytes
/// of the archive.
async fn pipeline_file(
    chunks: &mut Chunks,
    bytes: usize,
) -> Result<(Box<PipelineFile>, Digest, Bytes), Problem> {
    if bytes == 0 || bytes > FILE_BYTES_MAX {
        let hint = format!("a pipeline file has 1 to {FILE_BYTES_MAX} bytes");
        return Err(Problem::invalid(format!("`file_bytes` is {bytes}"), hint));
    }

    let mut head = Vec::with_capacity(bytes);
    let broken =
        || Problem::unprocessable("the body ended within the pipeline file", "send it again");
    while head.len() < bytes {
        head.extend_from_slice(&chunks.try_next().await.map_err(|_| broken())?.ok_or_else(broken)?);
    }

    let rest = Bytes::from(head.split_off(bytes));
    let digest = Digest::of(&head);
    let text = String::from_utf8(head)
        .map_err(|_| Problem::unprocessable("the pipeline file is not UTF-8", "send UTF-8 text"))?;
    let file = super::releases::parse_file(&text)?;
    Ok((Box::new(file), digest, rest))
}

/// Stores the archive, and hashes its pieces as they arrive.
async fn store(
    app: &App,
    archive: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> Result<(Stored, Content), Problem> {
    let hasher = Arc::new(Mutex::new(ContentHasher::new(app.options.artifact_bytes_max)));
    let passing = Arc::clone(&hasher);
    let hashed = archive.and_then(move |chunk| {
        let counted = passing.lock().update(&chunk);
        std::future::ready(
            counted
                .map(|()| chunk)
                .map_err(|too_large| io::Error::new(io::ErrorKind::FileTooLarge, too_large)),
        )
    });

    let stored = app.content.put(hashed.boxed(), None).await?;
    let hasher = Arc::into_inner(hasher).ok_or_else(|| {
        Problem::internal("the content store did not release the upload's stream")
    })?;
    let content = hasher.into_inner().finish();
    Ok((stored, content))
}

/// Returns the digest and size of the uncompressed tar. Refuses an archive that targets would
/// refuse to unpack.
async fn unpacked(store: &dyn ContentStore, stored: Stored) -> Result<(Digest, u64), Problem> {
    let content = store.get_range(stored.digest, 0..stored.size).await?;
    let limits = Limits::of_upload(stored.size);
    let reading = read_blocking(content, move |archive| unpack::inspect(archive, &limits));
    let inspected =
        reading.await.map_err(Problem::internal)?.map_err(|error| not_unpacked(&error))?;
    Ok((inspected.digest, inspected.size))
}

fn not_unpacked(error: &UnpackError) -> Problem {
    let (code, detail, hint) = match error {
        UnpackError::Damaged(why) => (
            "not_an_archive",
            format!("failed to read the archive: {why}"),
            "send an archive packed by `swell artifact push` or a package phase",
        ),
        UnpackError::TooLarge(most) => (
            "harmful_archive",
            format!(
                "the archive unpacks to more than {}, which is the limit: an archive may expand to at most {} times its size; no release was made",
                ByteSize(*most),
                unpack::EXPANSION_MAX
            ),
            "leave out large files that are sparse or mostly zeros, and let the service make them",
        ),
        _ => (
            "harmful_archive",
            format!("{error}; targets refuse to unpack it, so no release was made"),
            "remove it from the archive, or pack the directory with `swell artifact push`",
        ),
    };
    Problem::new(StatusCode::UNPROCESSABLE_ENTITY, code, detail, hint)
}
