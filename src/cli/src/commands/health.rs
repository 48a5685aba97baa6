//! Formats the current health of deployments, for every command that shows it. The server
//! determines the health; this module only turns it into text.

use super::or_dash;
use crate::{context::Context, follow::failed_targets, human, output::table, traffic};
use swell_api::fleet::{DeploymentView, health::HealthView, targets::TargetSet};
use swell_records::rollout::RolloutState;

/// The columns RELEASE, HEALTH and RESTARTS. Unless all targets run the stable release, each
/// release is shown with its number of targets.
pub fn columns(context: &Context, deployment: &DeploymentView) -> [String; 3] {
    let health = &deployment.health;
    // A target also counts as healthy while its old instances serve, even if the new release is not
    // ready. In that case, show how many targets are ready on each release.
    let releases = if health.healthy
        > health.versions.iter().map(|version| version.healthy).sum::<u64>()
        && !health.versions.is_empty()
    {
        let each = health.versions.iter().map(|version| {
            format!("{} ({}/{} ready)", version.release, version.healthy, version.targets)
        });
        each.collect::<Vec<_>>().join(", ")
    } else if health
        .versions
        .iter()
        .all(|version| Some(&version.release) == deployment.stable.as_ref())
    {
        or_dash(deployment.stable.clone())
    } else {
        health
            .versions
            .iter()
            .map(|version| format!("{} ({})", version.release, version.targets))
            .collect::<Vec<_>>()
            .join(", ")
    };

    let serving: u64 = health.services.iter().map(|service| service.serving).sum();
    let wanted: u64 = health.services.iter().map(|service| service.wanted).sum();
    // A release without services has no instances, so its targets are counted.
    let count = match wanted {
        0 => format!("{}/{}", health.healthy, health.total),
        _ => format!("{serving}/{wanted}"),
    };
    let state = format!("{} {count}", context.output.state(&health.state));
    [releases, state, health.restarts.to_string()]
}

/// A table of the services of `deployments`, with their instances. Empty if there are none.
pub fn services(deployments: &[DeploymentView]) -> String {
    let mut rows = Vec::new();
    for deployment in deployments {
        for service in &deployment.health.services {
            let note = match service.changing_from.zip(service.changing_to) {
                Some((from, to)) => format!(" (going from {from} to {to})"),
                None if service.scaled => " (scaled)".to_owned(),
                None => String::new(),
            };
            rows.push([
                service.name.clone(),
                deployment.environment.clone(),
                format!("{} of {}{note}", service.serving, service.wanted),
                or_dash(Some(names(&service.targets))),
                or_dash(service.data.as_ref().map(names)),
            ]);
        }
    }

    if rows.is_empty() {
        return String::new();
    }
    format!("\n{}", table(["SERVICE", "ENVIRONMENT", "INSTANCES", "TARGETS", "DATA"], rows, ""))
}

fn names(targets: &TargetSet) -> String {
    match targets.count.saturating_sub(targets.names.len() as u64) {
        0 => targets.names.join(", "),
        more => format!("{} and {more} more", targets.names.join(", ")),
    }
}

/// Formats a deployment's health, such as `shop in production is down: 0 of 6 targets healthy; …`.
pub fn sentence(DeploymentView { pipeline, environment, health, .. }: &DeploymentView) -> String {
    format!("{pipeline} in {environment} is {}: {}", health.state, health.summary)
}

/// Describes a deployment that has no release because its last rollout was rolled back. Returns the
/// sentence and that rollout's id, or `None` if another rollout is open.
pub fn failed_first_deploy(deployment: &DeploymentView) -> Option<(String, &str)> {
    let DeploymentView {
        pipeline,
        environment,
        stable: None,
        rollout: None,
        next: None,
        history,
        ..
    } = deployment
    else {
        return None;
    };

    let last = history.first().filter(|past| past.end == RolloutState::RolledBack)?;
    let text = format!(
        "{pipeline} does not run in {environment}: its first deploy, of {}, did not succeed",
        last.release
    );
    Some((text, last.rollout.as_str()))
}

