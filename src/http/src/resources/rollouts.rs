//! `/v1/rollouts`: deploys of releases to environments.

use std::{cmp::Reverse, sync::Arc};

use axum::{Json, extract::State};
use hyper::StatusCode;

use super::releases;
use crate::{
    app::{Answer, App, existing},
    auth::{caller::Caller, rights::CallerRights},
    history::archive::{self, Part},
    input::{At, Body, Guards, Params},
    problem::Problem,
    reads::{
        page::{self, Page},
        waits::Waits,
    },
};
use swell_api::{
    request::Why,
    rollout::{
        RolloutView,
        requests::{CreateRollout, Promote, RolloutFilter},
    },
};
use swell_artifacts::segments::records::Order;
use swell_raft::View;
use swell_records::{
    archive::ArchiveKind,
    command::{Action, Outcome},
    fleet::Environment,
    rejection::Rejection,
    remedy::{Remedy, Repeat},
    restore::Consent,
    rollout::{
        DeployOptions, Deployment, OpenRollout, Purpose, Rollout, RolloutAction, RolloutByPipeline,
        RolloutHead, RolloutState, TrafficEvidence, deployment_key,
    },
    tables::{ReadTables, Scan, TablesError, key},
};
use swell_rules::{
    authorization::access::Rights,
    control_plane::detachment::check_attached,
    rollout::{
        checks,
        planning::{check_plannable, planned},
    },
};
use swell_values::{
    digest::Digest,
    ids::{EnvironmentName, PipelineName, ReleaseId, RolloutId},
    subject::Subject,
};
use swell_views::rollout::{add_deployment, full_rollout};
use swell_wire::routing::traffic::TrialKey;

/// Lists rollouts, newest first, without their waves and failures. The list includes archived
/// rollouts. If few rollouts match a filter, a page may be short and still have a cursor.
#[utoipa::path(
    get, path = "/v1/rollouts", operation_id = "listRollouts", tag = "rollouts",
    params(RolloutFilter),
    responses((status = OK, body = Page<RolloutView>)),
)]
pub async fn list(
    State(app): State<App>,
    CallerRights(rights): CallerRights,
    Params(query): Params<RolloutFilter>,
) -> Result<Json<Page<RolloutView>>, Problem> {
    let limit = page::limit(query.limit)?;
    let before: Option<RolloutId> = page::cursor(&query.cursor)?;
    let states = query
        .state
        .as_deref()
        .map(|name| {
            page::states(
                name,
                "rollouts",
                &RolloutState::ALL,
                RolloutState::name,
                RolloutState::is_end,
            )
        })
        .transpose()?;

    let Part { items: rollouts, more_below: last } =
        newest(&app, &rights, query.pipeline, query.environment, states, before, limit).await?;
    let waits = Arc::clone(&app.waits);
    app.read(move |view| {
        let items = rollouts
            .iter()
            .map(|rollout| listed(view, &waits, rollout))
            .collect::<Result<_, _>>()?;
        Ok(Json(Page {
            items,
            next: last.map(|last| RolloutId(last).to_string()),
            as_of: view.applied(),
        }))
    })
    .await
}

/// The view of a rollout in a list.
pub fn listed(view: &View, waits: &Waits, rollout: &Rollout) -> Result<RolloutView, Problem> {
    let mut item = RolloutView::brief(rollout, waits.of_listed_rollout(view, rollout)?);
    add_deployment(
        &mut item,
        view,
        rollout,
        view.get(&deployment_key(&rollout.environment, &rollout.pipeline))?.as_ref(),
    )?;
    Ok(item)
}

