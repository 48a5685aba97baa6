//! The table of endpoints, each with its required role and its handler. The router, the access
//! rules and the OpenAPI document are generated from this table. Method and path are declared on
//! the handler.

use axum::{
    extract::DefaultBodyLimit,
    routing::{self, MethodRouter},
};
use hyper::Method;
use utoipa_axum::{router::UtoipaMethodRouter, routes};

use crate::{
    app::App,
    auth::access_rules::{ADMIN, CONTENT, Needs, READ, WORK},
    limits::request_classes::RequestClass,
    resources::{
        analysis, artifact_imports, artifacts, attempt_logins, attempts, audit, authority, backup,
        blobs, builds, caches, certificates, cluster, commits, conditions, dashboard, discovery,
        distribution, domains, environments, events, flags, fleet_map, forges, gateways, git,
        health, hooks, images, instances, joins, lifecycle, log_excerpts, log_lines, logs, members,
        overview, pipelines, placements, plans, previews, protections, provenance,
        reconfigurations, releases, repositories, restarts, rollbacks, rollouts, runners,
        secret_deliveries, secrets, service_logs, sessions, sign_in, targets, task_attempts, tasks,
        test_results, tokens, triggers, why,
    },
};
use swell_values::principal::Role;

/// An endpoint that the OpenAPI document describes.
pub struct Documented {
    pub needs: Needs,
    /// Whether the request body is a stream with its own limits. Such a request may take longer
    /// than the request timeout.
    pub streams: bool,
    /// The request class. `None` means `Read` for GET and `Change` for other methods.
    pub class: Option<RequestClass>,
    pub routes: UtoipaMethodRouter<App>,
}

/// An endpoint that OpenAPI cannot describe: a WebSocket, the git and runner protocols, or the
/// dashboard's files.
pub struct Undocumented {
    pub methods: &'static [Method],
    pub path: &'static str,
    pub needs: Needs,
    /// Whether the endpoint has its own limits instead of the request timeout. Such a request is
    /// cut off when its token ends.
    pub streams: bool,
    pub class: RequestClass,
    pub routes: MethodRouter<App>,
}

const GET: &[Method] = &[Method::GET];
const POST: &[Method] = &[Method::POST];
const GET_AND_POST: &[Method] = &[Method::GET, Method::POST];

fn of(needs: Needs, routes: UtoipaMethodRouter<App>) -> Documented {
    Documented { needs, streams: false, class: None, routes }
}

fn on(class: RequestClass, needs: Needs, routes: UtoipaMethodRouter<App>) -> Documented {
    Documented { class: Some(class), ..of(needs, routes) }
}

fn streaming(class: RequestClass, needs: Needs, routes: UtoipaMethodRouter<App>) -> Documented {
    Documented { streams: true, ..on(class, needs, routes) }
}

