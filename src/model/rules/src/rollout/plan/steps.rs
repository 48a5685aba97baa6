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
    let checks = checks_of_bake(deploy, settings);
    let idle_checks: Vec<Gate> =
        checks.iter().copied().filter(|gate| is_split && matches!(gate, Gate::Http(_))).collect();
    let mut waves_left = plan.waves.len();
    // A worker is judged by its processes, which needs one bake.
    let is_lone_worker_wave = settings.unsplit == Some(Unsplit::NoHttp) && waves_left == 1;

    // Each region goes through all waves of the pipeline file, and begins again without traffic.
    // The plan has only the waves that add a target: with two hosts, waves of 10%, 50% and 100%
    // become two. But the file's waves also raise the traffic, and a small fleet needs those stages
    // as much as a large one. So this loop follows the file's waves. One that adds targets begins
    // the steps of the plan's next wave, and any other can only add a bake to them.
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

                // Both steps keep the weight of the wave before. The share of users rises only once
                // the new instances are healthy, and have passed the HTTP gates.
                let converge = Step { gate: Gate::Convergence, checks: Vec::new(), weight };
                let mut steps = vec![converge];
                if !idle_checks.is_empty() {
                    steps.push(Step { gate: Gate::Check, checks: idle_checks.clone(), weight });
                }
                of_waves.push(steps);
            }

            let before = weight;
            if is_split {
                let changed_share = Weight::of(changed.into(), count.into());
                weight = weight.max(weight_of_wave(input, deploy, place, changed_share));
            }

            // A bake without checks only protects the waves that follow, so the last wave does
            // without it. A wave that adds neither targets nor traffic would repeat the bake before
            // it.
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
pub(crate) fn checks_of_bake(deploy: &Deploy, settings: &Settings) -> Vec<Gate> {
    // A rollback goes to a release that was judged before. Gates would only keep users longer on
    // the release that they are fleeing from.
    if settings.unsplit == Some(Unsplit::Rollback) {
        return Vec::new();
    }

    // The judge and the gates with `compare` hold the new release against the old one, at the same
    // time and under the same conditions. That needs a split of the traffic, so they are left out
    // without one. The other gates look at the new release alone.
    //
    // A gate is known by its place in the pipeline file. The gates are therefore numbered before
    // any is left out.
    let is_split = settings.unsplit.is_none();
    let mut checks = Vec::new();
    if is_split && settings.bake > Millis(0) {
        checks.push(Gate::Analysis);
    }
    for (place, gate) in (0..).zip(&deploy.gates) {
        if gate.compare.is_some() && !is_split {
            continue;
        }
        checks.push(match gate.check() {
            GateCheck::Http { .. } => Gate::Http(place),
            GateCheck::Bound { .. } | GateCheck::Comparison(_) => Gate::Prometheus(place),
            GateCheck::Command(_) => Gate::Command(place),
        });
    }
    checks
}

/// The new release's share of traffic in the wave at index `place` of `input`. `changed` is the
/// share of targets that run the new release after that wave.
fn weight_of_wave(input: &PlanInput, deploy: &Deploy, place: usize, changed: Weight) -> Weight {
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
