//! `swell plan`: what a deploy would do. Exit code 10 if it would change something.

use super::choose;
use crate::{
    context::Context,
    failure::{Exit, Result},
    follow::short_ref,
    human,
    input::{parse, parse_optional},
};
use swell_api::rollout::{
    plan::{PlanView, PlannedWaveView},
    requests::CreatePlan,
};
use swell_client::Answer;
use swell_records::rollout::Purpose;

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
    /// Plan a rollback that keeps the running versions of secrets
    #[arg(long, requires = "rollback")]
    pub keep_secrets: bool,
}

/// Runs `swell plan`.
pub async fn run(context: &Context, args: PlanArgs) -> Result<Exit> {
    let client = context.client()?;
    let environment = match args.rollback {
        true => choose::named_environment(context, args.env),
        false => Some(choose::environment(context, &client, args.env).await?),
    };
    let release = args.release.map(|text| choose::release(&args.pipeline, &text)).transpose()?;
    let request = CreatePlan {
        pipeline: parse(&args.pipeline)?,
        environment: parse_optional(environment)?,
        release: parse_optional(release)?,
        rollback: args.rollback,
        keep_secrets: args.keep_secrets,
    };

    show(context, &choose::plan(&client, request).await?)
}

/// Prints a plan, and returns the exit code that says whether it would change something.
pub(super) fn show(
    context: &Context,
    Answer { view: plan, value }: &Answer<PlanView>,
) -> Result<Exit> {
    context.output.result(value, || text(plan))?;
    Ok(if changes_nothing(plan) { Exit::Done } else { Exit::Changes })
}

/// Whether the plan would change nothing. A rollback always changes something, because the server
/// plans a rollback to the stable release only while a rollout is in progress.
fn changes_nothing(plan: &PlanView) -> bool {
    plan.stable.as_ref() == Some(&plan.release) && plan.purpose != Purpose::Rollback
}

/// The plan as text.
fn text(plan: &PlanView) -> String {
    let subject = plan.subject.as_ref().map(|subject| format!(": {subject}")).unwrap_or_default();
    let origin = match &plan.uploaded_by {
        Some(uploader) => format!("uploaded by {uploader}, who claims"),
        None => "built from".to_owned(),
    };
    let source =
        format!("{origin} {} at {}{subject}", short_ref(&plan.git_ref), human::short(&plan.commit));
    let mut lines = vec![headline(plan), source];
    if let Some(blocked) = &plan.blocked {
        lines.push(format!("blocked: {blocked}"));
    }

    lines.extend(plan.rehearsal.clone());

    let targets = human::count(plan.total.into(), "target");
    lines.push(format!("{targets}, {} of them connected", plan.connected));
    for wave in &plan.waves {
        lines.push(wave_line(wave));
        lines.extend(wave.gates.iter().map(|gate| format!("    then {gate}")));
    }
    if !plan.checks.is_empty() {
        lines.push("gates of every bake:".to_owned());
        lines.extend(plan.checks.iter().map(|check| format!("  {check}")));
    }

    let notes =
        [&plan.warning, &plan.not_judged, &plan.sensitivity, &plan.capacity, &plan.distribution];
    lines.extend(notes.into_iter().flatten().cloned());
    lines.extend(limit_lines(plan));

    if plan.purpose == Purpose::Deploy {
        let PlanView { pipeline, environment, release, digest, .. } = plan;
        lines.push(format!(
            "deploy this plan: swell deploy {pipeline} --env {environment} --release {release} --if-plan {digest}"
        ));
    }
    lines.join("\n") + "\n"
}

fn headline(plan: &PlanView) -> String {
    let PlanView { environment, release, purpose, .. } = plan;
    let stable = plan.stable.as_deref().unwrap_or("nothing");
    if changes_nothing(plan) {
        format!(
            "{environment} already runs {release}: a {purpose} restarts nothing; `swell restart` does"
        )
    } else if stable == plan.release {
        format!(
            "{environment}: a rollback ends the rollout in progress and returns its targets to {stable}"
        )
    } else {
        format!("{environment}: {stable} -> {release} ({purpose}, {})", plan.settings.strategy)
    }
}

fn wave_line(wave: &PlannedWaveView) -> String {
    let named: Vec<&str> = wave.targets.names.iter().take(NAMED_MAX).map(String::as_str).collect();
    let more = wave.targets.count.saturating_sub(named.len() as u64);
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let region = wave.region.as_ref().map(|region| format!(" of {region}")).unwrap_or_default();
    let count = human::count(wave.targets.count, "target");
    format!("  wave {}: {count}{region}: {}{more}", wave.number, named.join(", "))
}

/// The lines about availability and duration.
fn limit_lines(PlanView { settings, timing, .. }: &PlanView) -> Vec<String> {
    let mut lines = vec![format!("at most {} unavailable at once", settings.max_unavailable)];
    if settings.in_place {
        lines.push(
            "services start in place: each target is interrupted while it is changed".to_owned(),
        );
    }
    if settings.irreversible {
        lines.push(
            "irreversible: a failing gate pauses the rollout instead of rolling back".to_owned(),
        );
    }

    let least = human::duration(timing.min_duration_ms);
    let back = human::duration(timing.min_rollback_ms);
    lines.push(format!("takes at least {least}; a rollback at least {back}"));
    lines
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::tests::fixtures::complete;

    #[test]
    fn plan_text_shows_waves_gates_limits_and_timing() {
        let plan = serde_json::json!({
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

        insta::assert_snapshot!(text(&serde_json::from_value(complete("PlanView", plan)).unwrap()), @r"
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
