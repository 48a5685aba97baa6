//! The sentence that says what a rollout will do next automatically. It depends only on the
//! rollout's plan and position.

use swell_records::{
    gate::Gate,
    rollout::{Rollout, RolloutState},
};

use crate::traffic::percent;

/// Describes the rollout's next automatic step. Returns `None` once the rollout has ended.
pub fn next_step(rollout: &Rollout) -> Option<String> {
    let release = &rollout.release;
    match rollout.state {
        state if state.is_end() => return None,
        RolloutState::Blocked if rollout.clearance.only_rehearses => {
            return Some("It ends after its rehearsal, and deploys nothing.".to_owned());
        }
        RolloutState::Blocked => return Some("It begins as soon as nothing blocks it.".to_owned()),
        RolloutState::RollingBack => {
            let goal = match &rollout.stable {
                Some(stable) => format!("return to {stable}"),
                None if rollout.settings.has_predecessor(None) => {
                    "return to what they ran".to_owned()
                }
                None => "are stopped".to_owned(),
            };
            return Some(format!("The changed targets {goal}."));
        }
        _ => {}
    }

    let waves = &rollout.plan.waves;
    let condition = match rollout.gate {
        Gate::Fetch => "Once all targets have the release",
        Gate::StopWorkers | Gate::Hold => "Once they have stopped",
        Gate::Convergence => "Once its targets are healthy",
        Gate::Before | Gate::After => "If the task succeeds",
        Gate::Bake => "If the bake passes",
        _ => "If the checks pass",
    };
    let skips_bakes = rollout.clearance.bakes_skipped.is_some();
    let mut later = waves.get(rollout.wave as usize)?.steps.iter().skip(rollout.step as usize + 1);

    let then = match later.find(|step| !skips_bakes || step.gate != Gate::Bake) {
        Some(step) if step.gate == Gate::Bake && rollout.settings.unsplit.is_none() => {
            format!(
                "{release} bakes for {} with {}% of the traffic",
                rollout.settings.bake,
                percent(step.weight)
            )
        }
        Some(step) if step.gate == Gate::Bake => {
            format!("{release} bakes for {}", rollout.settings.bake)
        }
        Some(step) if step.gate == Gate::Convergence => {
            "the first targets get the release".to_owned()
        }
        Some(step) if step.gate == Gate::StopWorkers => "the old workers and jobs stop".to_owned(),
        Some(step) if step.gate == Gate::Hold => {
            "the old services stop, and gateways hold their requests".to_owned()
        }
        Some(step) if step.gate == Gate::Before => "the migration runs".to_owned(),
        Some(step) if step.gate == Gate::After => "the `after` task runs".to_owned(),
        Some(_) => "they are checked".to_owned(),
        None if rollout.wave as usize + 1 < waves.len() => {
            format!("wave {} of {} begins", rollout.wave + 2, waves.len())
        }
        None => format!("{release} becomes the stable release"),
    };
    Some(format!("{condition}, {then}."))
}
