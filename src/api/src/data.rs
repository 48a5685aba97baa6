//! The API's views of volumes, their snapshots and their transfers, and the requests about them.

use serde::{Deserialize, Serialize};
use swell_records::data::{Method, Stage};
use swell_values::ids::{EnvironmentName, PipelineName, RolloutId, TargetName};
use utoipa::{IntoParams, ToSchema};

use crate::open::Open;

/// The data directories of one instance.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct VolumeView {
    /// Id of the volume: 16 hexadecimal digits. It stays the same when the data moves.
    pub id: String,
    /// Name of the pipeline, or of an accessory, such as `shop+db`.
    pub pipeline: String,
    /// Name of the environment.
    pub environment: String,
    /// Name of the first service that uses the directories.
    pub service: String,
    /// The entries of `data`, as they are written in the pipeline file.
    pub directories: Vec<String>,
    /// Name of the target that has the data.
    pub target: String,
    /// Whether a deployed release uses the volume. Only then are snapshots taken.
    pub in_use: bool,
    /// Whether its service says `backup = false`.
    pub exempt: bool,
    /// Whether its pipeline or environment was removed. Only administrators see such a volume.
    pub orphaned: bool,
    /// The snapshot with the newest data, apart from damaged and imported ones.
    pub newest: Option<SnapshotView>,
    /// The latest moment that the destination could bring back. Null if it has no snapshot.
    pub safe_until: Option<u64>,
    /// All snapshots, newest first. Empty in lists.
    pub snapshots: Vec<SnapshotView>,
    /// Number of the snapshot that is being taken.
    pub taking: Option<u64>,
    /// Why the last attempt at a snapshot failed. Null once another one has succeeded.
    pub failure: Option<String>,
    /// All that is wrong with the volume's snapshots, in phrases.
    pub trouble: Vec<String>,
    /// The last attempt to start its backup in a clone.
    #[serde(default)]
    pub test: Option<BackupTestView>,
    /// The running restore or move, or else the most recent one.
    pub transfer: Option<DataTransferView>,
}

/// An attempt to restore a backup from the destination into a clone, and to start it there.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct BackupTestView {
    /// Number of the snapshot.
    pub snapshot: u64,
    /// Time at which the test ended.
    pub at: u64,
    /// How it ended.
    #[schema(value_type = BackupTestOutcome)]
    pub outcome: Open<BackupTestOutcome>,
    /// The time until all services were healthy. Null unless they were.
    pub took_ms: Option<u64>,
    /// Why the test could not take place.
    pub why: Option<String>,
    /// What the target said about the failure. Empty unless the caller may read the deployment's
    /// output.
    pub clone_output: String,
}

/// How the test of a backup ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum BackupTestOutcome {
    /// The data was restored, and its services were healthy.
    Healthy,
    /// The data could not be restored, or a service did not start on it.
    Failed,
    /// The test says nothing about the backup.
    Untested,
}

/// A copy of all directories of a volume at one moment.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SnapshotView {
    /// Number of the snapshot. Numbers grow within a volume, with gaps.
    pub number: u64,
    /// The moment that the snapshot shows.
    pub at: u64,
    /// Why it was taken, in a phrase such as `before r7`.
    pub cause: String,
    /// How it was made consistent.
    #[schema(value_type = Method)]
    pub method: Open<Method>,
    /// Size of its content, before compression.
    pub size_bytes: u64,
    /// Time for which the service was frozen.
    pub pause_ms: u64,
    /// Name of the target that it was taken on.
    pub target: String,
    /// The application's release at that moment, which fits the schema.
    pub release: Option<String>,
    /// With PostgreSQL's WAL, a restore can name any time from `at` to this one.
    pub wal_until: Option<u64>,
    /// The moments before deploys that its WAL has marked, oldest first.
    pub restore_points: Vec<RestorePointView>,
    /// The latest moment of it that was read back from the destination.
    pub safe_until: Option<u64>,
    /// Why it cannot be restored.
    pub damage: Option<String>,
}

impl SnapshotView {
    /// The latest moment that the snapshot can bring back.
    pub fn until(&self) -> u64 {
        self.wal_until.unwrap_or(self.at)
    }
}

/// A moment in PostgreSQL's WAL, which stands for a snapshot before a deploy.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RestorePointView {
    /// Id of the rollout that followed.
    pub rollout: String,
    /// Time of the restore point.
    pub at: u64,
}

