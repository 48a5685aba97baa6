//! The operations on volumes and their snapshots.

use crate::{request::Request, response::Download};
use swell_api::fleet::lifecycle::TransferStartView;
use swell_api::{
    data::{
        CreateMove, CreateRestore, RequestedSnapshotView, SnapshotRemovalQuery,
        SnapshotRemovalView, VolumeFilter, VolumeView,
    },
    fleet::lifecycle::DryRun,
    page::Page,
    rollout::task::{CreateClone, TaskView},
};

/// The arguments that name `volume` in a path.
fn place(volume: &VolumeView) -> [&str; 3] {
    [&volume.pipeline, &volume.environment, &volume.id]
}

/// Lists volumes by pipeline and environment, without their snapshots.
pub fn list_volumes(query: &VolumeFilter) -> Request<Page<VolumeView>> {
    Request::get("/v1/volumes", &[]).query(query)
}

/// Shows a volume as it is now, with its snapshots.
pub fn get_volume(volume: &VolumeView) -> Request<VolumeView> {
    Request::get("/v1/volumes/{pipeline}/{environment}/{id}", &place(volume))
}

/// Asks for a snapshot now.
pub fn create_snapshot(volume: &VolumeView) -> Request<RequestedSnapshotView> {
    Request::post("/v1/volumes/{pipeline}/{environment}/{id}/snapshots", &place(volume))
}

/// Deletes all snapshots of a volume.
pub fn remove_snapshots(
    volume: &VolumeView,
    query: &SnapshotRemovalQuery,
) -> Request<SnapshotRemovalView> {
    Request::delete("/v1/volumes/{pipeline}/{environment}/{id}/snapshots", &place(volume))
        .query(query)
}

/// Deletes one snapshot.
pub fn remove_snapshot(
    volume: &VolumeView,
    number: u64,
    query: &SnapshotRemovalQuery,
) -> Request<SnapshotRemovalView> {
    let [pipeline, environment, id] = place(volume);
    Request::delete(
        "/v1/volumes/{pipeline}/{environment}/{id}/snapshots/{number}",
        &[pipeline, environment, id, &number.to_string()],
    )
    .query(query)
}

/// Downloads a snapshot: a tar file, or the output of the service's `backup.command`.
pub fn get_snapshot_content(volume: &VolumeView, number: u64) -> Request<Download> {
    let [pipeline, environment, id] = place(volume);
    Request::get(
        "/v1/volumes/{pipeline}/{environment}/{id}/snapshots/{number}/content",
        &[pipeline, environment, id, &number.to_string()],
    )
}

/// Stores an uploaded tar file as a snapshot.
pub fn import_snapshot(volume: &VolumeView) -> Request<RequestedSnapshotView> {
    Request::post("/v1/volumes/{pipeline}/{environment}/{id}/imports", &place(volume))
}

/// Begins a restore, or shows what it would do.
pub fn create_restore(
    volume: &VolumeView,
    body: &CreateRestore,
    query: &DryRun,
) -> Request<TransferStartView> {
    Request::post("/v1/volumes/{pipeline}/{environment}/{id}/restores", &place(volume))
        .json(body)
        .query(query)
}

/// Begins a move to another target, or shows what it would do.
pub fn create_move(
    volume: &VolumeView,
    body: &CreateMove,
    query: &DryRun,
) -> Request<TransferStartView> {
    Request::post("/v1/volumes/{pipeline}/{environment}/{id}/moves", &place(volume))
        .json(body)
        .query(query)
}

/// Runs a command on a sealed copy of the data.
pub fn create_clone(volume: &VolumeView, body: &CreateClone) -> Request<TaskView> {
    Request::post("/v1/volumes/{pipeline}/{environment}/{id}/clones", &place(volume)).json(body)
}

/// Ends the running restore or move, and keeps the present data.
pub fn cancel_transfer(volume: &VolumeView) -> Request<VolumeView> {
    Request::post("/v1/volumes/{pipeline}/{environment}/{id}/cancel", &place(volume))
}