/// The endpoints in the OpenAPI document.
///
/// Viewers read. Developers create repositories and pipelines, push, build, deploy and roll back.
/// Changes that affect everyone require an admin: environments and their policy, targets, and
/// removing a pipeline. Agents, gateways and runners get only the endpoints that they need.
pub fn documented() -> Vec<Documented> {
    vec![
        on(RequestClass::Change, Needs::Nothing, routes!(health::live)),
        on(RequestClass::Change, Needs::Nothing, routes!(health::ready)),
        of(READ, routes!(health::figures)),
        of(READ, routes!(discovery::prometheus)),
        of(Needs::OneOf(&Role::WITH_TOKEN), routes!(cluster::whoami)),
        of(READ, routes!(sign_in::create_link)),
        // The credential is in the request body.
        on(RequestClass::Hook, Needs::Nothing, routes!(sign_in::create_session)),
        on(RequestClass::Dashboard, Needs::Nothing, routes!(sign_in::delete_session)),
        of(ADMIN, routes!(tokens::list)),
        of(ADMIN, routes!(tokens::create)),
        of(ADMIN, routes!(tokens::get)),
        of(ADMIN, routes!(tokens::renew)),
        of(ADMIN, routes!(tokens::revoke)),
        of(READ, routes!(secrets::list)),
        of(ADMIN, routes!(secrets::set)),
        of(READ, routes!(secrets::get)),
        of(ADMIN, routes!(secrets::reveal)),
        of(ADMIN, routes!(secrets::revoke)),
        of(ADMIN, routes!(secrets::remove)),
        of(ADMIN, routes!(joins::create_token)),
        of(READ, routes!(authority::get)),
        of(ADMIN, routes!(authority::rotate)),
        of(READ, routes!(audit::verify)),
        of(READ, routes!(members::list)),
        of(ADMIN, routes!(members::remove)),
        of(ADMIN, routes!(members::transfer)),
        of(ADMIN, routes!(members::raise_feature_level)),
        of(READ, routes!(cluster::get)),
        of(READ, routes!(backup::status)),
        on(RequestClass::Transfer, ADMIN, routes!(backup::create)),
        of(ADMIN, routes!(backup::export_seal_key)),
        on(RequestClass::Watch, READ, routes!(events::events)),
        of(READ, routes!(why::get)),
        of(READ, routes!(overview::get)),
        of(READ, routes!(conditions::get)),
        of(READ, routes!(placements::list)),
        of(READ, routes!(repositories::list)),
        of(WORK, routes!(repositories::create)),
        of(READ, routes!(repositories::get)),
        of(WORK, routes!(repositories::protect)),
        of(ADMIN, routes!(repositories::unprotect)),
        of(READ, routes!(pipelines::list)),
        of(WORK, routes!(pipelines::create)),
        of(READ, routes!(pipelines::get)),
        on(RequestClass::Watch, READ, routes!(commits::list)),
        of(READ, routes!(triggers::get)),
        of(WORK, routes!(triggers::set)),
        of(READ, routes!(forges::list)),
        of(ADMIN, routes!(forges::set)),
        of(ADMIN, routes!(forges::remove)),
        streaming(RequestClass::Transfer, WORK, routes!(artifact_imports::create)),
        of(READ, routes!(builds::list)),
        of(WORK, routes!(builds::create)),
        of(READ, routes!(builds::get)),
        of(WORK, routes!(builds::cancel)),
        of(WORK, routes!(builds::retry)),
        of(WORK, routes!(builds::verify)),
        on(RequestClass::Watch, READ, routes!(logs::log)),
        on(RequestClass::Watch, READ, routes!(log_excerpts::get)),
        of(READ, routes!(log_lines::get)),
        of(READ, routes!(test_results::get)),
        // Service output may contain users' data, so viewers cannot read it.
        on(RequestClass::Watch, WORK, routes!(service_logs::read)),
        of(READ, routes!(artifacts::list)),
        of(READ, routes!(artifacts::get)),
        on(RequestClass::Content, CONTENT, routes!(artifacts::content)),
        on(RequestClass::Content, CONTENT, routes!(artifacts::manifest)),
        on(RequestClass::Output, Needs::OneOf(&[Role::Agent]), routes!(blobs::create)),
        on(RequestClass::Content, READ, routes!(blobs::get)),
        of(READ, routes!(releases::list)),
        of(READ, routes!(releases::get)),
        of(READ, routes!(provenance::get)),
        of(READ, routes!(provenance::public_key)),
        of(READ, routes!(certificates::list)),
        of(READ, routes!(certificates::get)),
        of(ADMIN, routes!(certificates::request)),
        of(ADMIN, routes!(certificates::remove)),
        of(READ, routes!(images::list)),
        // An image runs with the secrets of every pipeline that names it.
        streaming(RequestClass::Transfer, ADMIN, routes!(images::import)),
        streaming(RequestClass::Transfer, ADMIN, routes!(images::pull)),
        of(ADMIN, routes!(images::remove)),
        of(READ, routes!(environments::list)),
        of(ADMIN, routes!(environments::create)),
        of(READ, routes!(environments::get)),
        of(READ, routes!(environments::deployments)),
        of(READ, routes!(environments::all_deployments)),
        of(ADMIN, routes!(environments::freeze)),
        of(ADMIN, routes!(environments::unfreeze)),
        of(ADMIN, routes!(environments::clear_quarantine)),
        of(ADMIN, routes!(protections::protect)),
        of(ADMIN, routes!(protections::add_window)),
        of(ADMIN, routes!(protections::remove_window)),
        of(WORK, routes!(protections::hold)),
        of(WORK, routes!(protections::lift_hold)),
        of(READ, routes!(domains::list)),
        of(READ, routes!(domains::get)),
        of(ADMIN, routes!(domains::add)),
        of(ADMIN, routes!(domains::remove)),
        of(READ, routes!(domains::addresses)),
        of(WORK, routes!(domains::start_maintenance)),
        of(WORK, routes!(domains::end_maintenance)),
        of(READ, routes!(targets::list)),
        of(READ, routes!(targets::get)),
        of(READ, routes!(fleet_map::layout)),
        of(READ, routes!(fleet_map::map)),
        of(READ, routes!(gateways::list)),
        of(ADMIN, routes!(gateways::remove)),
        of(ADMIN, routes!(targets::cordon)),
        of(ADMIN, routes!(targets::uncordon)),
        of(ADMIN, routes!(lifecycle::edit_environment)),
        of(ADMIN, routes!(lifecycle::rename_environment)),
        of(ADMIN, routes!(lifecycle::remove_environment)),
        of(WORK, routes!(lifecycle::undeploy_pipeline)),
        of(WORK, routes!(lifecycle::edit_pipeline)),
        of(ADMIN, routes!(lifecycle::rename_pipeline)),
        of(ADMIN, routes!(lifecycle::remove_pipeline)),
        of(ADMIN, routes!(lifecycle::edit_repository)),
        of(ADMIN, routes!(lifecycle::rename_repository)),
        of(ADMIN, routes!(lifecycle::remove_repository)),
        of(Needs::OneOf(&[Role::Admin, Role::Agent]), routes!(lifecycle::drain_target)),
        of(WORK, routes!(instances::scale)),
        of(ADMIN, routes!(instances::move_instance)),
        of(ADMIN, routes!(instances::relabel)),
        of(ADMIN, routes!(lifecycle::rename_target)),
        of(ADMIN, routes!(lifecycle::remove_target)),
        of(READ, routes!(lifecycle::leftovers)),
        of(READ, routes!(runners::list)),
        of(READ, routes!(runners::get)),
        of(ADMIN, routes!(runners::edit)),
        of(ADMIN, routes!(runners::remove)),
        of(READ, routes!(rollouts::list)),
        of(WORK, routes!(rollouts::create)),
        of(WORK, routes!(reconfigurations::create)),
        of(WORK, routes!(reconfigurations::rotate)),
        of(READ, routes!(rollouts::get)),
        of(READ, routes!(analysis::get)),
        of(READ, routes!(distribution::spread)),
        of(READ, routes!(distribution::ports)),
        // The response has a token that reaches a release before users get it.
        of(WORK, routes!(previews::get)),
        of(WORK, routes!(rollouts::pause)),
        of(WORK, routes!(rollouts::resume)),
        of(WORK, routes!(rollouts::abort)),
        of(WORK, routes!(rollouts::promote)),
        of(WORK, routes!(protections::approve)),
        of(ADMIN, routes!(protections::override_freeze)),
        of(READ, routes!(tasks::list)),
        of(WORK, routes!(tasks::create)),
        of(READ, routes!(tasks::get)),
        of(WORK, routes!(tasks::cancel)),
        of(WORK, routes!(tasks::resolve)),
        of(READ, routes!(flags::list)),
        of(WORK, routes!(flags::change)),
        on(RequestClass::Watch, WORK, routes!(tasks::output)),
        on(RequestClass::Read, WORK, routes!(tasks::input)),
        of(WORK, routes!(rollbacks::create)),
        of(WORK, routes!(restarts::create)),
        // A dry run changes nothing.
        on(RequestClass::Read, READ, routes!(plans::create)),
    ]
}

