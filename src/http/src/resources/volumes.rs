//! `/v1/volumes`: the data of services, its snapshots, and its restores and moves.

use std::str::FromStr;

use axum::{
    Json,
    extract::{FromRequestParts, State},
};
use hyper::http::request::Parts;

use super::{
    tasks,
    volume_content::{NumberPath, VolumePath, no_volume},
};
use crate::{
    app::{Answer, App},
    auth::{caller::Caller, rights::CallerRights},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::page::{self, Page},
};
use swell_api::fleet::lifecycle::TransferStartView;
use swell_api::{
    data::{
        CreateMove, CreateRestore, RequestedSnapshotView, SnapshotRemovalQuery,
        SnapshotRemovalView, VolumeFilter, VolumeView,
    },
    fleet::lifecycle::DryRun,
    rollout::task::{CreateClone, TaskView},
};
use swell_raft::View;
use swell_records::{
    clone::{CloneAction, OpenRequest},
    cluster::Cluster,
    command::Action,
    data::{DataAction, Moment, RestoreRequest, Volume, VolumeKey},
    rollout::deployed::records_of_accessories,
    tables::{Key, ReadTables as _, Record as _, SCAN_RECORDS_MAX, Scan, TablesError, key},
};
use swell_rules::{apply, authorization::access::Rights, workload::data::plan_restore};
use swell_values::{
    ids::{PipelineName, RolloutId},
    units::Timestamp,
};
use swell_views::data::{brief_volume, move_preview, restore_preview, transfer_view, volume_view};

/// The volume that a path names.
pub struct Named(VolumeKey);

impl<S: Send + Sync> FromRequestParts<S> for Named {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let At(path) = At::<VolumePath>::from_request_parts(parts, state).await?;
        path.key().map(Self)
    }
}

/// The cursor of the list: `PIPELINE/ENVIRONMENT/ID`.
struct Position(VolumeKey);

impl FromStr for Position {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (deployment, id) = text.rsplit_once('/').ok_or(())?;
        let deployment = deployment.parse().map_err(drop)?;
        Ok(Self(VolumeKey { deployment, id: id.parse().map_err(drop)? }))
    }
}

/// Whether the caller may know of the volume. Another team may have taken the name of a removed
/// pipeline, so the name of an orphaned volume says nothing about its owner.
fn is_visible(view: &View, rights: &Rights, volume: &Volume) -> Result<bool, TablesError> {
    if volume.is_orphaned {
        return Ok(rights.is_administrator());
    }
    rights.sees_pipeline(view, &volume.deployment.pipeline)
}

/// Reads a volume. One that is hidden gets the same answer as one that does not exist.
fn visible(view: &View, rights: &Rights, key: &VolumeKey) -> Result<Volume, Problem> {
    match Volume::load(view, key)? {
        Some(volume) if is_visible(view, rights, &volume)? => Ok(volume),
        _ => Err(no_volume(key)),
    }
}

/// Reads a volume after a command about it has passed, which has checked the caller's permission.
fn changed(view: &View, key: &VolumeKey) -> Result<Volume, Problem> {
    Volume::load(view, key)?.ok_or_else(|| no_volume(key))
}

/// Lists volumes by pipeline and environment, without their snapshots.
#[utoipa::path(
    get, path = "/v1/volumes", operation_id = "listVolumes", tag = "data",
    params(VolumeFilter), responses((status = OK, body = Page<VolumeView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<VolumeFilter>,
) -> Result<Json<Page<VolumeView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let after = page::cursor(&query.cursor)?.map(|Position(volume)| volume.key());
    app.read(move |view| {
        let is_listed = |volume: &Volume| {
            let environment = &volume.deployment.environment;
            Ok(query.environment.as_ref().is_none_or(|wanted| wanted == environment)
                && is_visible(view, &rights, volume)?)
        };
        let (volumes, last) = match &query.pipeline {
            Some(pipeline) => page_of_pipeline(view, pipeline, after, limit, is_listed)?,
            None => page::collect_visible(view, page::scan(Key::all(), after), limit, is_listed)?,
        };
        Ok(Json(Page {
            items: volumes.iter().map(brief_volume).collect(),
            next: last.map(|last| format!("{}/{}", last.deployment, last.id)),
            as_of: view.applied(),
        }))
    })
    .await
}

/// A page of the volumes of `pipeline` and its accessories, and its last item if more follow.
fn page_of_pipeline(
    view: &View,
    pipeline: &PipelineName,
    after: Option<Key>,
    limit: usize,
    is_listed: impl Fn(&Volume) -> Result<bool, TablesError>,
) -> Result<(Vec<Volume>, Option<Volume>), Problem> {
    let mut all: Vec<Volume> =
        view.scan(&Scan::prefix(key(pipeline.as_str())), SCAN_RECORDS_MAX)?;
    all.extend(records_of_accessories(view, &Key::all(), pipeline, SCAN_RECORDS_MAX)?);

    let mut listed = Vec::new();
    for volume in all {
        if Some(volume.key()) > after && is_listed(&volume)? {
            listed.push(volume);
        }
    }
    let last = (listed.len() > limit).then(|| listed[limit - 1].clone());
    listed.truncate(limit);
    Ok((listed, last))
}

