//! The operations on accessories.

use crate::request::Request;
use swell_api::{
    fleet::accessory::{AccessoriesView, CreateAccessoryRollout},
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
