//! `/v1/password-changes`: the two steps around a change of PostgreSQL's password. The first stores
//! the new password, so that it cannot be lost. The client then sets it in the database, and the
//! second step gives it to the application. Each can be repeated.

use axum::{Json, extract::State};
use swell_api::fleet::{
    DeploymentView,
    accessory::{ConfirmPasswordChange, CreatePasswordChange, PasswordChangeView},
};
use swell_pipeline_file::Port;
use swell_raft::View;
use swell_records::{
    fleet::{EnvironmentAction, connected},
    rejection::Rejection,
    rollout::Deployment,
    secret::SecretAction,
};
use swell_rules::{
    rollout::check_password_change,
    workload::secret::{
        access::{self, Granted},
        contents::{PasswordChange, password_change},
    },
};
use swell_values::{
    digest::Digest,
    ids::{DeploymentId, EnvironmentName, PipelineName, SecretName, ServiceName},
    principal::Principal,
    secret::SecretValue,
    units::Millis,
};
use swell_views::fleet::deployment_view;
use swell_wire::interfaces::Proposal;

use super::{
    password_search::{self, longest_in, open_available, replaced},
    releases,
};
use crate::{
    app::{Answer, App},
    auth::caller::Caller,
    input::{Body, Guards},
    problem::Problem,
};

/// The variables from which PostgreSQL's image takes the password of its role.
const VARIABLES: [&str; 2] = ["POSTGRES_PASSWORD", "POSTGRES_PASSWORD_FILE"];
const USUAL_PORT: u16 = 5432;
/// Old versions of `psql` cut a password off after 99 bytes.
const PASSWORD_BYTES_MAX: usize = 99;
/// How many other versions a client gets to try.
const OTHER_VERSIONS_MAX: usize = 4;
const DRAIN_BEGINS_WITHIN: Millis = Millis::from_secs(1);
const DRAIN_WAIT_MAX: Millis = Millis::from_secs(300);
const BY_HAND: &str = "change the password by hand, as the guide to accessories shows";

/// Stores a new password for an accessory that runs PostgreSQL, and a version with that password of
/// each secret that contains it. Nothing uses them until the change is confirmed.
#[utoipa::path(
    post, path = "/v1/password-changes", operation_id = "createPasswordChange", tag = "secrets",
    request_body = CreatePasswordChange,
    responses((status = OK, body = PasswordChangeView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    Body(wanted): Body<CreatePasswordChange>,
) -> Result<Json<PasswordChangeView>, Problem> {
    let CreatePasswordChange { pipeline, name, environment, password, why } = wanted;
    let accessory = accessory_id(&pipeline, &name, &environment)?;
    let id = accessory.clone();
    let (secret, port) = app.read_latest(move |view| password_and_port(view, &id)).await?;
    app.authorize(&caller, &adoption(&accessory, secret.clone(), 0, None).into()).await?;

    password_search::run(&app, &pipeline).await?;
    let change = concerned(&app, &accessory, &secret).await?;
    let mut actions = Vec::new();
    for (old, text) in new_values(&app, &change, password).await? {
        actions.push(setting(&app, &accessory, old, text, why.clone()).await?);
    }
    for action in &actions {
        app.authorize(&caller, &action.clone().into()).await?;
    }
    for action in actions {
        let unguarded = Guards { idempotency_key: None, fingerprint: None, if_revision: None };
        app.propose(caller.clone(), unguarded, action).await?;
    }
    password_search::run(&app, &pipeline).await?;

    let stored = concerned(&app, &accessory, &secret).await?;
    let (current, others) = stored.versions.split_first().unwrap_or((&stored.running, &[]));
    let others = others.iter().filter(|other| other.id == current.id);
    Ok(Json(PasswordChangeView {
        secret: current.id.to_string(),
        version: current.version.number,
        other_versions: others.map(|it| it.version.number).take(OTHER_VERSIONS_MAX).collect(),
        containing: stored.containing.iter().map(|it| it.id.to_string()).collect(),
        port,
        wait_ms: stop_warm_release(&app, &accessory.owner()).await?.0,
    }))
}

/// Stops the warm release of `application`, and returns how long its instances drain. The restart
/// needs their ports, and would otherwise wait for them while the old password no longer works.
async fn stop_warm_release(app: &App, application: &DeploymentId) -> Result<Millis, Problem> {
    let split = app.read_here(|view| Ok(Deployment::load(view, application)?.split))?;
    let Some(split) = split.filter(|split| split.warm_until().is_some()) else {
        return Ok(Millis(0));
    };
    let services = app.read_here(|view| releases::of(view, &split.old))?.file.service;
    let warm = services.iter().filter(|(name, _)| split.services.contains(*name));
    let drain = warm.map(|(_, service)| service.stop.drain).max().unwrap_or(Millis(0));

    let name = application.environment.clone();
    let pipeline = application.pipeline.clone();
    let stop = EnvironmentAction::StopWarmRelease { name, pipeline, rollout: split.rollout };
    app.proposer.propose(Proposal::new(stop, Principal::system("server"))).await?;
    Ok(Millis(drain.0 + DRAIN_BEGINS_WITHIN.0).min(DRAIN_WAIT_MAX))
}

/// Records that the database has its new password, and restarts the application with it. The
/// accessory keeps running. Returns the application's deployment, whose `restart` shows the
/// progress.
#[utoipa::path(
    post, path = "/v1/password-changes/confirm", operation_id = "confirmPasswordChange",
    tag = "secrets",
    request_body = ConfirmPasswordChange,
    responses((status = OK, body = DeploymentView)),
)]
pub async fn confirm(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<ConfirmPasswordChange>,
) -> Result<Answer<DeploymentView>, Problem> {
    let ConfirmPasswordChange { pipeline, name, environment, secret, version, why } = wanted;
    let accessory = accessory_id(&pipeline, &name, &environment)?;
    let outcome = app.propose(caller, guards, adoption(&accessory, secret, version, why)).await?;

    let recent = app.sessions.recent_traffic(Some(pipeline)).await;
    app.read(move |view| {
        let application = Deployment::load(view, &accessory.owner())?;
        let shown = deployment_view(view, application, &connected(view)?, &recent)?;
        Ok(Answer::read(view, shown, None).after(&outcome))
    })
    .await
}

