//! The operations on accessories.

use crate::request::Request;
use swell_api::{
    fleet::{
        DeploymentView,
        accessory::{
            AccessoriesView, ConfirmPasswordChange, CreateAccessoryRollout, CreatePasswordChange,
            PasswordChangeView,
        },
    },
    rollout::RolloutView,
};

/// Lists the accessories of a pipeline in all environments.
pub fn list_accessories(name: &str) -> Request<AccessoriesView> {
    Request::get("/v1/pipelines/{name}/accessories", &[name])
}

/// Starts the rollout of an accessory's definition.
pub fn create_accessory_rollout(body: &CreateAccessoryRollout) -> Request<RolloutView> {
    Request::post("/v1/accessory-rollouts", &[]).json(body)
}

/// Stores a new password for PostgreSQL, and the secrets that contain it.
pub fn create_password_change(body: &CreatePasswordChange) -> Request<PasswordChangeView> {
    Request::post("/v1/password-changes", &[]).json(body)
}

/// Says that the database has its new password, which restarts the application.
pub fn confirm_password_change(body: &ConfirmPasswordChange) -> Request<DeploymentView> {
    Request::post("/v1/password-changes/confirm", &[]).json(body)
}
