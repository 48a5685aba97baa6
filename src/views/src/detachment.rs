//! Explains how a detached deployment differs from its targets.

use swell_api::{fleet::detachment::DetachmentView, reason::targets};
use swell_records::restore::RestoreRejection;
use swell_rules::detachment::{Comparison, Difference, StoppedJobs};
use swell_values::ids::{DeploymentId, ReleaseId};

/// The view of a detached deployment.
pub fn detachment_view(comparison: &Comparison) -> DetachmentView {
    let backup = comparison.recorded.as_ref().map(ReleaseId::to_string);
    let mut phrases =
        vec![format!("the backup says {}", backup.as_deref().unwrap_or("that nothing runs"))];
    for (release, sample) in &comparison.running {
        phrases.push(format!("{release} runs on {}", targets(sample)));
    }
    if comparison.running.is_empty() {
        phrases.push("no target reports it".to_owned());
    }
    phrases.extend(comparison.differences.iter().filter_map(phrase));

    DetachmentView {
        backup,
        running: comparison.running.iter().map(|(release, _)| release.to_string()).collect(),
        summary: phrases.join("; "),
        hint: hint(comparison),
    }
}

/// Says which scheduled jobs do not run. `None` if there are none.
pub(crate) fn stopped_jobs(comparison: &Comparison) -> Option<String> {
    Some(match &comparison.stopped_jobs {
        StoppedJobs::Known(names) => match names.as_slice() {
            [] => return None,
            [only] => format!("its scheduled job `{only}` does not run"),
            _ => format!("its scheduled jobs `{}` do not run", names.join("`, `")),
        },
        StoppedJobs::Unknown if comparison.deployment.pipeline.is_accessory() => {
            "it runs no scheduled dumps or other jobs".to_owned()
        }
        StoppedJobs::Unknown => "it runs no scheduled jobs".to_owned(),
    })
}

fn phrase(difference: &Difference) -> Option<String> {
    Some(match difference {
        Difference::Releases | Difference::Deploy => return None,
        Difference::Silent(sample) => format!("no report yet from {}", targets(sample)),
        Difference::Strangers(sample) => {
            format!("gateways route to {}, unknown to the backup", targets(sample))
        }
        Difference::Outside(sample) => {
            format!("the environment lacks {}, where a deploy would stop it", targets(sample))
        }
        Difference::Absent(sample) => format!("it is missing on {}", targets(sample)),
        Difference::Instances => "its instances have moved or were scaled".to_owned(),
        Difference::Data { service, bound, reported } => format!(
            "the data of {service} is on {}, but the backup says {}",
            targets(reported),
            targets(bound)
        ),
        Difference::Flags => "its flags were changed after the backup".to_owned(),
        Difference::Secret(name) => format!("the secret {name} was changed after the backup"),
        Difference::Migration => "a migration was pending at the time of the backup".to_owned(),
    })
}

/// The next step, in the order in which a person has to take them.
fn hint(comparison: &Comparison) -> String {
    let Comparison { deployment, differences, .. } = comparison;
    if let Some(rollout) = comparison.rollout {
        return format!("it attaches when {rollout} has deployed its release");
    }
    if differences.is_empty() {
        return "it attaches once all targets and gateways have reported or timed out".to_owned();
    }
    if let Some(first) = differences.iter().find_map(|one| before_deploy(deployment, one)) {
        return first;
    }

    let create = match (comparison.lacks_environment, comparison.lacks_pipeline) {
        (true, true) => "create the environment and the pipeline, ",
        (true, false) => "create the environment, ",
        (false, true) => "create the pipeline, ",
        (false, false) => "",
    };
    let DeploymentId { pipeline, environment } = deployment;
    let (verb, effect) = if pipeline.is_accessory() {
        ("accessory apply", ", which restarts it")
    } else {
        ("deploy", "")
    };
    let deploy_owner = if comparison.awaits_owner {
        format!("deploy {}, ", pipeline.owner())
    } else {
        String::new()
    };
    // Without a release, a deploy takes the newest one, which may be quarantined or held back.
    let release = match (comparison.running.as_slice(), &comparison.recorded) {
        ([(running, _)], Some(recorded)) if running == recorded && !pipeline.is_accessory() => {
            format!(" --release {}", recorded.number)
        }
        _ => String::new(),
    };
    format!(
        "{create}repeat later pushes and changes of secrets, {deploy_owner}and run \
         `swell {verb} {pipeline} -e {environment}{release}`{effect}; or undeploy it"
    )
}

fn before_deploy(deployment: &DeploymentId, difference: &Difference) -> Option<String> {
    Some(match difference {
        Difference::Silent(_) => {
            "connect the missing targets, or remove them with `swell fleet rm TARGET`".to_owned()
        }
        Difference::Strangers(_) => {
            "join the unknown targets again; after a deploy they would get no requests".to_owned()
        }
        Difference::Data { service, .. } => {
            let service = service.clone();
            swell_api::remedy::hint_for(
                &RestoreRejection::DataConflict { deployment: deployment.clone(), service }.into(),
            )
        }
        _ => return None,
    })
}
