//! `/v1/attempts/{build}/{attempt}/…`: reports and uploads from runners. A runner is identified by
//! its token, and may only report on live attempts that are assigned to it.

use std::{collections::BTreeSet, io};

use axum::{
    body::{Body, to_bytes},
    extract::State,
};
use futures::{StreamExt as _, TryStreamExt as _};
use hyper::StatusCode;
use tokio::time::timeout;

use crate::{
    app::App,
    auth::caller::Caller,
    input::{At, Guards, Params},
    limits::attempt_uploads::OBJECTS_MAX,
    problem::Problem,
};
use swell_api::build::UploadQuery;
use swell_artifacts::{
    manifest::{MANIFEST_BYTES_MAX, Manifest},
    store::{ByteStream, StoreError, UploadId, is_lost, read_small},
};
use swell_records::{
    build::{Build, test_results::FAILED_TESTS_BYTES_MAX},
    rejection::Rejection,
    release::{Artifact, StoredArtifact},
    tables::{ReadTables as _, key},
};
use swell_rules::build::assignment::{assigned_build, assignments, may_fetch};
use swell_values::{
    digest::Digest,
    ids::{BuildId, RepositoryName, RunnerName},
    principal::{Principal, Role},
    subject::Subject,
};
use swell_wire::build::{
    assignment::{Assignment, AttemptKey},
    report::{AttemptReport, REPORT_BYTES_MAX, UploadKind},
};

/// Maximum size of a stored log, in bytes. It is twice the output that a runner keeps, to allow for
/// output that does not compress.
const LOG_BYTES_MAX: u64 = 512 << 20;

/// The first bytes of every archive: the magic number of Zstandard.
const ARCHIVE_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];

/// Returns the runner that `principal` identifies. An administrator is never a runner, even with
/// the same name.
pub fn runner_of(principal: &Principal) -> Result<RunnerName, Problem> {
    match principal.name.parse() {
        Ok(name) if principal.role == Role::Runner => Ok(name),
        _ => Err(Problem::new(
            StatusCode::FORBIDDEN,
            "forbidden",
            format!("{principal} is not a runner"),
            "use the token of a runner",
        )),
    }
}

/// Refuses a runner unless one of its attempts builds from `repository`.
pub async fn check_fetch(
    app: &App,
    principal: &Principal,
    repository: RepositoryName,
) -> Result<(), Problem> {
    let runner = runner_of(principal)?;
    // The runner may have received its assignment from a server that is ahead of this one.
    app.read_latest(move |view| {
        if may_fetch(view, &runner, &repository)? {
            return Ok(());
        }
        let detail =
            format!("runner {runner} has no attempt that builds from repository {repository}");
        Err(Problem::new(StatusCode::FORBIDDEN, "forbidden", detail, "use the token of a person"))
    })
    .await
}