/// The endpoints outside the OpenAPI document. `/openapi.json` itself is defined with the router,
/// which generates the document.
pub fn undocumented() -> Vec<Undocumented> {
    let git = routing::get(git::serve).post(git::serve).layer(DefaultBodyLimit::disable());
    let hook = |path| Undocumented {
        methods: POST,
        path,
        needs: Needs::Signature,
        streams: false,
        class: RequestClass::Hook,
        routes: routing::post(hooks::deliver),
    };

    let page = |path| Undocumented {
        methods: GET,
        path,
        needs: Needs::Nothing,
        streams: false,
        class: RequestClass::Dashboard,
        routes: routing::get(dashboard::get),
    };

    vec![
        page("/"),
        page("/ui/{*path}"),
        hook("/hooks/{provider}"),
        hook("/hooks/{provider}/{pipeline}"),
        Undocumented {
            methods: POST,
            path: "/v1/join",
            needs: Needs::JoinToken,
            streams: false,
            class: RequestClass::Certificates,
            routes: routing::post(joins::join),
        },
        Undocumented {
            methods: POST,
            path: "/v1/renew",
            needs: Needs::Certificate,
            streams: false,
            class: RequestClass::Certificates,
            routes: routing::post(joins::renew),
        },
        Undocumented {
            methods: &[Method::POST],
            path: "/v1/agents/logs/{ticket}",
            needs: Needs::OneOf(&[Role::Agent]),
            streams: true,
            class: RequestClass::Watch,
            routes: routing::post(service_logs::answer),
        },
        Undocumented {
            methods: POST,
            path: "/v1/agents/tasks/{id}/{attempt}/{step}",
            needs: Needs::OneOf(&[Role::Agent]),
            streams: false,
            class: RequestClass::Secrets,
            routes: routing::post(task_attempts::step)
                .layer(DefaultBodyLimit::max(task_attempts::REPORT_BYTES_MAX)),
        },
        Undocumented {
            methods: &[Method::POST],
            path: "/v1/gateways/certificates",
            needs: Needs::OneOf(&[Role::Gateway]),
            streams: false,
            class: RequestClass::Secrets,
            routes: routing::post(certificates::to_gateway),
        },
        Undocumented {
            methods: GET,
            path: "/v1/agents/secrets/{environment}/{release}",
            needs: Needs::OneOf(&[Role::Agent]),
            streams: false,
            class: RequestClass::Secrets,
            routes: routing::get(secret_deliveries::to_agent),
        },
        Undocumented {
            methods: POST,
            path: "/v1/attempts/{build}/{attempt}/secrets",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: false,
            class: RequestClass::Change,
            routes: routing::post(secret_deliveries::to_runner),
        },
        Undocumented {
            methods: GET,
            path: "/v1/agents/session",
            needs: Needs::OneOf(&[Role::Agent]),
            streams: true,
            class: RequestClass::Agents,
            routes: routing::get(sessions::agent),
        },
        Undocumented {
            methods: GET,
            path: "/v1/gateways/session",
            needs: Needs::OneOf(&[Role::Gateway]),
            streams: true,
            class: RequestClass::Gateways,
            routes: routing::get(sessions::gateway),
        },
        Undocumented {
            methods: GET,
            path: "/v1/runners/session",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: true,
            class: RequestClass::Runners,
            routes: routing::get(sessions::runner),
        },
        Undocumented {
            methods: POST,
            path: "/v1/attempts/{build}/{attempt}/reports",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: true,
            class: RequestClass::Change,
            routes: routing::post(attempts::report),
        },
        Undocumented {
            methods: POST,
            path: "/v1/attempts/{build}/{attempt}/logins",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: false,
            class: RequestClass::Change,
            routes: routing::post(attempt_logins::open),
        },
        Undocumented {
            methods: GET_AND_POST,
            path: "/v1/attempts/{build}/{attempt}/uploads/{kind}/{digest}",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: true,
            class: RequestClass::Results,
            routes: routing::post(attempts::upload).get(attempts::upload_offset),
        },
        Undocumented {
            methods: POST,
            path: "/v1/attempts/{build}/{attempt}/images/{name}",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: false,
            class: RequestClass::Change,
            routes: routing::post(images::of_attempt),
        },
        Undocumented {
            methods: POST,
            path: "/v1/attempts/{build}/{attempt}/layers/{image}/{digest}/{offset}",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: true,
            class: RequestClass::Layers,
            routes: routing::post(images::layer),
        },
        Undocumented {
            methods: POST,
            path: "/v1/attempts/{build}/{attempt}/caches/{call}",
            needs: Needs::OneOf(&[Role::Runner]),
            streams: true,
            class: RequestClass::Caches,
            routes: routing::post(caches::call),
        },
        Undocumented {
            methods: GET_AND_POST,
            path: "/git/{repository}/{*rest}",
            needs: Needs::Git,
            streams: true,
            class: RequestClass::Transfer,
            routes: git,
        },
    ]
}
