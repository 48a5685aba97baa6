//! Builds the view of a rollout's plan, with its warnings.

use swell_api::{
    open::Open,
    rollout::plan::{PlanView, PlannedWaveView, SettingsView, TimingView},
    traffic::{StepView, judgment},
};
use swell_pipeline_file::{Start, Strategy};
use swell_records::{
    fleet::Environment,
    rejection::RuleError,
    release::{Artifact, Release, release_key},
    rollout::{Deployment, Purpose, deployment_key, irreversible_since},
    tables::{ReadTables, TablesError, key},
    task::TaskHistory,
};
use swell_rules::{
    authorization::policy::{approvals_needed, check_request, time_for},
    network::addresses::Frontends,
    rollout::{
        migration::changed_images,
        plan::{Timing, least_duration, least_rollback_duration, wave_deadline},
        planning::PlannedRollout,
        way_back::known_failures,
    },
    workload::{
        data_at_risk::lost_by_rollout,
        placement::{ReleaseChange, release_changes},
    },
};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, ReleaseId},
    service::ServiceKey,
    units::Millis,
};
use swell_wire::{distribution::spread_time, routing::traffic::RecentTotals};

use crate::{
    accessory::accessory_warnings, domain::timeout_warning, plan_traffic, secret::secret_warnings,
    targets::target_set,
};

/// The plan of a rollout of `release` to `environment`.
pub fn plan_view<T: ReadTables>(
    tables: &T,
    planned: &PlannedRollout,
    environment: &EnvironmentName,
    release: &Release,
    purpose: Purpose,
    keeps_secrets: bool,
    recent: &RecentTotals,
) -> Result<PlanView, TablesError> {
    let plan = &planned.plan;
    let settings = &planned.settings;
    let deploy = release.file.deploy_to(environment);
    let timing = Timing::of(&release.file, &deploy).within(settings, planned.stable.as_ref());
    let mut waves = Vec::new();
    let mut connected = 0;
    for (place, wave) in plan.waves.iter().enumerate() {
        let deadline = wave_deadline(plan, place, &timing);
        let gates = wave
            .steps
            .iter()
            .map(|step| plan_traffic::step(step, wave, deadline, settings))
            .collect();
        let steps = StepView::all(&wave.steps, settings);
        connected += wave.targets.intersection_len(&planned.connected);
        let targets = target_set(tables, &wave.targets, swell_api::fleet::targets::NAMED_MAX)?;
        waves.push(PlannedWaveView {
            number: place as u32 + 1,
            region: wave.region.clone(),
            targets,
            steps,
            gates,
        });
    }

    let stable: Option<Release> =
        planned.stable.as_ref().map(|id| tables.get(&release_key(id))).transpose()?.flatten();
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(environment, &release.id.pipeline))?;
    let irreversible = deployment
        .as_ref()
        .map(|deployment| irreversible_since(tables, deployment, &release.id))
        .transpose()?;
    let traffic = deployment.map(|deployment| recent.of(&deployment).figures()).unwrap_or_default();
    let unjudged = judgment::unjudged_because(settings);
    let artifact: Option<Artifact> = tables.get(&key(release.artifact.hex().as_str()))?;
    let distribution = artifact.map(|Artifact { size, .. }| {
        let time = Millis::from_secs(spread_time(size, plan.total).0.div_ceil(1000));
        let when = if settings.canary { ", while the canary bakes" } else { "" };
        format!("the artifact of {size} reaches all targets in about {time}{when}")
    });

    let mut warnings = warnings(tables, release, environment, purpose, irreversible.flatten())?;
    warnings.extend(secret_warnings(tables, release, environment, purpose, keeps_secrets)?);

    Ok(PlanView {
        distribution,
        warning: Some(warnings.join("; ")).filter(|text| !text.is_empty()),
        rehearsal: match purpose {
            Purpose::Deploy => crate::rehearsal::announcement(tables, release, environment)?,
            Purpose::Rollback => None,
        },
        checks: plan_traffic::checks(planned, &deploy, release, environment),
        capacity: stable
            .and_then(|stable| plan_traffic::capacity(planned, &deploy, release, &stable)),
        not_judged: unjudged
            .map(|why| format!("{} will not be judged by its traffic, because {why}", release.id)),
        sensitivity: plan_traffic::sensitivity(planned, traffic),
        pipeline: release.id.pipeline.to_string(),
        environment: environment.to_string(),
        release: release.id.to_string(),
        commit: release.commit.to_string(),
        subject: None,
        git_ref: release.git_ref.clone(),
        uploaded_by: release.uploaded_by.as_ref().map(|by| by.name.clone()),
        stable: planned.stable.as_ref().map(ToString::to_string),
        purpose: Open::Known(purpose),
        digest: planned.digest(&release.id).to_string(),
        blocked: planned.blocked.as_ref().map(swell_api::reason::block),
        total: plan.total,
        connected,
        waves,
        settings: SettingsView {
            strategy: Open::Known(match (purpose, deploy.strategy) {
                // The environment's policy can turn any strategy into a canary.
                _ if settings.canary => Strategy::Canary,
                (Purpose::Deploy, Strategy::BlueGreen) => Strategy::BlueGreen,
                _ => Strategy::Rolling,
            }),
            in_place: settings.in_place,
            batched: timing.batched,
            bake_ms: settings.bake.0,
            batch_deadline_ms: settings.batch_deadline.0,
            max_unavailable: plan.max_unavailable,
            rollback_max_unavailable: settings.rollback_max_unavailable,
            irreversible: settings.irreversible,
        },
        timing: TimingView {
            min_duration_ms: least_duration(plan, &timing).0,
            min_rollback_ms: least_rollback_duration(plan, &timing).0,
        },
    })
}