/// Returns up to `limit` rollouts older than `before` that match the filters, from state and the
/// archive. They come newest first and without their targets.
pub async fn newest(
    app: &App,
    rights: &Arc<Rights>,
    pipeline: Option<PipelineName>,
    in_environment: Option<EnvironmentName>,
    states: Option<Vec<RolloutState>>,
    before: Option<RolloutId>,
    limit: usize,
) -> Result<Part<Rollout, u64>, Problem> {
    let only_open =
        states.as_ref().is_some_and(|states| states.iter().all(|state| !state.is_end()));
    let order =
        Order::Number { pipeline: pipeline.clone(), before: before.map_or(u64::MAX, |id| id.0) };
    let wanted_pipeline = pipeline.clone();
    let wanted_environment = in_environment.clone();
    let is_filtered = in_environment.is_some() || states.is_some();
    let wanted = move |rollout: &RolloutHead| {
        wanted_pipeline.as_ref().is_none_or(|pipeline| rollout.pipeline == *pipeline)
            && wanted_environment
                .as_ref()
                .is_none_or(|environment| rollout.environment == *environment)
            && states.as_ref().is_none_or(|states| states.contains(&rollout.state))
    };

    let is_wanted = wanted.clone();
    let reader = Arc::clone(rights);
    let live = app.read(move |view| {
        let pipelines = reader.listed_pipelines(view, pipeline.as_ref())?;
        let (heads, more_below) = if only_open {
            open_rollouts(view, pipelines.as_deref(), before, limit, is_wanted)?
        } else if let Some(pipelines) = pipelines {
            let scans = page::newest_of(&pipelines, before.map(|id| id.0));
            let position = |listed: &RolloutByPipeline| Reverse(listed.rollout);
            let head = |listed: &RolloutByPipeline| match &in_environment {
                Some(environment) if listed.environment != *environment => Ok(None),
                _ => Ok(view.get::<RolloutHead>(&key(listed.rollout.0))?.filter(&is_wanted)),
            };
            let (heads, last) = page::collect_merged(view, scans, limit, position, head)?;
            (heads, last.map(|listed: RolloutByPipeline| listed.rollout))
        } else {
            let scan = Scan { after: before.map(|id| key(id.0)), ..Scan::all().backwards() };
            let (heads, last) = page::collect(view, scan, limit, is_wanted)?;
            (heads, last.map(|rollout: RolloutHead| rollout.id))
        };

        let items = heads
            .into_iter()
            .map(|head| Rollout::without_targets(view, head))
            .collect::<Result<_, _>>()?;
        Ok(Part { items, more_below: more_below.map(|id| id.0) })
    });

    let part = live.await?;
    if only_open {
        return Ok(part);
    }

    archive::continued(
        app,
        Arc::clone(rights),
        &order,
        limit,
        part,
        is_filtered.then_some(move |rollout: &Rollout| wanted(rollout)),
    )
    .await
}

/// Returns a page of open rollouts, newest first. Their index is ordered by pipeline, so this scans
/// all open rollouts, or all those of `pipelines`. There are few of them.
fn open_rollouts(
    view: &View,
    pipelines: Option<&[PipelineName]>,
    before: Option<RolloutId>,
    limit: usize,
    wanted: impl Fn(&RolloutHead) -> bool,
) -> Result<(Vec<RolloutHead>, Option<RolloutId>), TablesError> {
    let mut ids: Vec<RolloutId> = Vec::new();
    for scan in pipelines.map_or_else(|| vec![Scan::all()], |names| page::scans_of(names, None)) {
        view.for_each(scan, |open: OpenRollout| ids.push(open.rollout))?;
    }
    ids.retain(|id| before.is_none_or(|before| *id < before));
    ids.sort_by(|a, b| b.cmp(a));

    let mut heads = Vec::new();
    let mut ids = ids.into_iter().peekable();
    while let Some(id) = ids.next() {
        heads.extend(view.get::<RolloutHead>(&key(id.0))?.filter(&wanted));
        if heads.len() == limit {
            return Ok((heads, ids.peek().map(|_| id)));
        }
    }
    Ok((heads, None))
}

/// Shows a rollout with its waves, gate, reason for waiting, traffic, verdicts and failures, even
/// if it is archived.
#[utoipa::path(
    get, path = "/v1/rollouts/{id}", operation_id = "getRollout", tag = "rollouts",
    params(("id" = String, Path)),
    responses((status = OK, body = RolloutView)),
)]
pub async fn get(
    State(app): State<App>,
    At(id): At<RolloutId>,
) -> Result<Answer<RolloutView>, Problem> {
    shown(&app, id).await
}

/// Reads the rollout `id` from state or else from the archive. Fails if it is in neither.
pub async fn live_or_archived(app: &App, id: RolloutId) -> Result<Rollout, Problem> {
    if let Some(rollout) = app.read(move |view| Ok(Rollout::load(view, id)?)).await? {
        return Ok(rollout);
    }
    let archived = archive::find(app, ArchiveKind::Rollouts, None, id.0).await?;
    archived.ok_or_else(|| Rejection::NotFound(Subject::Rollout(id)).into())
}

/// Fails early if the leader would be unable to plan the rollout, or if the plan differs from
/// `if_plan`.
pub fn plannable(
    view: &View,
    environment: EnvironmentName,
    release: ReleaseId,
    purpose: Purpose,
    if_plan: Option<Digest>,
) -> Result<(EnvironmentName, ReleaseId), Problem> {
    let Some(expected) = if_plan else {
        check_plannable(view, &environment, &release, purpose)?;
        return Ok((environment, release));
    };
    let now = planned(view, &environment, &release, purpose)?.digest(&release);
    if expected != now {
        let subject = Subject::Environment(environment);
        return Err(Rejection::PlanChanged { subject, now: now.to_string() }.into());
    }
    Ok((environment, release))
}

