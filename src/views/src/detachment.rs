//! Explains how a detached deployment differs from its targets.

use swell_api::{fleet::detachment::DetachmentView, reason::targets};
use swell_rules::control_plane::detachment::{Comparison, Difference, StoppedJobs};
use swell_values::ids::ReleaseId;

/// The view of a detached deployment, whose remedies have the words `hint`.
pub fn detachment_view(comparison: &Comparison, hint: Option<String>) -> DetachmentView {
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
        hint: hint.unwrap_or_else(|| attaches(comparison)),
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

/// Says when a deployment attaches that needs no person.
fn attaches(comparison: &Comparison) -> String {
    match comparison.rollout {
        Some(rollout) => format!("it attaches when {rollout} has deployed its release"),
        None if comparison.differences.is_empty() => {
            "it attaches once all targets and gateways have reported or timed out".to_owned()
        }
        None => format!("wait for the deploy of {}", comparison.deployment.pipeline.owner()),
    }
}