/// Records an [`AttemptReport`] sent as MessagePack, and responds once it is applied.
pub async fn report(
    State(app): State<App>,
    caller: Caller,
    At(attempt): At<AttemptKey>,
    body: Body,
) -> Result<StatusCode, Problem> {
    let runner = runner_of(&caller.0)?;
    // Read the latest state, because a runner deletes an attempt when it is told that the attempt
    // is not live.
    let build = app
        .read_latest(move |view| {
            assigned_build(view, &runner, attempt)?.ok_or_else(|| stale(attempt))
        })
        .await?;
    let mut report = receive_report(&app, body).await?;

    // The artifact of a fork's build is neither stored nor recorded in state.
    if let AttemptReport::Succeeded { artifact, file, .. } = &mut report
        && !build.is_of_fork()
    {
        let manifest = check_artifact(&app, &build, artifact).await?;
        artifact.provenance = super::provenance::store(&app, &build, &manifest, file).await?;
        artifact.lost_manifest = lost_manifest(&app, artifact.digest).await?;
    }

    let action = tokio::task::spawn_blocking(move || report.into_action(attempt))
        .await
        .map_err(Problem::internal)??;
    // No idempotency key is needed: a repeated report changes nothing, or finds that the attempt
    // has ended.
    app.propose(
        caller,
        Guards { idempotency_key: None, fingerprint: None, if_revision: None },
        action,
    )
    .await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn receive_report(app: &App, body: Body) -> Result<AttemptReport, Problem> {
    let Ok(Ok(bytes)) =
        timeout(app.options.request_timeout, to_bytes(body, REPORT_BYTES_MAX)).await
    else {
        return Err(Problem::invalid(
            format!("the report was cut off, or exceeds {REPORT_BYTES_MAX} bytes"),
            "send a whole report",
        ));
    };
    let hint = "upgrade the older of runner and server";
    rmp_serde::from_slice(&bytes)
        .map_err(|error| Problem::invalid(format!("failed to parse the report: {error}"), hint))
}

/// Checks that the artifact is stored, and that its manifest describes an artifact of `build`.
/// Leases both objects and the layers of the built image, so that they are kept until state refers
/// to them.
async fn check_artifact(
    app: &App,
    build: &Build,
    artifact: &StoredArtifact,
) -> Result<Manifest, Problem> {
    let wrong = |detail: String| {
        Problem::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "wrong_artifact",
            detail,
            "upload the artifact and its manifest first",
        )
    };

    let built = build.live_attempt().into_iter().flat_map(|attempt| attempt.products());
    let layers = built.flat_map(|(_, built)| &built.image.layers);
    let mut objects = vec![artifact.digest, artifact.manifest];
    objects.extend(layers.flat_map(|layer| [layer.digest, layer.manifest]));
    for digest in objects {
        if !app.content.lease(digest).await? {
            return Err(wrong(format!("{digest} is not stored")));
        }
    }

    let manifest = read_small(&*app.content, artifact.manifest, MANIFEST_BYTES_MAX as u64).await?;
    // Omit the parser's message, which could quote an object that the runner may not read.
    let manifest = Manifest::from_bytes(&manifest)
        .map_err(|_| wrong(format!("{} is not a manifest", artifact.manifest)))?;
    let has_size = app
        .content
        .stat(artifact.digest)
        .await?
        .is_some_and(|stored| stored.size == artifact.size.0);
    let is_described = (manifest.digest, manifest.size, manifest.unpacked_size)
        == (artifact.digest, artifact.size.0, artifact.unpacked_size.0);
    let is_of_build = manifest.build == Some(build.id) && manifest.commit == build.commit.as_str();
    if !(has_size && is_described && is_of_build) {
        return Err(wrong(format!(
            "manifest {} does not describe {} of {}",
            artifact.manifest, artifact.digest, build.id
        )));
    }

    // Retention deletes an artifact's bytes, so a runner must not pass off a repository's bundle as
    // an artifact.
    let head = app
        .content
        .get_range(artifact.digest, 0..artifact.size.0.min(ARCHIVE_MAGIC.len() as u64))
        .await?;
    if head.try_collect::<Vec<_>>().await.map_err(Problem::internal)?.concat() != ARCHIVE_MAGIC {
        return Err(wrong(format!("{} is not an archive", artifact.digest)));
    }
    Ok(manifest)
}

/// For an artifact that was built before, returns the manifest that state refers to if the content
/// store has lost it.
async fn lost_manifest(app: &App, artifact: Digest) -> Result<Option<Digest>, Problem> {
    let known: Option<Artifact> =
        app.read_here(|view| Ok(view.get(&key(artifact.hex().as_str()))?))?;
    let Some(Artifact { manifest, .. }) = known else { return Ok(None) };
    Ok(is_lost(&*app.content, manifest).await?.then_some(manifest))
}