/// Refuses a rollout in a frozen environment. Otherwise it would wait for the freeze to end, and
/// then start when nobody expects it.
pub fn check_unfrozen(view: &View, name: &EnvironmentName, way_out: Remedy) -> Result<(), Problem> {
    let environment: Environment =
        existing(view, &key(name.as_str()), || Subject::Environment(name.clone()))?;
    let Some(freeze) = environment.frozen else { return Ok(()) };
    let detail = format!("{name} is frozen by {} ({})", freeze.by.name, freeze.why);
    let remedies = [way_out, Remedy::Unfreeze(name.clone())];
    Err(Problem::new(StatusCode::CONFLICT, "frozen", detail, "").remedies(&remedies))
}

/// The deployment that `rollout` changes, if it still exists.
pub fn deployment_of(app: &App, rollout: &RolloutHead) -> Result<Option<Deployment>, Problem> {
    app.read_here(|view| Ok(view.get(&deployment_key(&rollout.environment, &rollout.pipeline))?))
}

/// Returns the gateways' measurements in the current bake of `rollout`, for the service with the
/// strongest evidence. `None` between two bakes.
pub async fn measured(
    app: &App,
    rollout: &RolloutHead,
) -> Result<Option<TrafficEvidence>, Problem> {
    let Some(deployment) = deployment_of(app, rollout)? else { return Ok(None) };
    let baking = deployment
        .split
        .as_ref()
        .filter(|split| split.trial().is_some_and(|trial| trial.round.is_some()));
    let Some((split, key)) =
        baking.zip(TrialKey::of(&deployment).filter(|key| key.rollout == rollout.id))
    else {
        return Ok(None);
    };
    let traffic = app.sessions.trial_traffic(key).await;
    let verdicts = app.read_here(|view| Ok(checks::verdicts_of(view, rollout.id)?))?;
    Ok(checks::assess(&verdicts, rollout, split, &traffic).into_iter().next())
}

/// The view of a rollout with all its details.
pub fn full(
    view: &View,
    waits: &Waits,
    rollout: &Rollout,
    measured: Option<&TrafficEvidence>,
) -> Result<RolloutView, Problem> {
    let mut shown = full_rollout(view, rollout, waits.of_rollout(view, rollout)?)?;
    shown.add_figures(rollout, measured);
    Ok(shown)
}

async fn shown(app: &App, id: RolloutId) -> Result<Answer<RolloutView>, Problem> {
    let rollout = live_or_archived(app, id).await?;
    let waits = Arc::clone(&app.waits);
    let measured = measured(app, &rollout).await?;
    app.read(move |view| {
        Ok(Answer::read(
            view,
            full(view, &waits, &rollout, measured.as_ref())?,
            Some(rollout.revision),
        ))
    })
    .await
}

/// Starts a rollout of a release to an environment.
#[utoipa::path(
    post, path = "/v1/rollouts", operation_id = "createRollout", tag = "rollouts",
    request_body = CreateRollout,
    responses((status = CREATED, body = RolloutView)),
)]
pub async fn create(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    Body(wanted): Body<CreateRollout>,
) -> Result<Answer<RolloutView>, Problem> {
    if let Some(outcome) = app.remembered(&guards).await? {
        return started(&app, &outcome).await;
    }
    let CreateRollout {
        pipeline,
        environment,
        release,
        if_plan,
        queue,
        from,
        force,
        now,
        skip_rehearsal,
        rehearse_only,
        migration,
        allow_empty_data,
        allow_older,
        lift_hold,
        why,
        allow_data_loss,
    } = wanted;

    if rehearse_only && (skip_rehearsal || now) {
        return Err(Problem::unprocessable(
            "the request asks for a rehearsal, and skips it",
            "give `rehearse_only` without `skip_rehearsal` and `now`",
        ));
    }

    let consent =
        Some(Consent { migration, allows_empty_data: allow_empty_data, allows_older: allow_older });
    let chosen = move |view: &View| {
        let release = match from {
            Some(_) if release.is_some() => {
                return Err(Problem::invalid(
                    "both `from` and `release` are given",
                    "leave one of them out",
                ));
            }
            Some(from) => {
                check_attached(view, &from, &pipeline)?;
                let stable = view
                    .get::<Deployment>(&deployment_key(&from, &pipeline))?
                    .and_then(|there| there.stable);
                stable.ok_or_else(|| Rejection::NotDeployed {
                    environment: from,
                    pipeline: pipeline.clone(),
                })?
            }
            None => releases::chosen(view, &pipeline, release)?,
        };

        if !queue {
            check_unfrozen(view, &environment, Repeat::Queue.into())?;
        }
        plannable(view, environment, release, Purpose::Deploy, if_plan)
    };

    let (environment, release) = app.read_latest(chosen).await?;
    let action = RolloutAction::Create {
        environment,
        release,
        purpose: Purpose::Deploy,
        why,
        if_plan,
        force,
        options: DeployOptions {
            skips_bakes: now,
            lifts_hold: lift_hold,
            consent,
            keeps_secrets: false,
            skips_rehearsal: skip_rehearsal,
            only_rehearses: rehearse_only,
        },
    };
    start(&app, caller, guards, Action::with_data_loss(action, allow_data_loss)).await
}

