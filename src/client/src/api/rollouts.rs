//! The operations on plans, rollouts and restarts.

use crate::request::Request;
use swell_api::{
    fleet::{DeploymentView, distribution::SpreadView},
    page::Page,
    processes::NewErrorsView,
    request::Why,
    rollout::{
        RolloutView, RotationView,
        plan::PlanView,
        requests::{
            CreatePlan, CreateReconfiguration, CreateRestart, CreateRollback, CreateRollout,
            CreateRotation, Promote, RolloutFilter,
        },
        review::ReviewView,
    },
    traffic::PreviewView,
};

/// Computes the waves, gates and minimum duration of a rollout, and anything that blocks it,
/// without starting it.
pub fn create_plan(body: &CreatePlan) -> Request<PlanView> {
    Request::post("/v1/plans", &[]).json(body)
}

/// Makes a new release from the artifact that an environment runs and the changed run-time
/// settings, and starts its rollout.
pub fn create_reconfiguration(body: &CreateReconfiguration) -> Request<RolloutView> {
    Request::post("/v1/reconfigurations", &[]).json(body)
}

/// Starts replacing a pipeline's instances with new ones, in batches of `max_unavailable`.
pub fn create_restart(body: &CreateRestart) -> Request<DeploymentView> {
    Request::post("/v1/restarts", &[]).json(body)
}

/// Starts a rollback to an earlier release, or returns the rollback that is already in progress.
pub fn create_rollback(body: &CreateRollback) -> Request<RolloutView> {
    Request::post("/v1/rollbacks", &[]).json(body)
}

/// Lists rollouts, newest first, without their waves and failures.
pub fn list_rollouts(query: &RolloutFilter) -> Request<Page<RolloutView>> {
    Request::get("/v1/rollouts", &[]).query(query)
}

/// Starts a rollout of a release to an environment.
pub fn create_rollout(body: &CreateRollout) -> Request<RolloutView> {
    Request::post("/v1/rollouts", &[]).json(body)
}

/// Shows a rollout with its waves, gate, reason for waiting, traffic, verdicts and failures, even
/// if it is archived.
pub fn get_rollout(id: &str) -> Request<RolloutView> {
    Request::get("/v1/rollouts/{id}", &[id])
}

/// Lists the errors that the new release of a rollout printed, and the old release did not.
pub fn get_rollout_errors(id: &str) -> Request<NewErrorsView> {
    Request::get("/v1/rollouts/{id}/errors", &[id])
}

/// Aborts a rollout, reverts what it changed, and puts automatic deploys on hold.
pub fn abort_rollout(id: &str, body: &Why) -> Request<RolloutView> {
    Request::post("/v1/rollouts/{id}/abort", &[id]).json(body)
}

/// Shows what an approval of a rollout covers.
pub fn get_rollout_review(id: &str) -> Request<ReviewView> {
    Request::get("/v1/rollouts/{id}/review", &[id])
}

/// Approves a rollout that waits for approval.
pub fn approve_rollout(id: &str, body: &Why) -> Request<RolloutView> {
    Request::post("/v1/rollouts/{id}/approve", &[id]).json(body)
}

/// Lets a waiting rollout begin during a freeze.
pub fn override_freeze(id: &str, body: &Why) -> Request<RolloutView> {
    Request::post("/v1/rollouts/{id}/override-freeze", &[id]).json(body)
}

/// Pauses a rollout before its next change.
pub fn pause_rollout(id: &str, body: &Why) -> Request<RolloutView> {
    Request::post("/v1/rollouts/{id}/pause", &[id]).json(body)
}

/// Shows the header with which testers reach the new release through a gateway.
pub fn get_rollout_preview(id: &str) -> Request<PreviewView> {
    Request::get("/v1/rollouts/{id}/preview", &[id])
}

/// Skips the waiting time of the current gate.
pub fn promote_rollout(id: &str, body: &Promote) -> Request<RolloutView> {
    Request::post("/v1/rollouts/{id}/promote", &[id]).json(body)
}

/// Resumes a paused rollout.
pub fn resume_rollout(id: &str) -> Request<RolloutView> {
    Request::post("/v1/rollouts/{id}/resume", &[id])
}

/// Shows how many targets have the artifact of a rollout, and where its bytes came from.
pub fn get_rollout_spread(id: &str) -> Request<SpreadView> {
    Request::get("/v1/rollouts/{id}/spread", &[id])
}

/// Rolls out the current version of a secret to one deployment.
pub fn create_rotation(body: &CreateRotation) -> Request<RotationView> {
    Request::post("/v1/rotations", &[]).json(body)
}
