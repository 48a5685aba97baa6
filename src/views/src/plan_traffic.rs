//! The sentences of a plan about its steps, its checks, the capacity that it needs and what the
//! judge can detect. The functions are pure and read no state.

use swell_analysis::{Figures, REQUESTS_MIN, Shares, Weight, detectable_error_rate};
use swell_api::{
    reason,
    traffic::judgment::{bounds, forbidden, percent},
};
use swell_pipeline_file::{AnalysisMode, Deploy, GateCheck, Inconclusive, OnFailure};
use swell_records::{
    gate::Gate,
    release::Release,
    rollout::{Settings, plan::PlannedWave, state::Step},
};
use swell_rules::rollout::{checks::OVERTIME, planning::PlannedRollout};
use swell_values::{ids::EnvironmentName, units::Millis};
use swell_wire::routing::traffic::RECENT_WINDOW;

/// Describes a step of `wave`, whose targets must become healthy within `deadline`.
pub fn step(step: &Step, wave: &PlannedWave, deadline: Millis, settings: &Settings) -> String {
    let deadline = reason::rounded(deadline);
    let mut text = match (step.gate, wave.max_failures) {
        (Gate::Convergence, 0) => format!("convergence: healthy within {deadline}"),
        (Gate::Convergence, most) => format!(
            "convergence: healthy within {deadline}, all but {most} of those changed by then"
        ),
        (Gate::Bake, _) if settings.ends_by_evidence => {
            format!("bake: healthy until there is enough evidence, for at most {}", settings.bake)
        }
        (Gate::Bake, _) => format!("bake: healthy for {}", settings.bake),
        (Gate::Before, _) => {
            return "before: the task succeeds, unless it has for this build".to_owned();
        }
        (Gate::Fetch, _) => "fetch: all targets have the release".to_owned(),
        (Gate::StopWorkers, _) => "stop-workers: the old workers and jobs stop".to_owned(),
        (Gate::Hold, _) => "hold: the old release stops, and gateways hold requests".to_owned(),
        (Gate::After, _) => "after: the task succeeds".to_owned(),
        (gate, _) => format!("{}: healthy", gate.name()),
    };

    if settings.unsplit.is_none() {
        text += &format!(", at {} of the traffic", step.weight);
    }
    if step.gate == Gate::Bake
        && let Some(why) = swell_api::traffic::watch::fitted_because(settings)
    {
        text += &format!(", because {why}");
    }
    if !step.checks.is_empty() {
        let mut names: Vec<&str> = step.checks.iter().map(|check| check.name()).collect();
        names.sort_unstable();
        names.dedup();
        text += &format!("; gates: {}", names.join(", "));
    }
    text
}

/// Describes each gate that runs during a bake.
pub fn checks(
    planned: &PlannedRollout,
    deploy: &Deploy,
    release: &Release,
    environment: &EnvironmentName,
) -> Vec<String> {
    let Some((_, bake)) = first_bake(planned) else { return Vec::new() };
    let text = |check: &Gate| match if let Gate::Command(place) = check {
        Some(*place)
    } else {
        check.place()
    } {
        Some(place) => {
            deploy.gates.get(usize::from(place)).map(|gate| of_file(gate, release, environment))
        }
        None => Some(analysis(&planned.settings, bake)),
    };
    bake.checks.iter().filter_map(text).collect()
}

fn analysis(Settings { analysis, .. }: &Settings, bake: &Step) -> String {
    let effect = match (analysis.mode, analysis.inconclusive) {
        (AnalysisMode::Shadow, _) => "; in shadow mode the verdict is only recorded",
        (_, Inconclusive::Pause) => "; too few requests pause the rollout",
        _ => "",
    };
    let errors = analysis.error_rate;
    let latency = analysis.p99;
    let limits = format!("{errors} times the old one's error rate, or {latency} times its latency");
    if bake.weight == Weight::ALL {
        return format!(
            "analysis: some users go back for a comparison if the new release has {limits}{effect}"
        );
    }
    format!("analysis: the new release fails at {limits}{effect}")
}

fn of_file(
    gate: &swell_pipeline_file::Gate,
    release: &Release,
    environment: &EnvironmentName,
) -> String {
    let query = gate.query(&release.id, environment);
    let condition = match gate.check() {
        GateCheck::Command(command) => format!("command: `{}` must succeed", command.join(" ")),
        GateCheck::Http { path, success } => {
            format!("http: {success} of the requests for {path} must succeed")
        }
        GateCheck::Comparison(compare) => format!(
            "prometheus: `{query}` must not be {} than for the old release",
            forbidden(compare)
        ),
        GateCheck::Bound { below, above } => {
            format!("prometheus: `{query}` must be {}", bounds(below, above))
        }
    };
    condition
        + if gate.on_failure() == OnFailure::Pause { "; a failure pauses the rollout" } else { "" }
}

fn first_bake(planned: &PlannedRollout) -> Option<(&PlannedWave, &Step)> {
    planned
        .plan
        .waves
        .iter()
        .find_map(|wave| Some((wave, wave.steps.iter().find(|step| step.gate == Gate::Bake)?)))
}