/// A restore or a move of a volume's data.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DataTransferView {
    /// Number of the transfer within its volume.
    pub number: u64,
    /// Whether it is a restore or a move.
    #[schema(value_type = DataTransferKind)]
    pub kind: Open<DataTransferKind>,
    /// Name of the target that had the data.
    pub from: String,
    /// Name of the target that gets the data.
    pub to: String,
    /// The present stage.
    #[schema(value_type = Stage)]
    pub stage: Open<Stage>,
    /// What happens in this stage, in a phrase.
    pub summary: String,
    /// Whether the transfer is done or has failed.
    pub ended: bool,
    /// Whether it can still be canceled.
    pub cancelable: bool,
    /// Principal that asked for it.
    pub by: String,
    /// Time at which it began.
    pub started_at: u64,
    /// Time at which the present stage began.
    pub since: u64,
    /// The time from the first stop until the service served again. An accessory's application
    /// starts after that. Null until the transfer is done.
    pub downtime_ms: Option<u64>,
    /// Number of the snapshot that the new data comes from, once that is known.
    pub snapshot: Option<u64>,
    /// The moment that the data shows after a restore.
    pub moment: Option<u64>,
    /// The application's release at that moment, which fits the schema.
    pub release: Option<String>,
    /// Number of the snapshot that keeps the replaced data.
    pub saved: Option<u64>,
    /// Why the transfer failed. The data is then as it was.
    pub failure: Option<String>,
}

/// What a transfer of data is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub enum DataTransferKind {
    Restore,
    Move,
}

/// How safe the data of a deployment is. It covers the volumes that are in use.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct DataSafetyView {
    /// Number of volumes that get snapshots.
    pub volumes: usize,
    /// The moment up to which snapshots can bring back all of them. Null if one has no snapshot.
    pub saved_until: Option<u64>,
    /// The moment up to which the destination can bring back all of them. Null if it lacks one.
    pub safe_until: Option<u64>,
    /// Whether the cluster has a destination. Without one, no copy leaves its machines.
    pub has_destination: bool,
    /// The worst of the last tests of their backups, or else the oldest. Null if one of the
    /// volumes has had no test, and none has failed.
    #[serde(default)]
    pub test: Option<BackupTestView>,
    /// A running restore or move.
    pub transfer: Option<DataTransferView>,
}

/// The volumes to list.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct VolumeFilter {
    /// Returns only the volumes of this pipeline and its accessories, or of this accessory.
    #[param(value_type = Option<String>)]
    pub pipeline: Option<PipelineName>,
    /// Returns only the volumes in this environment.
    #[param(value_type = Option<String>)]
    pub environment: Option<EnvironmentName>,
    /// `next` of the previous page.
    pub cursor: Option<String>,
    /// Number of items, 1 to 500. Default: 50.
    #[param(minimum = 1, maximum = 500)]
    pub limit: Option<usize>,
}

/// A snapshot that was asked for.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RequestedSnapshotView {
    /// The number that the snapshot will have. The volume shows it as `taking` until it ends.
    pub number: u64,
}

/// The data to bring back. Give at most one of `at`, `before`, `snapshot` and `undo`. Without any,
/// the newest data is restored.
#[derive(Debug, Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateRestore {
    /// Restores this time, or else the nearest one before it.
    pub at: Option<u64>,
    /// Restores the data from before this rollout.
    #[schema(value_type = Option<String>)]
    pub before: Option<RolloutId>,
    /// Restores the snapshot with this number.
    pub snapshot: Option<u64>,
    /// Restores the data that the last restore replaced.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub undo: bool,
    /// Target that gets the data. Default: the one that has it now.
    #[schema(value_type = Option<String>)]
    pub to: Option<TargetName>,
    /// Restores although the password in the snapshot was revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_revoked_secrets: bool,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// The target that a volume's data moves to.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateMove {
    /// Name of the target that gets the data.
    #[schema(value_type = String)]
    pub to: TargetName,
    /// Goes ahead even if that discards a database file that an instance has written outside its
    /// data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_data_loss: bool,
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// What a restore would bring back.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RestorePlanView {
    /// Number of the snapshot that the data comes from.
    pub snapshot: u64,
    /// The moment that the data shows afterward.
    pub moment: u64,
    /// The time from that moment until now, whose changes are given up.
    pub given_up_ms: u64,
    /// Whether the present data is saved as a snapshot first, so that the restore can be undone.
    pub saves_present: bool,
    /// Name of the target that gets the data.
    pub target: String,
    /// The application's release at that moment, which fits the schema.
    pub release: Option<String>,
    /// Ids of the migrations that ran after that moment.
    pub undone_migrations: Vec<String>,
    /// Names of the secrets whose versions in the snapshot were revoked.
    pub revoked_secrets: Vec<String>,
}

/// Query of the removal of snapshots.
#[derive(Debug, Clone, Default, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct SnapshotRemovalQuery {
    /// Reason, recorded in the event log.
    pub why: Option<String>,
}

/// The snapshots that a volume has after a removal.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SnapshotRemovalView {
    /// Numbers of the snapshots that remain, newest first.
    pub remaining: Vec<u64>,
}
