//! Plans the steps of each wave: which gates must pass in which order, and how much traffic the new
//! release gets during each step.

use swell_analysis::Weight;
use swell_pipeline_file::{Deploy, GateCheck, Strategy};
use swell_records::{
    gate::Gate,
    rollout::{Settings, Unsplit, plan::Plan, state::Step},
};
use swell_values::units::Millis;

use super::{PlanInput, bounds};

/// The maximum traffic of a first step, 5%, unless the pipeline file sets another share.
const FIRST_WEIGHT_MAX: Weight = Weight(50_000);

/// Gives each wave its steps. `input` must be the input that the plan was made from. Its
/// targets are ignored.
///
/// Every wave converges and then bakes. The last wave bakes only if its traffic is judged or
/// the pipeline file has a gate. A wave in the file may add traffic but no target, as happens
/// with one or two hosts. Such a wave becomes an additional bake of the previous wave. The
/// `before` and `after` tasks of a deploy are the first and the last step.
pub fn set_steps(plan: &mut Plan, input: &PlanInput, deploy: &Deploy, settings: &Settings) {
    let is_split = settings.unsplit.is_none();
    let bakes = settings.bake > Millis(0);
    let checks = checks(deploy, settings);
    let idle_checks: Vec<Gate> =
        checks.iter().copied().filter(|gate| is_split && matches!(gate, Gate::Http(_))).collect();
    let mut waves_left = plan.waves.len();
    // A worker is judged by its processes, which needs one bake.
    let is_lone_worker_wave = settings.unsplit == Some(Unsplit::NoHttp) && waves_left == 1;

    for waves in plan.waves.chunk_by_mut(|one, next| one.region == next.region) {
        let count: u32 = waves.iter().map(|wave| wave.targets.len() as u32).sum();
        let mut of_waves: Vec<Vec<Step>> = Vec::new();
        let mut changed = 0;
        let mut weight = Weight::ZERO;
        for (place, bound) in bounds(input, count).into_iter().enumerate() {
            let adds_targets = bound > changed;
            if adds_targets {
                changed = bound;
                waves_left = waves_left.saturating_sub(1);
                let converge = Step { gate: Gate::Convergence, checks: Vec::new(), weight };
                let check = Step { gate: Gate::Check, checks: idle_checks.clone(), weight };
                of_waves.push(
                    [converge]
                        .into_iter()
                        .chain((!idle_checks.is_empty()).then_some(check))
                        .collect(),
                );
            }

            let before = weight;
            if is_split {
                weight = weight.max(traffic(
                    input,
                    deploy,
                    place,
                    Weight::of(changed.into(), count.into()),
                ));
            }

            let is_watched = !checks.is_empty() || bakes && (waves_left > 0 || is_lone_worker_wave);
            if is_watched
                && (adds_targets || bakes && weight > before)
                && let Some(steps) = of_waves.last_mut()
            {
                steps.push(Step { gate: Gate::Bake, checks: checks.clone(), weight });
            }
        }
        for (wave, steps) in waves.iter_mut().zip(of_waves) {
            wave.steps = steps;
        }
    }

    if settings.unsplit == Some(Unsplit::Rollback) {
        return;
    }
    if let Some(first) = plan.waves.first_mut()
        && deploy.before.is_some()
    {
        first
            .steps
            .insert(0, Step { gate: Gate::Before, checks: Vec::new(), weight: Weight::ZERO });
    }
    if let Some(last) = plan.waves.last_mut()
        && deploy.after.is_some()
    {
        let weight = last.steps.last().map_or(Weight::ZERO, |step| step.weight);
        last.steps.push(Step { gate: Gate::After, checks: Vec::new(), weight });
    }
}

/// The gates that run during every bake.
fn checks(deploy: &Deploy, settings: &Settings) -> Vec<Gate> {
    if settings.unsplit == Some(Unsplit::Rollback) {
        return Vec::new();
    }
    let is_split = settings.unsplit.is_none();
    let of_file = (0..).zip(&deploy.gates).filter(|(_, gate)| is_split || gate.compare.is_none());
    let of_file = of_file.map(|(place, gate)| match gate.check() {
        GateCheck::Http { .. } => Gate::Http(place),
        GateCheck::Bound { .. } | GateCheck::Comparison(_) => Gate::Prometheus(place),
        GateCheck::Command(_) => Gate::Command(place),
    });
    (is_split && settings.bake > Millis(0))
        .then_some(Gate::Analysis)
        .into_iter()
        .chain(of_file)
        .collect()
}

/// The new release's share of traffic in the wave at index `place` of `input`. `changed` is the
/// share of targets that run the new release after that wave.
fn traffic(input: &PlanInput, deploy: &Deploy, place: usize, changed: Weight) -> Weight {
    if input.strategy == Strategy::BlueGreen {
        return Weight::ALL;
    }
    let in_file = place
        .checked_sub(input.policy_wave.iter().len())
        .and_then(|place| deploy.traffic.get(place));
    // The other half of the changed targets' traffic is the control group.
    let half = Weight(changed.0.div_ceil(2));
    match in_file {
        Some(share) => Weight(share.0 * 100).min(changed),
        None if place == 0 => half.min(FIRST_WEIGHT_MAX),
        None => half,
    }
}