fn accessory_id(
    pipeline: &PipelineName,
    name: &ServiceName,
    environment: &EnvironmentName,
) -> Result<DeploymentId, Problem> {
    let accessory = pipeline.with_accessory(name).map_err(|error| {
        Problem::unprocessable(error.to_string(), "`swell accessory ls` lists the accessories")
    })?;
    Ok(DeploymentId::new(&accessory, environment))
}

fn adoption(
    accessory: &DeploymentId,
    secret: SecretName,
    version: u32,
    why: Option<String>,
) -> EnvironmentAction {
    let name = accessory.environment.clone();
    let pipeline = accessory.pipeline.clone();
    EnvironmentAction::AdoptPassword { name, pipeline, secret, version, why }
}

/// Reads the name of the password's secret and the database's port from the running definition.
fn password_and_port(view: &View, accessory: &DeploymentId) -> Result<(SecretName, u16), Problem> {
    let Some(stable) = Deployment::load(view, accessory)?.stable else {
        let environment = accessory.environment.clone();
        let pipeline = accessory.pipeline.clone();
        return Err(Rejection::NotDeployed { environment, pipeline }.into());
    };
    let service =
        releases::of(view, &stable)?.file.service.into_values().next().unwrap_or_default();
    let used = VARIABLES.iter().find_map(|variable| service.secrets.get(*variable));
    let secret = used.and_then(|used| used.name().parse().ok()).ok_or_else(|| {
        let detail = format!("{} takes no POSTGRES_PASSWORD from a secret", accessory.pipeline);
        Problem::unprocessable(detail, BY_HAND)
    })?;

    let port = match Vec::from_iter(service.ports.into_values()).as_slice() {
        [Port::Fixed(only)] => *only,
        _ => USUAL_PORT,
    };
    Ok((secret, port))
}

/// Reads the secrets that the change concerns, if it may begin.
async fn concerned(
    app: &App,
    accessory: &DeploymentId,
    secret: &SecretName,
) -> Result<PasswordChange, Problem> {
    let accessory = accessory.clone();
    let secret = secret.clone();
    app.read_latest(move |view| {
        check_password_change(view, &accessory)?;
        let change = password_change(view, &accessory, secret.as_str())?.ok_or_else(|| {
            Problem::unprocessable(format!("secret `{secret}` has been removed"), "set it again")
        })?;
        for granted in change.containing.iter().chain([&change.running]) {
            check_unshared(view, &accessory, granted)?;
        }
        Ok(change)
    })
    .await
}