/// Shows a volume with its snapshots, and its running or last restore or move.
#[utoipa::path(
    get, path = "/v1/volumes/{pipeline}/{environment}/{id}", operation_id = "getVolume", tag = "data",
    params(("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path)),
    responses((status = OK, body = VolumeView)),
)]
pub async fn get(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Named(volume): Named,
) -> Result<Answer<VolumeView>, Problem> {
    app.read(move |view| {
        Ok(Answer::read(view, volume_view(&visible(view, &rights, &volume)?), None))
    })
    .await
}

/// Asks for a snapshot now. The volume's `taking` has its number until it is stored or has failed.
#[utoipa::path(
    post, path = "/v1/volumes/{pipeline}/{environment}/{id}/snapshots",
    operation_id = "createSnapshot", tag = "data",
    params(("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path)),
    responses((status = OK, body = RequestedSnapshotView)),
)]
pub async fn take_snapshot(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Named(volume): Named,
) -> Result<Answer<RequestedSnapshotView>, Problem> {
    let action = DataAction::TakeSnapshot { volume: volume.clone() };
    let outcome = app.propose(caller, guards, action).await?;
    app.read(move |view| {
        let number = changed(view, &volume)?.last_number;
        Ok(Answer::read(view, RequestedSnapshotView { number }, None).after(&outcome))
    })
    .await
}

/// Deletes all snapshots of a volume, and the volume too if it is not in use. The files on its
/// target stay.
#[utoipa::path(
    delete, path = "/v1/volumes/{pipeline}/{environment}/{id}/snapshots",
    operation_id = "removeSnapshots", tag = "data",
    params(
        ("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path),
        SnapshotRemovalQuery,
    ),
    responses((status = OK, body = SnapshotRemovalView)),
)]
pub async fn remove_snapshots(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Named(volume): Named,
    Params(query): Params<SnapshotRemovalQuery>,
) -> Result<Answer<SnapshotRemovalView>, Problem> {
    remove(&app, caller, guards, volume, None, query).await
}

/// Deletes one snapshot. A volume that is not in use goes with its last snapshot.
#[utoipa::path(
    delete, path = "/v1/volumes/{pipeline}/{environment}/{id}/snapshots/{number}",
    operation_id = "removeSnapshot", tag = "data",
    params(
        ("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path),
        ("number" = u64, Path), SnapshotRemovalQuery,
    ),
    responses((status = OK, body = SnapshotRemovalView)),
)]
pub async fn remove_snapshot(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Named(volume): Named,
    At(NumberPath { number }): At<NumberPath>,
    Params(query): Params<SnapshotRemovalQuery>,
) -> Result<Answer<SnapshotRemovalView>, Problem> {
    remove(&app, caller, guards, volume, Some(number), query).await
}

async fn remove(
    app: &App,
    caller: Caller,
    guards: Guards,
    volume: VolumeKey,
    snapshot: Option<u64>,
    SnapshotRemovalQuery { why }: SnapshotRemovalQuery,
) -> Result<Answer<SnapshotRemovalView>, Problem> {
    let action = DataAction::Remove { volume: volume.clone(), snapshot, why };
    let outcome = app.propose(caller, guards, action).await?;
    app.read(move |view| {
        let snapshots = Volume::load(view, &volume)?.map(|it| it.snapshots).unwrap_or_default();
        let remaining = snapshots.iter().rev().map(|snapshot| snapshot.number).collect();
        Ok(Answer::read(view, SnapshotRemovalView { remaining }, None).after(&outcome))
    })
    .await
}

/// Begins to put a snapshot in the place of a volume's data. The present data is kept as a snapshot
/// if its target is connected. A dry run says how much time the restore gives up.
#[utoipa::path(
    post, path = "/v1/volumes/{pipeline}/{environment}/{id}/restores",
    operation_id = "createRestore", tag = "data",
    params(("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path), DryRun),
    request_body = CreateRestore, responses((status = OK, body = TransferStartView)),
)]
pub async fn restore(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Named(volume): Named,
    Params(DryRun { dry_run }): Params<DryRun>,
    Body(wanted): Body<CreateRestore>,
) -> Result<Answer<TransferStartView>, Problem> {
    let request = RestoreRequest {
        volume: volume.clone(),
        moment: moment_of(wanted.at, wanted.before, wanted.snapshot, wanted.undo)?,
        to: wanted.to,
        allows_revoked_secrets: wanted.allow_revoked_secrets,
        why: wanted.why,
    };
    let allows_loss = wanted.allow_data_loss;
    let action = move |request| Action::with_data_loss(DataAction::Restore(request), allows_loss);
    if dry_run != Some(true) {
        return begin(&app, caller, guards, volume, action(request)).await;
    }

    let now = app.node.now();
    app.read_latest(move |view| {
        // A dry run has the time of the last command, for which a later moment is in the future.
        let mut tried = request.clone();
        if let Moment::At(at) = &mut tried.moment {
            *at = Cluster::load(view)?.clock.real().min(*at);
        }
        // This checks the permission, so it comes before the plan.
        apply::dry_run(view, action(tried), caller.0, guards.if_revision)?;
        let plan = plan_restore(view, &request, now)?;
        Ok(Answer::read(view, restore_preview(&changed(view, &volume)?, &plan), None))
    })
    .await
}

