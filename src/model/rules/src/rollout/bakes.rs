//! Fits a rollout's bakes to its traffic, so that it waits only where waiting can teach something.
//! A pipeline file that sets its own pace is followed as it is, unless the old release is down.

use swell_analysis::Weight;
use swell_pipeline_file::{Deploy, Inconclusive, Strategy};
use swell_records::{
    failing_requests::LastMinute,
    fleet::Environment,
    gate::Gate,
    rollout::{
        Deployment, RolloutHead, Settings, Unsplit,
        plan::Plan,
        state::{BakeFit, Step},
    },
    tables::{ReadTables, TablesError},
};
use swell_values::units::Millis;

use super::{
    plan::{PlanInput, steps::set_steps},
    processes::is_baking,
};
use crate::workload::outage::{fails_most, is_down};

/// The most targets of an environment whose bakes follow its traffic.
const SMALL_TARGETS_MAX: u32 = 3;
/// With fewer requests a minute, five minutes at 5% bring the judge too few of them.
const BUSY_REQUESTS_MIN: u64 = 200;
/// With fewer than this, a bake would mostly wait for the new release's first request.
const QUIET_REQUESTS_MIN: u64 = 4;

/// What the bakes of a deploy depend on, besides its plan.
pub(super) struct Circumstances<'a> {
    pub environment: &'a Environment,
    pub deployment: Option<&'a Deployment>,
    pub deploy: &'a Deploy,
    /// Whether the release has a service without HTTP, which only a bake can judge.
    pub has_workers: bool,
    /// The requests of the last minute. None if they are not known.
    pub recent: Option<LastMinute>,
}

/// Gives `plan`, which was made from `input`, the steps that fit the circumstances.
pub(super) fn plan_steps<T: ReadTables>(
    tables: &T,
    plan: &mut Plan,
    input: &PlanInput,
    settings: &mut Settings,
    circumstances: &Circumstances<'_>,
) -> Result<(), TablesError> {
    let Circumstances { environment, deployment, deploy, recent, .. } = circumstances;
    let is_rescue = match deployment {
        Some(deployment) if settings.unsplit.is_none() => is_down(tables, deployment, *recent)?,
        _ => false,
    };
    if !is_rescue {
        set_steps(plan, input, deploy, settings);
        return fit(tables, plan, settings, circumstances);
    }

    // A canary protects the users of the old release, and this one serves none.
    settings.unsplit = Some(Unsplit::OldRelease);
    if deploy.gates.is_empty() {
        settings.fit = Some(BakeFit::Outage);
        settings.bake = environment.policy.min_bake.unwrap_or_default();
    }
    set_steps(plan, input, deploy, settings);
    Ok(())
}

/// Shortens the bakes in `settings`, and removes those from `plan` that would teach nothing.
fn fit<T: ReadTables>(
    tables: &T,
    plan: &mut Plan,
    settings: &mut Settings,
    circumstances: &Circumstances<'_>,
) -> Result<(), TablesError> {
    let Circumstances { environment, deployment, deploy, recent, .. } = circumstances;
    let is_exempt = matches!(settings.unsplit, Some(Unsplit::Rollback | Unsplit::Detached));
    if is_exempt || deploy.strategy == Strategy::Rolling || deploy.sets_pace() {
        return Ok(());
    }

    // Where traffic is split, the judge sees for itself whether the release ends an outage.
    if let Some(deployment) = deployment
        && deployment.stable.is_some()
        && settings.unsplit.is_some()
        && (fails_most(*recent) || is_down(tables, deployment, *recent)?)
    {
        settings.fit = Some(BakeFit::Outage);
    } else if is_small(plan) {
        settings.fit = fit_of_small_site(settings, *recent);
        settings.ends_by_evidence = may_rely_on_probation(settings, deploy);
    }
    let Some(fit) = settings.fit else { return Ok(()) };

    let policy = &environment.policy;
    let bake = Millis::from_secs(match fit {
        BakeFit::FirstDeploy => 0,
        BakeFit::Outage => 15,
        BakeFit::Idle if settings.ends_by_evidence && !circumstances.has_workers => 0,
        BakeFit::Idle => 60,
        BakeFit::Quiet => 300,
    });
    settings.bake = bake.max(policy.min_bake.unwrap_or_default());

    if settings.bake == Millis(0) {
        keep_bakes(plan, |_| false);
    } else if fit == BakeFit::Outage || policy.max_first_wave.is_some() {
        // Every step stays.
    } else if policy.min_bake.is_some_and(|least| least > Millis(0)) {
        keep_bakes(plan, |_| true);
    } else if settings.unsplit.is_some() {
        keep_bakes(plan, |wave| wave == 0);
    } else {
        let waves = plan.waves.len();
        keep_bakes(plan, |wave| wave + 1 == waves);
    }
    Ok(())
}

fn is_small(plan: &Plan) -> bool {
    plan.total <= SMALL_TARGETS_MAX && plan.waves.iter().all(|wave| wave.region.is_none())
}

/// None for a busy site, and if the traffic is not known.
fn fit_of_small_site(settings: &Settings, recent: Option<LastMinute>) -> Option<BakeFit> {
    match (settings.unsplit, recent.map(|minute| minute.requests)) {
        (Some(Unsplit::FirstDeploy), _) => Some(BakeFit::FirstDeploy),
        (Some(Unsplit::NoHttp), _) | (_, Some(..QUIET_REQUESTS_MIN)) => Some(BakeFit::Idle),
        (_, Some(..BUSY_REQUESTS_MIN)) => Some(BakeFit::Quiet),
        _ => None,
    }
}

/// Whether what a short bake misses can be left to the watch. That cannot take back an irreversible
/// release, or one with an `after` task. And a team that wants to be asked about a release that was
/// not judged gets the whole bake first.
fn may_rely_on_probation(settings: &Settings, deploy: &Deploy) -> bool {
    !settings.irreversible
        && deploy.after.is_none()
        && settings.analysis.inconclusive != Inconclusive::Pause
}

/// Whether `rollout` is in a bake that its evidence may still shorten.
pub(super) fn may_end_early(rollout: &RolloutHead) -> bool {
    rollout.settings.ends_by_evidence
        && is_baking(rollout)
        && rollout.clearance.shortened_bake.is_none()
}

/// Keeps only the last bake of each wave whose index `bakes`. The release gets users only in a
/// bake, so the other steps get the share of the bake before them.
fn keep_bakes(plan: &mut Plan, bakes: impl Fn(usize) -> bool) {
    let mut weight = Weight::ZERO;
    for (index, wave) in plan.waves.iter_mut().enumerate() {
        let last = wave.steps.iter().rposition(|step| step.gate == Gate::Bake);
        for (place, step) in std::mem::take(&mut wave.steps).into_iter().enumerate() {
            if step.gate != Gate::Bake {
                wave.steps.push(Step { weight, ..step });
            } else if Some(place) == last && bakes(index) {
                weight = step.weight;
                wave.steps.push(step);
            }
        }
    }
}
