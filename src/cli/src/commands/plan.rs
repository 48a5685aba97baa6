//! `swell plan`: what a deploy would do. Exit code 10 if it would change something.

use std::fmt::Write as _;

use serde_json::json;

use super::{body, choose};
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::short_ref,
    human, views,
};
use swell_api::plan::PlanView;
use swell_model::rollout::Purpose;

/// How many targets of a wave are listed by name.
const NAMED_MAX: usize = 8;

/// `swell plan PIPELINE`
#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    /// Name of the pipeline
    pub pipeline: String,
    /// Environment to plan for [default: the only one]
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Release to plan for, as shop@12 or 12 [default: the newest of the default branch]
    #[arg(long, value_name = "RELEASE")]
    pub release: Option<String>,
    /// Plan a rollback
    #[arg(long)]
    pub rollback: bool,
}

/// Runs `swell plan`.
pub async fn run(context: &Context, args: PlanArgs) -> Result<Exit> {
    let client = context.client()?;
    let environment = match args.rollback {
        true => choose::named_environment(context, args.env),
        false => Some(choose::environment(context, &client, args.env).await?),
    };
    let release = args.release.map(|text| choose::release(&args.pipeline, &text)).transpose()?;
    let request = body([
        ("pipeline", Some(json!(args.pipeline))),
        ("environment", environment.map(Into::into)),
        ("release", release.map(Into::into)),
        ("rollback", args.rollback.then(|| true.into())),
    ]);

    let value = choose::plan(&client, request).await?;
    let plan: PlanView = views::read(&value)?;
    context.output.result(&value, || text(&plan))?;
    Ok(if changes_nothing(&plan) { Exit::Done } else { Exit::Changes })
}

/// Whether the plan would change nothing. A rollback always changes something, because the server
/// plans a rollback to the stable release only while a rollout is in progress.
fn changes_nothing(plan: &PlanView) -> bool {
    plan.stable.as_ref() == Some(&plan.release) && plan.purpose != Purpose::Rollback
}

/// The plan as text.
fn text(plan: &PlanView) -> String {
    let mut out = String::new();
    // Writing to a String cannot fail.
    let mut put =
        |line: std::fmt::Arguments<'_>| out.write_fmt(format_args!("{line}\n")).unwrap_or_default();
    let stable = plan.stable.as_deref().unwrap_or("nothing");
    if changes_nothing(plan) {
        put(format_args!(
            "{} already runs {}: a {} restarts nothing; `swell restart` does",
            plan.environment,
            plan.release,
            plan.purpose.name()
        ));
    } else if stable == plan.release {
        put(format_args!(
            "{}: a rollback ends the rollout in progress and returns its targets to {stable}",
            plan.environment
        ));
    } else {
        put(format_args!(
            "{}: {stable} -> {} ({}, {})",
            plan.environment,
            plan.release,
            plan.purpose.name(),
            views::name(plan.settings.strategy)
        ));
    }

    let subject = plan.subject.as_ref().map(|subject| format!(": {subject}")).unwrap_or_default();
    put(format_args!(
        "built from {} at {}{subject}",
        short_ref(&plan.git_ref),
        human::short(&plan.commit)
    ));
    if let Some(blocked) = &plan.blocked {
        put(format_args!("blocked: {blocked}"));
    }

    put(format_args!(
        "{}, {} of them connected",
        human::count(plan.total.into(), "target"),
        plan.connected
    ));
    for wave in &plan.waves {
        let named: Vec<&str> =
            wave.targets.names.iter().take(NAMED_MAX).map(String::as_str).collect();
        let more = wave.targets.count.saturating_sub(named.len() as u64);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let region = wave.region.as_ref().map(|region| format!(" of {region}")).unwrap_or_default();
        let count = human::count(wave.targets.count, "target");
        put(format_args!("  wave {}: {count}{region}: {}{more}", wave.number, named.join(", ")));
        for gate in &wave.gates {
            put(format_args!("    then {gate}"));
        }
    }

    if !plan.checks.is_empty() {
        put(format_args!("gates of every bake:"));
    }
    for check in &plan.checks {
        put(format_args!("  {check}"));
    }
    for sentence in
        [&plan.warning, &plan.not_judged, &plan.sensitivity, &plan.capacity, &plan.distribution]
            .into_iter()
            .flatten()
    {
        put(format_args!("{sentence}"));
    }

    let settings = &plan.settings;
    put(format_args!("at most {} unavailable at once", settings.max_unavailable));
    if settings.in_place {
        put(format_args!(
            "services start in place: each target is interrupted while it is changed"
        ));
    }
    if settings.irreversible {
        put(format_args!(
            "irreversible: a failing gate pauses the rollout instead of rolling back"
        ));
    }

    let timing = &plan.timing;
    let least = human::duration(timing.min_duration_ms);
    let back = human::duration(timing.min_rollback_ms);
    put(format_args!("takes at least {least}; a rollback at least {back}"));
    if plan.purpose == Purpose::Deploy {
        let pipeline = &plan.pipeline;
        let environment = &plan.environment;
        put(format_args!(
            "deploy this plan: swell deploy {pipeline} --env {environment} --release {} --if-plan {}",
            plan.release, plan.digest
        ));
    }
    out
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::tests::fixtures::complete;

    #[test]
    fn plan_text_shows_waves_gates_limits_and_timing() {
        let plan = json!({
            "pipeline": "shop", "environment": "production", "release": "shop@12", "stable": "shop@11", "purpose": "deploy",
            "digest": "sha256:ab", "blocked": "the environment is frozen by ada: audit", "total": 6, "connected": 5,
            "git_ref": "refs/heads/main", "commit": "0123abc", "subject": "Fix the cart",
            "waves": [
                { "number": 1, "targets": { "count": 1, "names": ["web-3"] }, "gates": ["convergence: healthy within 1m40s", "bake: healthy for 5m"] },
                { "number": 2, "targets": { "count": 5, "names": ["web-1", "web-2"] }, "gates": ["convergence: healthy within 5m"] },
            ],
            "checks": ["prometheus: `up` must be above 0"], "capacity": "Service web runs twice",
            "settings": { "strategy": "canary", "max_unavailable": 1 },
            "timing": { "min_duration_ms": 400_000, "min_rollback_ms": 12_000 },
        });

        insta::assert_snapshot!(text(&views::read(&complete("PlanView", plan)).unwrap()), @r"
        production: shop@11 -> shop@12 (deploy, canary)
        built from main at 0123abc: Fix the cart
        blocked: the environment is frozen by ada: audit
        6 targets, 5 of them connected
          wave 1: 1 target: web-3
            then convergence: healthy within 1m40s
            then bake: healthy for 5m
          wave 2: 5 targets: web-1, web-2 and 3 more
            then convergence: healthy within 5m
        gates of every bake:
          prometheus: `up` must be above 0
        Service web runs twice
        at most 1 unavailable at once
        takes at least 6m40s; a rollback at least 12s
        deploy this plan: swell deploy shop --env production --release shop@12 --if-plan sha256:ab
        ");
    }
}