fn failed_first_deploy_lines(deployment: &DeploymentView) -> Option<String> {
    let (text, rollout) = failed_first_deploy(deployment)?;
    Some(format!("{text}\n{}  details: swell why {rollout}\n", hint_line(deployment)))
}

/// The line with the deployment's remedies. Empty if it needs none.
fn hint_line(deployment: &DeploymentView) -> String {
    deployment.health.hint.iter().map(|hint| format!("  hint: {hint}\n")).collect()
}

/// A paragraph about an open rollout that cannot go on. A broken deployment has its own.
fn stuck_lines(deployment: &DeploymentView) -> String {
    let DeploymentView { pipeline, environment, health, .. } = deployment;
    let Some(rollout) = deployment.rollout.as_ref().or(deployment.next.as_ref()) else {
        return String::new();
    };
    if is_broken(deployment) || health.remedies.is_empty() {
        return String::new();
    }
    format!("\n{rollout} of {pipeline} in {environment} needs a person\n{}", hint_line(deployment))
}

/// A state that only a newer server knows may be a failure, so it counts too. So does a start that
/// has a diagnosis.
fn is_broken(deployment: &DeploymentView) -> bool {
    let health = &deployment.health;
    health.state.known().is_none_or(|state| state.is_broken()) || !health.causes.is_empty()
}

/// A line for each warning of a diagnosis, with its hint below. `subject` begins each.
pub fn warning_lines(subject: &str, health: &HealthView) -> String {
    let mut out = String::new();
    for warning in &health.warnings {
        out += &format!("warning: {subject}{}\n", warning.summary);
        out.extend(warning.hint.iter().map(|hint| format!("  hint: {hint}\n")));
    }
    out
}

fn warnings_paragraph(deployment: &DeploymentView) -> String {
    let DeploymentView { pipeline, environment, health, .. } = deployment;
    if health.warnings.is_empty() {
        return String::new();
    }
    format!("\n{}", warning_lines(&format!("{pipeline} in {environment}: "), health))
}

/// A few lines about each deployment that is broken or whose first deploy failed, to print below a
/// table.
pub fn alerts(deployments: &[DeploymentView]) -> String {
    let mut out = String::new();
    for deployment in deployments.iter().filter(|deployment| is_broken(deployment)) {
        out += &format!("\n{}\n", sentence(deployment));
        if let Some(failure) = &deployment.health.failure {
            out += &format!(
                "  {}: {}\n",
                failure.target,
                human::one_line(&failure.failure.reason, 200)
            );
        }
        out += &hint_line(deployment);
        out += &format!("  details: swell why {}\n", deployment.pipeline);
    }

    for lines in deployments.iter().filter_map(failed_first_deploy_lines) {
        out += &format!("\n{lines}");
    }
    out.extend(deployments.iter().map(stuck_lines));
    out.extend(deployments.iter().map(warnings_paragraph));
    out.extend(deployments.iter().map(watch_lines));
    out.extend(deployments.iter().map(maintenance_lines));
    out.extend(deployments.iter().map(kept_domains_lines));
    out.extend(deployments.iter().map(hold_lines));
    out.extend(deployments.iter().map(rotation_line));
    out.extend(deployments.iter().filter_map(outdated).map(|line| format!("\n{line}\n")));
    out
}

/// A paragraph for each finding of the watch over the release and its flags.
fn watch_lines(deployment: &DeploymentView) -> String {
    let DeploymentView { pipeline, environment, watch, flag_warning, .. } = deployment;
    let mut out = String::new();
    if let Some(watch) = watch.as_ref().filter(|watch| watch.is_notable()) {
        out += &format!("\n{pipeline} in {environment}: {}\n", watch.summary);
        out.extend(watch.hint.iter().map(|hint| format!("  hint: {hint}\n")));
    }
    if let Some(warning) = flag_warning {
        out += &format!("\n{pipeline} in {environment}: {}\n", warning.summary);
        out += &format!("  hint: {}\n", warning.hint);
    }
    out
}

