//! The operations on the servers, their keys and backups.

use serde::de::IgnoredAny;

use crate::{request::Request, response::Download};
use swell_api::{
    cluster::{
        AuthorityView, BackupStatusView, ClusterView, DestinationView, NewBackup, ReadyQuery,
        ReadyView, SealKeyView, SetDestination, SigningKeyView,
        members::{
            MembersView, ServerRemovalQuery, ServerRemovalView, TransferRequest, TransferView,
        },
    },
    request::Why,
};

/// Responds as long as the process is alive.
pub fn get_liveness() -> Request<Download> {
    Request::get("/livez", &[])
}

/// Shows whether this server is ready: it knows a leader, takes part in the cluster, and its
/// content store answers.
pub fn get_readiness(query: &ReadyQuery) -> Request<ReadyView> {
    Request::get("/readyz", &[]).query(query)
}

/// Shows when the cluster was last backed up.
pub fn get_backup_status() -> Request<BackupStatusView> {
    Request::get("/v1/backup", &[])
}

/// Streams an encrypted backup.
pub fn create_backup(body: &NewBackup) -> Request<Download> {
    Request::post("/v1/backup", &[]).json(body)
}

/// Names the destination of backups, after writing to it and reading back.
pub fn set_destination(body: &SetDestination) -> Request<DestinationView> {
    Request::post("/v1/backup/destination", &[]).json(body)
}

/// Ends the copying to the destination.
pub fn remove_destination() -> Request<IgnoredAny> {
    Request::delete("/v1/backup/destination", &[])
}

/// Lets the cluster delete the other generations from its destination.
pub fn prune_destination() -> Request<DestinationView> {
    Request::post("/v1/backup/destination/prune", &[])
}

/// Accepts sign-ins and earlier tokens again after a restore.
pub fn resume_access() -> Request<IgnoredAny> {
    Request::post("/v1/cluster/resume-access", &[])
}

/// Shows the state of the cluster.
pub fn get_cluster() -> Request<ClusterView> {
    Request::get("/v1/cluster", &[])
}

/// Shows the certificate authority of the cluster.
pub fn get_authority() -> Request<AuthorityView> {
    Request::get("/v1/cluster/ca", &[])
}

/// Replaces the certificate authority.
pub fn rotate_authority(body: &Why) -> Request<AuthorityView> {
    Request::post("/v1/cluster/ca/rotate", &[]).json(body)
}

/// Hands leadership to a healthy voter.
pub fn transfer_leadership(body: &TransferRequest) -> Request<TransferView> {
    Request::post("/v1/cluster/leader", &[]).json(body)
}

/// Reveals the seal key, and records who asked.
pub fn export_seal_key() -> Request<SealKeyView> {
    Request::post("/v1/cluster/seal-key", &[])
}

/// Lists the servers with the status that each reports.
pub fn list_cluster_servers() -> Request<MembersView> {
    Request::get("/v1/cluster/servers", &[])
}

/// Permanently removes a server, whether or not it is running.
pub fn remove_cluster_server(name: &str, query: &ServerRemovalQuery) -> Request<ServerRemovalView> {
    Request::delete("/v1/cluster/servers/{name}", &[name]).query(query)
}

/// Shows the public key that verifies provenance.
pub fn get_signing_key() -> Request<SigningKeyView> {
    Request::get("/v1/cluster/signing-key", &[])
}