/// Returns the byte at which an interrupted upload continues, as a decimal number.
pub async fn upload_offset(
    State(app): State<App>,
    caller: Caller,
    At((build, number, kind, digest)): At<(BuildId, u32, UploadKind, Digest)>,
) -> Result<String, Problem> {
    let upload = admit(&app, runner_of(&caller.0)?, (build, number), kind, digest).await?;
    Ok(app.content.upload_offset(upload).await?.to_string())
}

/// Stores an object of an attempt, if the body matches the digest in the path.
pub async fn upload(
    State(app): State<App>,
    caller: Caller,
    At((build, number, kind, digest)): At<(BuildId, u32, UploadKind, Digest)>,
    Params(UploadQuery { offset }): Params<UploadQuery>,
    body: Body,
) -> Result<StatusCode, Problem> {
    let runner = runner_of(&caller.0)?;
    let attempt = (build, number);
    let upload = admit(&app, runner.clone(), attempt, kind, digest).await?;
    let bytes_max = match kind {
        UploadKind::Artifact => app.options.artifact_bytes_max,
        UploadKind::Manifest => MANIFEST_BYTES_MAX as u64,
        UploadKind::Tests => FAILED_TESTS_BYTES_MAX,
        UploadKind::Log => LOG_BYTES_MAX,
        // The new layers of an image together have the limit of an artifact.
        UploadKind::Layer => {
            let mut others = app.attempt_uploads.layers(&runner, attempt);
            others.remove(&digest);
            app.options.artifact_bytes_max.saturating_sub(others.values().sum())
        }
    };
    let left = bytes_max.checked_sub(offset).ok_or(StoreError::TooLarge(bytes_max))?;

    match app.content.put_resumable(upload, offset, at_most(body, left), digest).await {
        Ok(stored) => {
            if kind == UploadKind::Layer {
                app.attempt_uploads.complete_layer(&runner, attempt, stored);
            }
            Ok(StatusCode::NO_CONTENT)
        }
        Err(StoreError::Incoming(error)) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(StoreError::TooLarge(bytes_max).into())
        }
        // The runner's file has changed, so sending it again does not help. A resumed upload is
        // worth a retry, because its earlier part may be at fault instead.
        Err(error @ StoreError::Mismatch { .. }) => {
            Err(Problem::from(error).retryable_if(offset > 0))
        }
        Err(error) => Err(error.into()),
    }
}

async fn admit(
    app: &App,
    runner: RunnerName,
    attempt: AttemptKey,
    kind: UploadKind,
    digest: Digest,
) -> Result<UploadId, Problem> {
    let name = runner.clone();
    let live: BTreeSet<_> = app
        .read_latest(move |view| {
            Ok(assignments(view, &name)?.iter().map(Assignment::key).collect())
        })
        .await?;
    if !live.contains(&attempt) {
        return Err(stale(attempt));
    }

    let (build, number) = attempt;
    if !app.attempt_uploads.admit(runner, &live, attempt, kind, digest) {
        let detail = format!(
            "attempt {number} of {build} has reached its limit of {OBJECTS_MAX} uploaded objects"
        );
        return Err(Problem::new(
            StatusCode::CONFLICT,
            "too_many_uploads",
            detail,
            "run the build again",
        ));
    }

    format!("{build}-{number}-{}", digest.hex()).parse::<UploadId>().map_err(Problem::internal)
}

/// The body as a stream that fails after `bytes_max` bytes. The content store aborts a stream that
/// stalls.
fn at_most(body: Body, bytes_max: u64) -> ByteStream {
    let mut left = bytes_max;
    let counted = body.into_data_stream().map(move |chunk| {
        let chunk = chunk.map_err(io::Error::other)?;
        left = left.checked_sub(chunk.len() as u64).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(chunk)
    });
    counted.boxed()
}

/// The error for an attempt that has ended, belongs to another runner, or never existed. All three
/// cases look the same.
pub(super) fn stale((build, attempt): AttemptKey) -> Problem {
    Rejection::StaleAttempt(Subject::Build(build), attempt).into()
}