/// What is known against a rollback to `release`, besides the migrations since.
fn objections<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<Vec<String>, TablesError> {
    let id = &release.id;
    let deployment = Deployment::load(tables, &DeploymentId::new(&id.pipeline, environment))?;
    let mut objections = Vec::new();
    if let Some(rates) = known_failures(&deployment, id) {
        objections.push(format!(
            "{id} failed {} of {} requests when it last had users, so this rollback may not help",
            rates.errors, rates.requests
        ));
    }

    let Some(stable) = &deployment.stable else { return Ok(objections) };
    let Some(stable) = tables.get::<Release>(&release_key(stable))? else { return Ok(objections) };
    objections.extend(changed_images(release, &stable).map(|service| {
        format!("the image of service {service} in {} may have converted its data", stable.id)
    }));
    Ok(objections)
}

/// Warnings about services whose releases share data, or no longer do. Sharing was the default of
/// version 0.1.0, so a file need not have asked for either.
fn data_warnings<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<Vec<String>, TablesError> {
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(environment, &release.id.pipeline))?;
    let Some(stable) = deployment.and_then(|deployment| deployment.stable) else {
        return Ok(Vec::new());
    };
    let Some(stable) = tables.get::<Release>(&release_key(&stable))? else { return Ok(Vec::new()) };

    let mut warnings = Vec::new();
    for (name, new) in &release.file.service {
        let old = stable.file.service.get(name);
        if old.is_some_and(|old| old.start == Start::Beside && old.shares_data(new)) {
            warnings.push(match new.start {
                Start::Beside => format!("two releases of {name} will have its data open at once"),
                Start::InPlace => format!(
                    "{name} has `data`, so it now stops before its new release starts, unless you \
                     write `start = \"beside\"`"
                ),
            });
        }
    }
    Ok(warnings)
}

/// Names a database file that the rollout would discard.
fn loss_warning<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    purpose: Purpose,
) -> Result<Option<String>, TablesError> {
    let deployment: Option<Deployment> =
        tables.get(&deployment_key(environment, &release.id.pipeline))?;
    let Some(deployment) = deployment else { return Ok(None) };
    Ok(lost_by_rollout(tables, &deployment, release)?.map(|file| match purpose {
        Purpose::Deploy => format!("a deploy needs --allow-data-loss, because it discards {file}"),
        Purpose::Rollback => format!("the rollback discards {file}"),
    }))
}

fn change_warning(change: &ReleaseChange) -> String {
    match change {
        ReleaseChange::Count { service, from, to } => {
            format!("the instances of {service} go from {from} to {to}")
        }
        ReleaseChange::Directory { new, unused } => {
            format!(
                "the directory `{new}` starts empty, and the data in `{unused}` is no longer used"
            )
        }
    }
}

fn timeout_warnings<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
) -> Result<Vec<String>, TablesError> {
    let frontends = Frontends::load(tables)?;
    let mut warnings = Vec::new();
    for (name, settings) in &release.file.service {
        let service = ServiceKey {
            pipeline: release.id.pipeline.clone(),
            environment: environment.clone(),
            service: name.clone(),
        };
        warnings.extend(timeout_warning(&frontends, &service, settings.proxy.timeout));
    }
    Ok(warnings)
}

/// Warnings to show before `release` is deployed to `environment`: that the deploy would be
/// refused, or what a rollback does not undo.
fn warnings<T: ReadTables>(
    tables: &T,
    release: &Release,
    environment: &EnvironmentName,
    purpose: Purpose,
    irreversible: Option<ReleaseId>,
) -> Result<Vec<String>, TablesError> {
    let id = &release.id;
    let mut warnings = Vec::from_iter(irreversible.map(|newer| {
        format!(
            "{newer} is marked irreversible, so {id} may not work with the data that it has written"
        )
    }));
    if purpose == Purpose::Rollback {
        warnings.extend(objections(tables, release, environment)?);
    }
    warnings.extend(loss_warning(tables, release, environment, purpose)?);
    warnings.extend(data_warnings(tables, release, environment)?);
    warnings.extend(accessory_warnings(tables, release, environment)?);
    warnings.extend(timeout_warnings(tables, release, environment)?);
    warnings.extend(release_changes(tables, environment, release)?.iter().map(change_warning));

    let history = TaskHistory::load(tables, &id.pipeline, environment)?;
    let migrations: Vec<String> = history
        .migrations_since(id)
        .map(|done| format!("{} of {} ({})", done.name, done.release, done.run))
        .collect();
    if !migrations.is_empty() {
        warnings.push(format!(
            "these migrations ran after {id}, and are not undone: {}",
            migrations.join(", ")
        ));
    }

    if let Some(environment) = tables.get::<Environment>(&key(environment.as_str()))? {
        warnings.extend(crate::fleet::sharing_warnings(tables, &environment)?);
        match check_request(
            tables,
            &environment,
            release,
            purpose,
            false,
            None,
            time_for(tables, &environment)?,
        ) {
            Ok(clearance) => {
                let needed = approvals_needed(&environment.policy.protection, &clearance);
                warnings.extend(
                    (needed > 0 && purpose == Purpose::Deploy)
                        .then(|| format!("a deploy waits until it has its approvals: {needed}")),
                );
            }
            Err(RuleError::Rejected(rejection)) => {
                warnings.push(format!("a deploy would be refused: {rejection}"))
            }
            Err(RuleError::Tables(error)) => return Err(error),
        }
    }
    Ok(warnings)
}