/// Says which services run both releases at once, where, and for how long. Returns `None` if
/// traffic is not split. `old` is the stable release.
pub fn capacity(
    planned: &PlannedRollout,
    deploy: &Deploy,
    new: &Release,
    old: &Release,
) -> Option<String> {
    let is_in_old = |name| old.file.service.get(name).is_some_and(|service| service.can_be_split());
    let twice = new
        .file
        .service
        .iter()
        .filter(|(name, service)| service.can_be_split() && is_in_old(*name));
    let twice: Vec<&str> = twice.map(|(name, _)| name.as_str()).collect();
    let services = match twice.as_slice() {
        [one] => format!("Service {one} runs"),
        several => format!("Services {} run", several.join(", ")),
    };
    let targets = match planned.plan.total {
        1 => "1 target".to_owned(),
        total => format!("up to {total} targets"),
    };
    let until = match deploy.keep_warm {
        Millis(0) => "the rollout ends".to_owned(),
        warm => format!("{warm} after the rollout ends"),
    };
    let text = format!("{services} twice on {targets}: {} keeps running until {until}", old.id);
    planned.settings.unsplit.is_none().then_some(text)
}

/// Says what the first bake can detect if traffic stays as it was in the last minute. Returns
/// `None` if no bake judges traffic.
pub fn sensitivity(planned: &PlannedRollout, recent: Figures) -> Option<String> {
    let (wave, bake) =
        first_bake(planned).filter(|(_, bake)| bake.checks.contains(&Gate::Analysis))?;
    let Settings { analysis, bake: duration, .. } = &planned.settings;
    let of_region = planned.plan.waves.iter().filter(|other| other.region == wave.region);
    let in_region: u64 = of_region.map(|other| other.targets.len()).sum();
    let shares = Shares { weight: bake.weight, paired: Weight::of(wave.targets.len(), in_region) };
    let per_ms = recent.requests as f64 / RECENT_WINDOW.0 as f64;

    // Assume that a region's share of the requests equals its share of the targets.
    let per_ms_in_region = per_ms * Weight::of(in_region, planned.plan.total.into()).as_f64();
    let old_rate = recent.errors as f64 / recent.requests.max(1) as f64;
    let found_in = |ms: u64| {
        detectable_error_rate(
            (per_ms_in_region * ms as f64) as u64,
            old_rate,
            shares,
            analysis.limits(),
        )
    };

    let at = match recent.requests {
        0 => "Without requests, as in the last minute".to_owned(),
        1 => "At 1 request a minute".to_owned(),
        count if per_ms < 0.002 => format!("At {count} requests a minute"),
        _ => format!("At {:.0} requests a second", per_ms * 1000.0),
    };
    let outcome = match found_in(duration.0) {
        Some(rate) if rate < 1.0 => {
            format!("finds a release that fails {} of its requests", percent(rate.max(0.001)))
        }
        Some(_) => "is unlikely to find a release that fails requests".to_owned(),
        None if found_in(duration.0 + OVERTIME.0).is_some() => {
            format!(
                "takes up to {OVERTIME} longer, until the new release has had the {REQUESTS_MIN} requests that the judge needs"
            )
        }
        None => {
            let then =
                if analysis.inconclusive == Inconclusive::Pause { "pauses" } else { "goes on" };
            format!(
                "will not be judged, because the new release needs {REQUESTS_MIN} requests; the rollout then {then}"
            )
        }
    };
    Some(format!("{at}, the first bake {outcome}"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::{release::release_key, rollout::Purpose};
    use swell_rules::{
        rollout::planning::planned,
        testing::{FILE, World},
    };
    use swell_values::testing::name;

    use super::*;

    #[test]
    fn plan_says_what_is_checked_what_runs_twice_and_what_the_judge_can_see() {
        let gates = r#"gates = [{ http = "/deep", success = "99.5%" }, { prometheus = "max(depth)", below = 1000 }]"#;
        let (mut world, file) = World::with_fleet(6, &format!("{FILE}{gates}\n"));
        let old = world.deployed(1, &file);
        let new = world.release(2, &file);
        let environment = name("production");
        let planned = planned(&world.tables, &environment, &new, Purpose::Deploy).unwrap();
        let [old, new]: [Release; 2] = [old, new].map(|id| world.get(release_key(&id)));
        let deploy = file.deploy_to(&environment);

        let (wave, bake) = first_bake(&planned).unwrap();
        assert_eq!(
            step(bake, wave, Millis(0), &planned.settings),
            "bake: healthy for 10s, at 5% of the traffic; gates: analysis, http, prometheus"
        );
        assert_eq!(
            checks(&planned, &deploy, &new, &environment)[1..],
            [
                "http: 99.5% of the requests for /deep must succeed",
                "prometheus: `max(depth)` must be below 1000"
            ]
        );
        assert_eq!(
            capacity(&planned, &deploy, &new, &old).unwrap(),
            "Service web runs twice on up to 6 targets: shop@1 keeps running until 10m after the rollout ends"
        );
        let seen =
            |requests| sensitivity(&planned, Figures { requests, ..Figures::default() }).unwrap();
        assert!(
            seen(60_000).starts_with(
                "At 1000 requests a second, the first bake finds a release that fails"
            )
        );
        assert!(
            seen(2400).starts_with("At 40 requests a second, the first bake takes up to 1m longer")
        );
        assert!(seen(10).starts_with("At 10 requests a minute, the first bake will not be judged"));
    }
}