/// Refuses a secret that something else in the environment runs with, because it would not follow.
fn check_unshared(view: &View, accessory: &DeploymentId, granted: &Granted) -> Result<(), Problem> {
    let own = [accessory.pipeline.clone(), accessory.pipeline.owner()];
    let mut usages = access::usages(view, &access::existing(view, &granted.id)?)?.into_iter();
    let other = usages
        .find(|it| it.environment == accessory.environment && !own.contains(&it.release.pipeline));
    let Some(other) = other else { return Ok(()) };
    let detail = format!("{} also runs with secret `{}`", other.release.pipeline, granted.id);
    Err(Problem::unprocessable(detail, BY_HAND))
}

/// The current versions that have to be replaced, each with its new value. The password is first.
async fn new_values(
    app: &App,
    change: &PasswordChange,
    given: Option<String>,
) -> Result<Vec<(Granted, String)>, Problem> {
    let current = change.versions.first().unwrap_or(&change.running);
    let stored = text_of(app, current).await?;
    // A password that is stored and not in use may already be in the database.
    let is_pending = current.version_id() != change.running.version_id()
        && current.version.created_at >= change.running.version.created_at;
    let password = match given {
        Some(given) => given,
        None if is_pending => stored.clone(),
        None => random_password()?,
    };
    check_password(&password)?;

    let mut values = Vec::new();
    if password != stored {
        values.push((current.clone(), password.clone()));
    }
    let versions = open_available(app, change.versions.clone()).await;
    let known = Vec::from_iter(versions.iter().map(|it| it.text.as_str()).chain([&*password]));
    for whole in &change.containing {
        let text = text_of(app, whole).await?;
        let old = longest_in(&text, &known);
        let Some(changed) = old.and_then(|old| replaced(&text, old, &password)) else {
            let detail = format!("failed to write the new password into secret `{}`", whole.id);
            let hint = "choose a password of letters and digits, and check that this secret has a \
                        version of the password that is not revoked";
            return Err(Problem::unprocessable(detail, hint));
        };
        if changed != text {
            values.push((whole.clone(), changed));
        }
    }
    Ok(values)
}

async fn text_of(app: &App, granted: &Granted) -> Result<String, Problem> {
    let value = app.secrets.value(granted).await?;
    let not_text = || Problem::unprocessable(format!("`{}` is not text", granted.id), BY_HAND);
    value.as_text().map(str::to_owned).ok_or_else(not_text)
}

fn random_password() -> Result<String, Problem> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(Problem::internal)?;
    Ok(Digest(bytes).hex().to_string())
}

fn check_password(password: &str) -> Result<(), Problem> {
    if (1..=PASSWORD_BYTES_MAX).contains(&password.len()) && !password.contains(char::is_control) {
        return Ok(());
    }
    let detail = format!("the password is not one line of at most {PASSWORD_BYTES_MAX} bytes");
    Err(Problem::unprocessable(detail, "give another one"))
}

/// The action that replaces the version `old` by `text`. If other environments use the secret too,
/// this one gets a value of its own, because their databases keep their passwords.
async fn setting(
    app: &App,
    accessory: &DeploymentId,
    old: Granted,
    text: String,
    why: Option<String>,
) -> Result<SecretAction, Problem> {
    if old.version.vault.is_some() {
        let hint = "change it in Vault and set its new version here, then run this again";
        return Err(Problem::unprocessable(format!("secret `{}` is kept in Vault", old.id), hint));
    }
    let version = app.secrets.seal(&old.id.name, &SecretValue(text.into_bytes()));
    let version = Some(version.map_err(Problem::internal)?);

    let here = accessory.environment.clone();
    app.read(move |view| {
        let secret = access::existing(view, &old.id)?;
        let is_used_elsewhere =
            access::usages(view, &secret)?.iter().any(|it| it.environment != here);
        let has_own = secret.entry(Some(&here)).is_some();
        let environment = (has_own || is_used_elsewhere).then_some(here);
        Ok(SecretAction::Set { id: old.id, environment, version, scope: None, why })
    })
    .await
}
