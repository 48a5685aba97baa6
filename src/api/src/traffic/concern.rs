//! The API's views of what the judge holds against a release, and of its table of routes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ArmView;

/// Requests of both releases on one route.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct RouteTrafficView {
    /// Method and path, with ids folded, such as `POST /orders/:id/pay`.
    pub route: String,
    /// Requests of the new release.
    pub new: ArmView,
    /// Requests of the old release.
    pub old: ArmView,
    /// Whether one of the judge's concerns is about this route.
    pub has_concern: bool,
}
