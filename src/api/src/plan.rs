//! The API's view of a plan: its waves, settings and minimum duration, and anything that blocks it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{judgment, plan_traffic, targets::TargetSet, traffic::StepView};
use crate::open::Open;
use swell_model::{
    distribution::spread_time,
    fleet::Environment,
    ids::{EnvironmentName, ReleaseId},
    pipeline_file::{Start, Strategy},
    placement::{ReleaseChange, release_changes},
    protection::rules::{approvals_needed, check_request, time_for},
    rejection::RuleError,
    release::{Artifact, Release, release_key},
    rollout::{
        Deployment, Purpose, deployment_key, irreversible_since,
        plan::{Timing, least_duration, least_rollback_duration, wave_deadline},
        planning::PlannedRollout,
    },
    routing::traffic::RecentTotals,
    tables::{ReadTables, TablesError, key},
    task::TaskHistory,
    units::Millis,
};

/// Minimum duration of a rollout, not counting downloads and the startup of services.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct TimingView {
    /// Minimum duration from the first change to the end.
    pub min_duration_ms: u64,
    /// Minimum duration of reverting the whole rollout.
    pub min_rollback_ms: u64,
}

/// Dry run of a rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PlanView {
    /// Name of the pipeline.
    pub pipeline: String,
    /// Name of the environment.
    pub environment: String,
    /// Release to deploy.
    pub release: String,
    /// Commit that the release was built from.
    pub commit: String,
    /// First line of the commit's message, if the commit is in a hosted repository.
    pub subject: Option<String>,
    /// Git ref through which the commit was requested.
    pub git_ref: String,
    /// Release that the environment runs now.
    pub stable: Option<String>,
    /// Whether this is a deploy or a rollback.
    #[schema(value_type = Purpose)]
    pub purpose: Open<Purpose>,
    /// Digest of the plan, for `if_plan`.
    pub digest: String,
    /// Why the rollout could not start now. Null if nothing blocks it.
    pub blocked: Option<String>,
    /// Number of targets that would be changed.
    pub total: u32,
    /// Number of these targets that are connected now.
    pub connected: u64,
    /// Waves in order.
    pub waves: Vec<PlannedWaveView>,
    /// Gates that run during every bake, as text.
    pub checks: Vec<String>,
    /// Warning about the rollout, such as that a newer release that is marked irreversible has run
    /// in this environment.
    pub warning: Option<String>,
    /// Sentence that says which services would run both releases at once, where and for how long.
    /// Null if traffic is not split.
    pub capacity: Option<String>,
    /// Sentence that says why traffic would not be judged. Null if it would be judged, and for a
    /// rollback.
    pub not_judged: Option<String>,
    /// Sentence that says how small a regression the first bake can detect, given the traffic of
    /// the last minute.
    pub sensitivity: Option<String>,
    /// Settings of the rollout.
    pub settings: SettingsView,
    /// Minimum durations of the rollout and of reverting it.
    pub timing: TimingView,
    /// Sentence that says how long the artifact takes to reach all targets.
    pub distribution: Option<String>,
}

/// Targets that would be changed together.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct PlannedWaveView {
    /// Number of the wave, from 1.
    pub number: u32,
    /// Region of the targets, if the rollout changes one region at a time.
    pub region: Option<String>,
    /// Targets of the wave.
    pub targets: TargetSet,
    /// Steps in order.
    pub steps: Vec<StepView>,
    /// The same steps, as text.
    pub gates: Vec<String>,
}

/// Settings of a rollout.
#[derive(Debug, Clone, Serialize, Deserialize, ToSchema)]
pub struct SettingsView {
    /// Strategy that applies. A rollback uses `rolling`, with one wave.
    #[schema(value_type = Strategy)]
    pub strategy: Open<Strategy>,
    /// Whether an instance stops before its successor starts.
    pub in_place: bool,
    /// Whether a wave is changed in batches of `max_unavailable`.
    pub batched: bool,
    /// How long each bake lasts.
    pub bake_ms: u64,
    /// How long a batch may take to become healthy.
    pub batch_deadline_ms: u64,
    /// Number of targets that may be unavailable at once.
    pub max_unavailable: u32,
    /// Number of targets that may be unavailable at once during a rollback.
    pub rollback_max_unavailable: u32,
    /// Whether a failing gate pauses the rollout instead of rolling back.
    pub irreversible: bool,
}

impl PlanView {
    /// The plan of a rollout of `release` to `environment`.
    pub fn new<T: ReadTables>(
        tables: &T,
        planned: &PlannedRollout,
        environment: &EnvironmentName,
        release: &Release,
        purpose: Purpose,
        recent: &RecentTotals,
    ) -> Result<Self, TablesError> {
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
            let targets = TargetSet::of(tables, &wave.targets, super::targets::NAMED_MAX)?;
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
        let traffic =
            deployment.map(|deployment| recent.of(&deployment).figures()).unwrap_or_default();
        let unjudged = judgment::unjudged_because(settings);
        let artifact: Option<Artifact> = tables.get(&key(release.artifact.hex().as_str()))?;
        let distribution = artifact.map(|Artifact { size, .. }| {
            let time = Millis::from_secs(spread_time(size, plan.total).0.div_ceil(1000));
            let when = if settings.canary { ", while the canary bakes" } else { "" };
            format!("the artifact of {size} reaches all targets in about {time}{when}")
        });

        Ok(Self {
            distribution,
            warning: Some(
                warnings(tables, release, environment, purpose, irreversible.flatten())?.join("; "),
            )
            .filter(|text| !text.is_empty()),
            checks: plan_traffic::checks(planned, &deploy, release, environment),
            capacity: stable
                .and_then(|stable| plan_traffic::capacity(planned, &deploy, release, &stable)),
            not_judged: unjudged.map(|why| {
                format!("{} will not be judged by its traffic, because {why}", release.id)
            }),
            sensitivity: plan_traffic::sensitivity(planned, traffic),
            pipeline: release.id.pipeline.to_string(),
            environment: environment.to_string(),
            release: release.id.to_string(),
            commit: release.commit.to_string(),
            subject: None,
            git_ref: release.git_ref.clone(),
            stable: planned.stable.as_ref().map(ToString::to_string),
            purpose: Open::Known(purpose),
            digest: planned.digest(&release.id).to_string(),
            blocked: planned.blocked.as_ref().map(super::reason::block),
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
    warnings.extend(data_warnings(tables, release, environment)?);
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
