//! The operations on events, conditions and explanations.

use crate::request::Request;
use swell_api::{
    cluster::{
        ChainQuery, ChainView, ConditionsView,
        overview::{OverviewQuery, OverviewView},
        why::WhyView,
    },
    event::{EventQuery, EventView},
    fleet::lifecycle::{LeftoverKind, LeftoversView},
    page::Page,
};

/// Verifies the hash chain of up to 2,000 events, archived or not.
pub fn verify_audit_chain(query: &ChainQuery) -> Request<ChainView> {
    Request::get("/v1/audit/chain", &[]).query(query)
}

/// Shows what is broken or needs a person, most severe first.
pub fn get_conditions() -> Request<ConditionsView> {
    Request::get("/v1/conditions", &[])
}

/// Lists or follows events.
pub fn list_events(query: &EventQuery) -> Request<Page<EventView>> {
    Request::get("/v1/events", &[]).query(query)
}

/// Shows the work that remains after an undeploy, a drain, a rename or a removal of the named
/// resource.
pub fn get_leftovers(kind: LeftoverKind, name: &str) -> Request<LeftoversView> {
    let kind = match kind {
        LeftoverKind::Pipeline => "pipeline",
        LeftoverKind::Repository => "repository",
        LeftoverKind::Target => "target",
    };
    Request::get("/v1/leftovers/{kind}/{name}", &[kind, name])
}

/// Shows conditions, work in progress, and a page of pipelines with their deployments.
pub fn get_overview(query: &OverviewQuery) -> Request<OverviewView> {
    Request::get("/v1/overview", &[]).query(query)
}

/// Explains the state of a build (`b42`) or rollout (`r7`), even if it is archived.
pub fn get_explanation(id: &str) -> Request<WhyView> {
    Request::get("/v1/why/{id}", &[id])
}