/// A paragraph about the maintenance page. Empty if it is off.
fn maintenance_lines(deployment: &DeploymentView) -> String {
    let DeploymentView { pipeline, environment, maintenance, .. } = deployment;
    let Some(page) = maintenance else { return String::new() };
    let by = human::attribution(&page.by, Some(&page.message));
    let sentence = format!("{pipeline} is in maintenance in {environment}, {by}");
    format!("\n{sentence}\n  end it: swell maintenance off {pipeline} -e {environment}\n")
}

/// A paragraph about the domains that only gateways remember. Empty if there are none.
fn kept_domains_lines(deployment: &DeploymentView) -> String {
    let DeploymentView { pipeline, environment, kept_domains, .. } = deployment;
    if *kept_domains == 0 {
        return String::new();
    }
    let domains = human::count(*kept_domains as u64, "domain");
    let sentence = format!("The restored backup lacks {domains} of {pipeline} in {environment}");
    format!(
        "\n{sentence}\n  hint: add each again before its certificate expires: swell domain ls\n"
    )
}

/// A paragraph about rotated secrets that are not rolled out yet. Empty if there are none.
fn rotation_line(deployment: &DeploymentView) -> String {
    let DeploymentView { pipeline, environment, queued_secrets, .. } = deployment;
    if queued_secrets.is_empty() {
        return String::new();
    }
    let secrets = queued_secrets.join(", ");
    format!("\nThe rotation of {secrets} waits for the rollouts of {pipeline} in {environment}\n")
}

/// A sentence about the targets that wait for a restart with a changed setting, if there are any.
pub(super) fn outdated(deployment: &DeploymentView) -> Option<String> {
    let DeploymentView { pipeline, environment, outdated_targets, .. } = deployment;
    let targets = human::count(*outdated_targets, "target");
    let setting = deployment.outdated_setting.as_deref().unwrap_or("setting");
    (*outdated_targets > 0).then(|| {
        format!(
            "{pipeline} in {environment} has an old {setting} on {targets}; if no rollout or \
             restart is running, run `swell restart {pipeline} -e {environment}`"
        )
    })
}

/// A paragraph about the hold on automatic deploys. Empty if there is no hold.
fn hold_lines(DeploymentView { pipeline, environment, hold, .. }: &DeploymentView) -> String {
    let Some(hold) = hold else { return String::new() };
    let by = human::attribution(&hold.by, hold.why.as_deref());
    let sentence = format!("Automatic deploys of {pipeline} to {environment} are on hold, {by}");
    format!("\n{sentence}\n  resume them: swell hold lift {pipeline} -e {environment}\n")
}

/// The health of a deployment with its releases, and the evidence of its first failure.
pub fn explanation(deployment: &DeploymentView, now_ms: u64) -> String {
    if let Some(lines) = failed_first_deploy_lines(deployment) {
        return lines;
    }
    let DeploymentView { pipeline, environment, health, .. } = deployment;
    let mut out = sentence(deployment) + "\n";
    if let Some(detached) = &deployment.detached {
        out += &format!("  detached: {}\n", detached.summary);
    }
    out += &hint_line(deployment);
    for cause in health.causes.iter().skip(1) {
        out += &format!("  also: {}\n", cause.summary);
    }
    out += &warning_lines("", health);
    out += watch_lines(deployment).trim_start();
    out += maintenance_lines(deployment).trim_start();
    out += hold_lines(deployment).trim_start();
    for version in &health.versions {
        out += &format!(
            "  {} on {}, {} healthy\n",
            version.release,
            human::count(version.targets, "target"),
            version.healthy
        );
    }

    let split = deployment.split.as_ref().and_then(|split| {
        if traffic::is_on_trial(split) {
            Some(traffic::sentence(split))
        } else {
            traffic::warm(split, now_ms)
        }
    });
    out.extend(
        traffic::recent(deployment).into_iter().chain(split).map(|line| format!("  {line}\n")),
    );
    for rollout in deployment.rollout.iter().chain(&deployment.next) {
        out += &format!("  open rollout: swell why {rollout}\n");
    }

    if let Some(failure) = &health.failure {
        out += &failed_targets(std::slice::from_ref(failure));
        out += &format!(
            "  more output: swell logs {pipeline} --env {environment} --target {}\n",
            failure.target
        );
    }
    out
}
