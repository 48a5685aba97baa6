//! The operations on targets, runners, gateways and their certificates.

use serde::de::IgnoredAny;

use crate::request::Request;
use swell_api::{
    access::certificate::{
        AuthorityRequest, CertificateRequest, CertificateView, DefaultAuthorityView,
    },
    fleet::{
        GatewayView, RunnerView, TargetView,
        distribution::PeerPortsView,
        lifecycle::{ImpactView, Rename},
        requests::{CordonTarget, DrainTarget, EditRunner, RelabelTarget, TargetFilter},
    },
    page::Page,
};

/// Shows the ACME authority from which the cluster orders certificates by default.
pub fn get_default_authority() -> Request<DefaultAuthorityView> {
    Request::get("/v1/cluster/default-authority", &[])
}

/// Sets the default authority, and accepts its terms.
pub fn set_default_authority(body: &AuthorityRequest) -> Request<DefaultAuthorityView> {
    Request::post("/v1/cluster/default-authority", &[]).json(body)
}

/// Removes the default authority.
pub fn remove_default_authority() -> Request<IgnoredAny> {
    Request::delete("/v1/cluster/default-authority", &[])
}

/// Lists certificates by host.
pub fn list_certificates() -> Request<Page<CertificateView>> {
    Request::get("/v1/certificates", &[])
}

/// Orders a certificate, which the cluster renews from then on.
pub fn request_certificate(body: &CertificateRequest) -> Request<CertificateView> {
    Request::post("/v1/certificates", &[]).json(body)
}

/// Shows the certificate of a host.
pub fn get_certificate(host: &str) -> Request<CertificateView> {
    Request::get("/v1/certificates/{host}", &[host])
}

/// Removes a certificate, so that gateways stop serving it.
pub fn remove_certificate(host: &str) -> Request<IgnoredAny> {
    Request::delete("/v1/certificates/{host}", &[host])
}

/// Lists the gateways.
pub fn list_gateways() -> Request<Page<GatewayView>> {
    Request::get("/v1/gateways", &[])
}

/// Removes a stopped gateway, so that rollouts do not wait for it and nobody is alerted to it.
pub fn remove_gateway(gateway: &str) -> Request<IgnoredAny> {
    Request::delete("/v1/gateways/{gateway}", &[gateway])
}

/// Shows which peer ports the agents could not reach during the newest rollouts, and which peers
/// sent corrupt data.
pub fn get_peer_ports() -> Request<PeerPortsView> {
    Request::get("/v1/peer-ports", &[])
}

/// Lists runners by name, with the builds that run there.
pub fn list_runners() -> Request<Page<RunnerView>> {
    Request::get("/v1/runners", &[])
}

/// Shows a runner with the builds that run there.
pub fn get_runner(name: &str) -> Request<RunnerView> {
    Request::get("/v1/runners/{name}", &[name])
}

/// Removes a stopped runner.
pub fn remove_runner(name: &str) -> Request<IgnoredAny> {
    Request::delete("/v1/runners/{name}", &[name])
}

/// Changes the labels of a runner, drains it, or lets it take builds again.
pub fn edit_runner(name: &str, body: &EditRunner) -> Request<RunnerView> {
    Request::post("/v1/runners/{name}/edit", &[name]).json(body)
}

/// Lists targets by name, without their agents' reports.
pub fn list_targets(query: &TargetFilter) -> Request<Page<TargetView>> {
    Request::get("/v1/targets", &[]).query(query)
}

/// Removes a target that is drained, cordoned or lost.
pub fn remove_target(name: &str) -> Request<ImpactView> {
    Request::delete("/v1/targets/{name}", &[name])
}

/// Lets an agent join under the name of a removed target.
pub fn admit_target(name: &str) -> Request<ImpactView> {
    Request::post("/v1/targets/{name}/admit", &[name])
}

/// Shows a target with its last report about each deployment.
pub fn get_target(name: &str) -> Request<TargetView> {
    Request::get("/v1/targets/{name}", &[name])
}

/// Excludes a target from rollouts, and from the traffic of gateways while other targets serve.
pub fn cordon_target(name: &str, body: &CordonTarget) -> Request<TargetView> {
    Request::post("/v1/targets/{name}/cordon", &[name]).json(body)
}

/// Stops the instances of a target, once their replacements serve.
pub fn drain_target(name: &str, body: &DrainTarget) -> Request<ImpactView> {
    Request::post("/v1/targets/{name}/drain", &[name]).json(body)
}

/// Changes the labels of a target.
pub fn relabel_target(name: &str, body: &RelabelTarget) -> Request<ImpactView> {
    Request::post("/v1/targets/{name}/relabel", &[name]).json(body)
}

/// Renames a target while its agent is stopped.
pub fn rename_target(name: &str, body: &Rename) -> Request<ImpactView> {
    Request::post("/v1/targets/{name}/rename", &[name]).json(body)
}

/// Returns a cordoned target to rollouts and traffic, and a drained target to its environments.
pub fn uncordon_target(name: &str) -> Request<TargetView> {
    Request::post("/v1/targets/{name}/uncordon", &[name])
}
