//! The operations of the API, one function each. A function has the name of the operation's id in
//! the OpenAPI document, and only builds the request.
//!
//! Arguments that are part of the path may be any text: they are escaped here, and the server
//! validates them.

mod access;
mod accessories;
mod builds;
mod cluster;
mod data;
mod domains;
mod environments;
mod fleet;
mod people;
mod pipelines;
mod registries;
mod releases;
mod rollouts;
mod status;
mod tasks;
mod teams;

pub use access::{
    create_join_token, create_sign_in_link, create_token, get_identity, get_secret, get_token,
    list_secrets, list_tokens, remove_secret, renew_token, reveal_secret, revoke_secret_version,
    revoke_token, set_secret,
};
pub use accessories::{
    confirm_password_change, create_accessory_rollout, create_password_change, list_accessories,
};
pub use builds::{
    cancel_build, create_build, get_build, get_build_log, get_build_log_excerpt, get_build_tests,
    list_builds, retry_build, verify_build,
};
pub use cluster::{
    create_backup, export_seal_key, get_authority, get_backup_status, get_cluster, get_liveness,
    get_readiness, get_signing_key, list_cluster_servers, prune_destination, remove_cluster_server,
    remove_destination, resume_access, rotate_authority, set_destination, transfer_leadership,
};
pub use data::{
    cancel_transfer, create_clone, create_move, create_restore, create_snapshot,
    get_snapshot_content, get_volume, import_snapshot, list_volumes, remove_snapshot,
    remove_snapshots,
};
pub use domains::{
    add_domain, end_maintenance, get_addresses, get_domain, list_domains, remove_domain,
    start_maintenance,
};
pub use environments::{
    add_freeze_window, clear_quarantine, create_environment, edit_environment, freeze_environment,
    get_environment, get_service_history, hold_deploys, lift_hold, list_deployments,
    list_environment_deployments, list_environments, list_placements, move_instance,
    protect_environment, remove_environment, remove_freeze_window, rename_environment,
    scale_services, undeploy_pipeline, unfreeze_environment,
};
pub use fleet::{
    admit_target, cordon_target, drain_target, edit_runner, get_certificate, get_default_authority,
    get_peer_ports, get_runner, get_target, list_certificates, list_gateways, list_runners,
    list_targets, relabel_target, remove_certificate, remove_default_authority, remove_gateway,
    remove_runner, remove_target, rename_target, request_certificate, set_default_authority,
    uncordon_target,
};
pub use people::{
    begin_login, end_login, get_identity_provider, get_sign_in_options, list_people, redeem_login,
    remove_identity_provider, remove_person, set_identity_provider,
};
pub use pipelines::{
    change_flag, create_pipeline, create_repository, edit_pipeline, edit_repository, get_pipeline,
    get_repository, get_service_logs, get_trigger, import_artifact, list_commits, list_flags,
    list_forges, list_pipelines, list_repositories, list_tasks, protect_branch, remove_forge,
    remove_pipeline, remove_repository, rename_pipeline, rename_repository, set_forge, set_trigger,
    unprotect_branch,
};
pub use registries::{
    list_package_hosts, list_registries, remove_package_host, remove_registry, set_package_host,
    set_registry,
};
pub use releases::{
    get_artifact, get_artifact_content, get_provenance, get_release, import_image, list_artifacts,
    list_images, pull_image, remove_image,
};
pub use rollouts::{
    abort_rollout, approve_rollout, create_plan, create_reconfiguration, create_restart,
    create_rollback, create_rollout, create_rotation, get_rollout, get_rollout_errors,
    get_rollout_preview, get_rollout_review, get_rollout_spread, list_rollouts, override_freeze,
    pause_rollout, promote_rollout, resume_rollout,
};
pub use status::{
    get_conditions, get_explanation, get_leftovers, get_overview, list_events, verify_audit_chain,
};
pub use tasks::{
    cancel_task, create_task, get_task, get_task_output, resolve_task, send_task_input,
};
pub use teams::{
    add_grant, create_service_account, create_team, edit_team, get_permissions, get_team,
    list_grants, list_teams, remove_service_account, remove_team, revoke_grant, transfer_to_team,
};

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
