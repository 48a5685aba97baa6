//! `/hooks`: webhook deliveries from forges, addressed to a whole forge or to one pipeline. Anybody
//! can send requests here, so nothing is parsed or proposed until the signature is verified. This
//! module never calls git.

use std::{
    borrow::Cow,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
    body::Body,
    extract::{Request, State},
    response::{IntoResponse as _, Response},
};
use futures::{StreamExt as _, future::join_all};
use hyper::{HeaderMap, StatusCode, http::request::Parts};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

use crate::{
    app::App,
    auth::{denials::anonymous, peer::Peer},
    enforcement::authentication::line,
    input::At,
    limits::request_classes::RequestClass,
    problem::Problem,
};
use swell_api::pipeline::forge::DeliveryView;
use swell_records::{
    token::Denial,
    trigger::{ForgeEvent, Provider, TriggerAction},
};
use swell_rules::source::trigger::{
    delivery::{self, Delivery},
    hook::{Hook, Reach, concerned, secrets_of},
};
use swell_security::hook_signatures::verify;
use swell_system::clock::unix_ms;
use swell_values::{
    ids::PipelineName,
    principal::{Origin, Principal},
    secret::SecretValue,
    units::Timestamp,
};
use swell_wire::interfaces::{Proposal, ProposeError, SecretError, SecretSource as _};

/// Maximum size of a body, which is GitHub's limit.
const BODY_BYTES_MAX: usize = 25 << 20;
/// A larger body needs one of a few permits, so that unauthenticated senders cannot exhaust memory.
const SMALL_BYTES_MAX: usize = 512 << 10;
/// Timeout for reading the body. Forges wait ten seconds for a response.
const BODY_WITHIN: Duration = Duration::from_secs(10);
const LEADER_WITHIN: Duration = Duration::from_secs(8);
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// The most pipelines in one command.
const PIPELINES_AT_ONCE: usize = 250;

/// Handles a delivery. The response, which forges display, says how the delivery was interpreted
/// and which pipelines will now check their repository.
pub async fn deliver(
    State(app): State<App>,
    At(hook): At<Hook>,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let too_slow = |_| {
        Problem::new(
            StatusCode::REQUEST_TIMEOUT,
            "timed_out",
            "the body took too long",
            "deliver it again",
        )
    };

    let (body, place) =
        timeout(BODY_WITHIN, receive(body, &app.large_deliveries)).await.map_err(too_slow)??;
    let (mut secrets, mut is_incomplete) = open_secrets(&app, &hook).await?;
    if secrets.is_empty() && !is_incomplete {
        // The hook may have just been configured on another server.
        app.token_freshness.wait(&app.node).await?;
        (secrets, is_incomplete) = open_secrets(&app, &hook).await?;
    }

    let headers = head.headers.clone();
    let reading = tokio::task::spawn_blocking(move || {
        let _place = place;
        read(hook.provider, &headers, &body, secrets)
    });
    let Some((reaches, delivery)) = reading.await.map_err(Problem::internal)?? else {
        return Err(if is_incomplete { unavailable() } else { refuse(&app, &head) });
    };
    let sender = Principal::system(&match &reaches[0] {
        Reach::Forge(name) => format!("forge-{name}"),
        Reach::Pipeline(name) => format!("hook-{name}"),
    });
    if let Err(exceeded) = app.quotas.admit(Some(&sender), RequestClass::Hook, Instant::now()) {
        return Ok(exceeded.answer(Some(&sender)));
    }

    let passing = async {
        loop {
            match pass_on(&app, &sender, reaches.clone(), delivery.clone()).await {
                Err(problem) if problem.retryable => tokio::time::sleep(RETRY_AFTER).await,
                passed => return passed,
            }
        }
    };

    let pipelines = timeout(LEADER_WITHIN, passing).await.map_err(|_| ProposeError::NoLeader)??;
    let status = if pipelines.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED };
    let view = DeliveryView { repository: delivery.repository, event: delivery.event, pipelines };
    Ok((status, Json(view)).into_response())
}

async fn receive(
    body: Body,
    large: &Arc<Semaphore>,
) -> Result<(Vec<u8>, Option<OwnedSemaphorePermit>), Problem> {
    let mut chunks = body.into_data_stream();
    let mut bytes = Vec::new();
    let mut place = None;
    while let Some(chunk) = chunks.next().await {
        bytes.extend_from_slice(
            &chunk.map_err(|_| Problem::invalid("the body was cut off", "deliver it again"))?,
        );
        if bytes.len() > BODY_BYTES_MAX {
            let detail = format!("the body exceeds {BODY_BYTES_MAX} bytes");
            return Err(Problem::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                detail,
                "the next poll finds the push",
            ));
        }
        if bytes.len() > SMALL_BYTES_MAX && place.is_none() {
            place = Arc::clone(large).acquire_owned().await.ok();
        }
    }
    Ok((bytes, place))
}