/// Starts a rollout and returns it.
pub async fn start(
    app: &App,
    caller: Caller,
    guards: Guards,
    action: impl Into<Action>,
) -> Result<Answer<RolloutView>, Problem> {
    let action: Action = action.into();
    let outcome = app.propose(caller, guards, action).await?;
    started(app, &outcome).await
}

/// Returns the rollout that an outcome started.
pub async fn started(app: &App, outcome: &Outcome) -> Result<Answer<RolloutView>, Problem> {
    let id = rollout_id(outcome)?;
    Ok(shown(app, id).await?.after(outcome).created(format!("/v1/rollouts/{id}")))
}

fn rollout_id(outcome: &Outcome) -> Result<RolloutId, Problem> {
    match &outcome.subject {
        Subject::Rollout(id) => Ok(*id),
        other => Err(Problem::internal(format_args!(
            "the command returned {other} instead of a rollout"
        ))),
    }
}

pub(super) async fn act(
    app: &App,
    caller: Caller,
    guards: Guards,
    id: RolloutId,
    action: impl Into<Action>,
) -> Result<Answer<RolloutView>, Problem> {
    let outcome = app.propose(caller, guards, action).await?;
    Ok(shown(app, id).await?.after(&outcome))
}

/// Pauses a rollout before its next change.
#[utoipa::path(
    post, path = "/v1/rollouts/{id}/pause", operation_id = "pauseRollout", tag = "rollouts",
    params(("id" = String, Path)),
    request_body = Why,
    responses((status = OK, body = RolloutView)),
)]
pub async fn pause(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<RolloutId>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<RolloutView>, Problem> {
    act(&app, caller, guards, id, RolloutAction::Pause { rollout: id, why }).await
}

/// Resumes a paused rollout.
#[utoipa::path(
    post, path = "/v1/rollouts/{id}/resume", operation_id = "resumeRollout", tag = "rollouts",
    params(("id" = String, Path)),
    responses((status = OK, body = RolloutView)),
)]
pub async fn resume(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<RolloutId>,
) -> Result<Answer<RolloutView>, Problem> {
    act(&app, caller, guards, id, RolloutAction::Resume { rollout: id }).await
}

/// Aborts a rollout, reverts what it changed, and puts automatic deploys on hold.
#[utoipa::path(
    post, path = "/v1/rollouts/{id}/abort", operation_id = "abortRollout", tag = "rollouts",
    params(("id" = String, Path)),
    request_body = Why,
    responses((status = OK, body = RolloutView)),
)]
pub async fn abort(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<RolloutId>,
    Body(Why { why }): Body<Why>,
) -> Result<Answer<RolloutView>, Problem> {
    act(&app, caller, guards, id, RolloutAction::Abort { rollout: id, why }).await
}

/// Skips the waiting time of the current gate. Fails while targets are unhealthy, unless `force` is
/// set. In a protected environment, only operators may promote. During a rehearsal, this skips the
/// rehearsal, and needs `why`. After a rehearsal, it accepts the plan.
#[utoipa::path(
    post, path = "/v1/rollouts/{id}/promote", operation_id = "promoteRollout", tag = "rollouts",
    params(("id" = String, Path)),
    request_body = Promote,
    responses((status = OK, body = RolloutView)),
)]
pub async fn promote(
    State(app): State<App>,
    caller: Caller,
    guards: Guards,
    At(id): At<RolloutId>,
    Body(Promote { all, force, why }): Body<Promote>,
) -> Result<Answer<RolloutView>, Problem> {
    let action = if all {
        RolloutAction::SkipBakes { rollout: id, force, why }
    } else {
        RolloutAction::Promote { rollout: id, force, why }
    };
    act(&app, caller, guards, id, action).await
}