/// Runs a command on a sealed copy of a volume's data as of an earlier moment. The real data is not
/// touched, and the copy is removed when the command ends. Follow the run like any other task.
#[utoipa::path(
    post, path = "/v1/volumes/{pipeline}/{environment}/{id}/clones",
    operation_id = "createClone", tag = "data",
    params(("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path)),
    request_body = CreateClone, responses((status = CREATED, body = TaskView)),
)]
pub async fn open(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Named(volume): Named,
    Body(wanted): Body<CreateClone>,
) -> Result<Answer<TaskView>, Problem> {
    let request = OpenRequest {
        volume,
        moment: moment_of(wanted.at, wanted.before, wanted.snapshot, wanted.undo)?,
        command: wanted.command,
        timeout: wanted.timeout,
        input: tasks::input_of(wanted.input, wanted.terminal),
    };
    tasks::start(&app, caller, guards, CloneAction::Open(request).into()).await
}

fn moment_of(
    at: Option<u64>,
    before: Option<RolloutId>,
    snapshot: Option<u64>,
    undo: bool,
) -> Result<Moment, Problem> {
    let given = [
        at.map(|at| Moment::At(Timestamp(at))),
        before.map(Moment::Before),
        snapshot.map(Moment::Snapshot),
        undo.then_some(Moment::Undo),
    ];
    match Vec::from_iter(given.into_iter().flatten())[..] {
        [] => Ok(Moment::Newest),
        [only] => Ok(only),
        _ => Err(Problem::unprocessable(
            "the request names several moments",
            "give at most one of `at`, `before`, `snapshot` and `undo`",
        )),
    }
}

/// Begins to move a volume's data to another target. The service runs while most of it is copied.
#[utoipa::path(
    post, path = "/v1/volumes/{pipeline}/{environment}/{id}/moves",
    operation_id = "createMove", tag = "data",
    params(("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path), DryRun),
    request_body = CreateMove, responses((status = OK, body = TransferStartView)),
)]
pub async fn move_data(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Named(volume): Named,
    Params(DryRun { dry_run }): Params<DryRun>,
    Body(CreateMove { to, allow_data_loss, why }): Body<CreateMove>,
) -> Result<Answer<TransferStartView>, Problem> {
    let moving = DataAction::Move { volume: volume.clone(), to: to.clone(), why };
    let action = Action::with_data_loss(moving, allow_data_loss);
    if dry_run != Some(true) {
        return begin(&app, caller, guards, volume, action).await;
    }
    app.read_latest(move |view| {
        apply::dry_run(view, action, caller.0, guards.if_revision)?;
        Ok(Answer::read(view, move_preview(&changed(view, &volume)?, &to), None))
    })
    .await
}

async fn begin(
    app: &App,
    caller: Caller,
    guards: Guards,
    volume: VolumeKey,
    action: Action,
) -> Result<Answer<TransferStartView>, Problem> {
    let outcome = app.propose(caller, guards, action).await?;
    app.read(move |view| {
        let transfer = transfer_view(&changed(view, &volume)?);
        let begun = TransferStartView { consequences: Vec::new(), plan: None, transfer };
        Ok(Answer::read(view, begun, None).after(&outcome))
    })
    .await
}

/// Ends the running restore or move, and keeps the present data. This is refused once the data is
/// being replaced.
#[utoipa::path(
    post, path = "/v1/volumes/{pipeline}/{environment}/{id}/cancel",
    operation_id = "cancelTransfer", tag = "data",
    params(("pipeline" = String, Path), ("environment" = String, Path), ("id" = String, Path)),
    responses((status = OK, body = VolumeView)),
)]
pub async fn cancel(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Named(volume): Named,
) -> Result<Answer<VolumeView>, Problem> {
    let outcome =
        app.propose(caller, guards, DataAction::Cancel { volume: volume.clone() }).await?;
    app.read(move |view| {
        Ok(Answer::read(view, volume_view(&changed(view, &volume)?), None).after(&outcome))
    })
    .await
}