/// Opens the secrets of `hook`. Also returns whether any secret is temporarily unavailable.
async fn open_secrets(
    app: &App,
    hook: &Hook,
) -> Result<(Vec<(Reach, SecretValue)>, bool), Problem> {
    let named = app.read_here(|view| Ok(secrets_of(view, hook)?))?;
    let mut secrets = Vec::new();
    let mut is_incomplete = false;
    let opening = named.into_iter().map(|(reach, name, purpose)| async move {
        (reach, app.secrets.open(&name, purpose).await)
    });
    for (reach, opened) in
        timeout(LEADER_WITHIN, join_all(opening)).await.map_err(|_| unavailable())?
    {
        match opened {
            Ok(value) => secrets.push((reach, value)),
            Err(error) => {
                tracing::debug!(%error, "failed to open the secret of a hook");
                is_incomplete |= matches!(error, SecretError::Unavailable { .. });
            }
        }
    }
    Ok((secrets, is_incomplete))
}

/// Verifies and parses a delivery. Returns `None` unless one of `secrets` signed it. Blocking.
fn read(
    provider: Provider,
    headers: &HeaderMap,
    body: &[u8],
    mut secrets: Vec<(Reach, SecretValue)>,
) -> Result<Option<(Vec<Reach>, Delivery)>, Problem> {
    let header = |name: &str| std::str::from_utf8(headers.get(name)?.as_bytes()).ok();
    let payload = payload(body);
    let now = Timestamp(unix_ms());
    // For a form-encoded body, GitHub signs the whole body, while the other forges sign only the
    // payload.
    let signed = if provider == Provider::Github { body } else { &*payload };
    secrets.retain(|(_, secret)| verify(provider, header, signed, &secret.0, now));
    if secrets.is_empty() {
        return Ok(None);
    }

    let event =
        delivery::event_headers(provider).iter().copied().find_map(header).unwrap_or_default();
    let not_json = || {
        Problem::invalid(
            "the payload is not JSON",
            "set the hook's content type to `application/json`",
        )
    };
    let delivery = delivery::parse(provider, event, &payload).ok_or_else(not_json)?;
    Ok(Some((secrets.into_iter().map(|(reach, _)| reach).collect(), delivery)))
}

/// Extracts the JSON payload from a body. The body may be form-encoded, which is GitHub's default.
fn payload(body: &[u8]) -> Cow<'_, [u8]> {
    let Some(encoded) = body.strip_prefix(b"payload=") else { return body.into() };
    let spaced: Vec<u8> =
        encoded.iter().map(|byte| if *byte == b'+' { b' ' } else { *byte }).collect();
    Cow::Owned(percent_encoding::percent_decode(&spaced).collect())
}

/// Refuses a delivery. A hook that does not exist gets the same error, so that senders cannot
/// discover names.
fn refuse(app: &App, head: &Parts) -> Problem {
    let origin = head
        .extensions
        .get::<Arc<Peer>>()
        .map(|peer| Origin { token: None, address: peer.address });
    let sender = origin.into_iter().fold(anonymous(), Principal::with_origin);
    app.denials.record(sender, Denial::BadSignature, &line(&head.method, &head.uri));
    let hint = "give the forge the value of the secret that `swell forge ls` or `swell trigger show PIPELINE` names, and check its scope";
    Problem::new(
        StatusCode::UNAUTHORIZED,
        "unauthorized",
        "the delivery is not signed with a secret of this hook",
        hint,
    )
}

fn unavailable() -> Problem {
    let detail = "a secret of this hook cannot be read now";
    Problem::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "secret_unavailable",
        detail,
        "deliver it again, or wait for the next poll",
    )
    .retryable()
}

/// Proposes the delivery for the pipelines that it affects, and returns their names.
async fn pass_on(
    app: &App,
    sender: &Principal,
    reaches: Vec<Reach>,
    delivery: Delivery,
) -> Result<Vec<PipelineName>, Problem> {
    let pull_request = match delivery.event {
        ForgeEvent::Ignored => return Ok(Vec::new()),
        ForgeEvent::PullRequest(pull_request) => Some(pull_request),
        _ => None,
    };
    let pipelines = app.read_latest(move |view| Ok(concerned(view, reaches, &delivery)?)).await?;
    for some in pipelines.chunks(PIPELINES_AT_ONCE) {
        app.proposer
            .propose(Proposal::new(
                TriggerAction::Deliver { pipelines: some.to_vec(), pull_request },
                sender.clone(),
            ))
            .await?;
    }
    Ok(pipelines)
}
