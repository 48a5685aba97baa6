//! Access rules, and the form of errors.

use hyper::header::WWW_AUTHENTICATE;
use reqwest::{Method, StatusCode};
use swell_records::event::EventKind;

use super::*;
use crate::{Needs, On, auth::access_rules::ADMIN, openapi, rules};

/// Turns a path pattern into a path to a resource that does not exist.
fn concrete(path: &str) -> String {
    let digest = format!("sha256:{}", "0".repeat(64));
    let id = if path.contains("rollouts") {
        "r9"
    } else if path.contains("releases") {
        "shop@9"
    } else {
        "b9"
    };

    let path = path
        .replace("{provider}/{pipeline}", "gitea/shop")
        .replace("{provider}", "gitea")
        .replace("{digest}", &digest)
        .replace("{id}", id)
        .replace("{release}", "shop@9");
    path.replace("{name}", "shop")
        .replace("{repository}", "shop")
        .replace("{*rest}", "info/refs")
        .replace("{*path}", "fleet")
}

#[tokio::test(flavor = "multi_thread")]
async fn request_without_valid_token_is_refused_except_for_health_document_and_page() {
    let server = browsers::with_page().await;
    for rule in rules() {
        // The steps of a sign-in have their credential in the body, and are tested separately.
        if rule.needs == Needs::Nothing && rule.class == crate::RequestClass::Hook {
            continue;
        }
        let method = rule.method.clone();
        for token in [None, Some("swell_admin_0000"), Some("")] {
            let request = server
                .client
                .request(method.clone(), format!("{}{}", server.base, concrete(&rule.path)));
            let request =
                token.into_iter().fold(request, |request, token| request.bearer_auth(token));
            let response = request.send().await.unwrap();
            if rule.needs == Needs::Nothing {
                assert_eq!(response.status(), StatusCode::OK, "{} {}", rule.method, rule.path);
                continue;
            }

            assert_eq!(
                response.status(),
                StatusCode::UNAUTHORIZED,
                "{} {}",
                rule.method,
                rule.path
            );

            if rule.needs != Needs::Signature {
                let challenge = response.headers()[WWW_AUTHENTICATE].to_str().unwrap().to_owned();
                assert!(
                    challenge.starts_with(if rule.needs == Needs::Git {
                        "Basic"
                    } else {
                        "Bearer"
                    }),
                    "{challenge}"
                );
            }

            assert_problem(
                StatusCode::UNAUTHORIZED,
                &response.json().await.unwrap(),
                "unauthorized",
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn role_is_refused_what_it_may_not_do() {
    let server = Server::start().await;
    let before = *server.node.last_event().borrow();
    // tests/system/access/matrix.txt has the operations on what teams own.
    for rule in rules().iter().filter(|rule| {
        rule.needs == ADMIN
            || matches!(rule.needs, Needs::OneOf(_) | Needs::JoinToken | Needs::Certificate)
    }) {
        let method = rule.method.clone();
        let (status, body) =
            answer(server.request(method, &concrete(&rule.path), Role::Viewer)).await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{} {}", rule.method, rule.path);
        assert_problem(status, &body, "forbidden");
    }

    for (role, path) in [
        (Role::Viewer, "/v1/agents/session"),
        (Role::Admin, "/v1/agents/session"),
        (Role::Agent, "/v1/gateways/session"),
        (Role::Agent, "/v1/builds"),
    ] {
        let (status, _) = answer(server.request(Method::GET, path, role)).await;
        assert_eq!(status, StatusCode::FORBIDDEN, "{role} {path}");
    }

    let push = "/git/shop/info/refs?service=git-receive-pack";
    let (status, _) = answer(server.request(Method::GET, push, Role::Viewer)).await;
    assert_eq!(status, StatusCode::FORBIDDEN, "a viewer may not push");
    for path in [
        "/git/shop.git/git-receive%2Dpack",
        "/git/shop.git/info%2Frefs?service=git-receive-pack",
        "/git/sh%6Fp/info/refs",
    ] {
        let method = if path.contains("info") { Method::GET } else { Method::POST };
        let (status, body) = answer(server.request(method, path, Role::Viewer)).await;
        assert_eq!(status, StatusCode::BAD_REQUEST, "{path} must not be read in two ways");
        assert_problem(status, &body, "invalid");
    }

    let environment = server.request(Method::POST, "/v1/environments", Role::Developer);
    assert_eq!(answer(environment).await.0, StatusCode::FORBIDDEN, "policy is the admin's");
    let since = server.node.events().range(before, 100).unwrap();
    assert!(since.iter().all(|event| event.kind == EventKind::AccessDenied), "nothing happened");
}

/// The other tests derive their expectations from the table of endpoints, so they would not notice
/// a wrong role in it.
#[test]
fn machines_reach_only_what_is_listed_here() {
    let reached = |role: Role| {
        let rules = rules().into_iter().filter(|rule| match rule.needs {
            Needs::OneOf(machines) | Needs::Permission { machines, .. } => machines.contains(&role),
            _ => false,
        });
        // Each of these checks that the attempt is live and assigned to the runner.
        let rules = rules.filter(|rule| {
            role != Role::Runner || !rule.path.starts_with("/v1/attempts/{build}/{attempt}/")
        });
        let mut lines: Vec<String> =
            rules.map(|rule| format!("{} {}", rule.method, rule.path)).collect();
        lines.sort();
        lines
    };

    let agent = [
        "GET /v1/agents/secrets/{environment}/{release}",
        "GET /v1/agents/session",
        "GET /v1/artifacts/{digest}/content",
        "GET /v1/artifacts/{digest}/manifest",
        "GET /v1/whoami",
        "POST /v1/agents/clones/{pipeline}/{environment}/{id}/{step}",
        "POST /v1/agents/logs/{ticket}",
        "POST /v1/agents/patches/{digest}",
        "POST /v1/agents/tasks/{id}/{attempt}/{step}",
        "POST /v1/agents/volumes/{pipeline}/{environment}/{id}/{step}",
        "POST /v1/blobs",
        "POST /v1/targets/{name}/drain",
    ];

    assert_eq!(reached(Role::Agent), agent);
    assert_eq!(
        reached(Role::Gateway),
        ["GET /v1/gateways/session", "GET /v1/whoami", "POST /v1/gateways/certificates"]
    );
    assert_eq!(reached(Role::Runner), ["GET /v1/runners/session", "GET /v1/whoami"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_documented_endpoint_has_one_rule_and_every_rule_an_endpoint() {
    let document = serde_json::to_value(openapi()).unwrap();
    for (path, item) in document["paths"].as_object().unwrap() {
        for method in item.as_object().unwrap().keys() {
            let is_this = |rule: &&crate::Rule| {
                rule.path == *path && rule.method.as_str().eq_ignore_ascii_case(method)
            };
            assert_eq!(rules().iter().filter(is_this).count(), 1, "rules of {method} {path}");
        }
    }

    let server = browsers::with_page().await;
    for rule in rules() {
        let request = server.request(rule.method.clone(), &concrete(&rule.path), Role::Admin);
        let request = if rule.path == "/v1/events" {
            request.header("accept", "application/json")
        } else {
            request
        };
        let (_, body) = answer(request).await;
        assert!(
            body["code"] != "no_route" && body["code"] != "no_method",
            "{} {}: {body}",
            rule.method,
            rule.path
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn change_is_attributed_to_its_token_and_peer_whatever_headers_say() {
    let server = Server::start().await;
    let request = server.request(Method::POST, "/v1/repositories", Role::Developer);
    let request = request.header("x-swell-user", "grace").header("x-forwarded-for", "192.0.2.1");
    let (status, _) = answer(request.json(&serde_json::json!({ "name": "shop" }))).await;
    assert_eq!(status, StatusCode::CREATED);
    let (_, whoami) = answer(server.request(Method::GET, "/v1/whoami", Role::Developer)).await;
    let event = &server.get("/v1/events?subject=repository/").await.1["items"][0];
    let expected = ["developer:ada", "127.0.0.1", whoami["token_id"].as_str().unwrap()];
    assert_eq!([&event["by"], &event["address"], &event["token_id"]], expected);
    let (_, whoami) = answer(server.request(Method::GET, "/v1/whoami", Role::Agent)).await;
    assert_eq!([&whoami["role"], &whoami["name"]], ["agent", "web-1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn token_is_accepted_as_password_only_for_git() {
    let server = Server::start().await;
    let url = format!("{}/git/shop.git/info/refs?service=git-upload-pack", server.base);
    let request = server.client.get(url).basic_auth("ada", Some(server.token(Role::Viewer)));
    assert_eq!(
        answer(request).await.0,
        StatusCode::NOT_FOUND,
        "the token is good, the repository is not there"
    );

    let basic = server
        .client
        .get(format!("{}/v1/builds", server.base))
        .basic_auth("ada", Some(server.token(Role::Admin)));
    assert_eq!(
        answer(basic).await.0,
        StatusCode::UNAUTHORIZED,
        "browsers must not be made to remember the token"
    );
}

/// The guard leaves a body without a pipeline to the handler, which must refuse it.
#[test]
fn body_that_names_the_resource_requires_its_pipeline() {
    let document = openapi();
    for rule in rules() {
        let Needs::Permission { on: On::Body, .. } = rule.needs else { continue };
        let body = &document["paths"][&rule.path]["post"]["requestBody"]["content"];
        let reference = body["application/json"]["schema"]["$ref"].as_str().unwrap();
        let required = document.pointer(&reference[1..]).unwrap()["required"].as_array().unwrap();
        assert!(required.iter().any(|field| field == "pipeline"), "{}", rule.path);
    }
}
