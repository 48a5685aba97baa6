//! Words the likely cause of a deployment's failures, ahead of the remedies that the rules chose.

use swell_api::remedy;
use swell_records::remedy::Remedy;
use swell_rules::monitoring::failing_requests::Advice;

/// The cause that `advice` names, and `remedies`, in one sentence. None if there is neither.
pub(crate) fn hint(advice: Option<&Advice>, remedies: &[Remedy]) -> Option<String> {
    let steps = remedy::hint(remedies);
    let cause = match (advice, remedies.first()) {
        (Some(Advice::RollBack), Some(Remedy::RollBack { .. })) => {
            return Some(format!("if the release is at fault, {steps}"));
        }
        (Some(Advice::RestoreInstances), Some(_)) | (None, _) => None,
        (Some(advice), _) => cause(advice),
    };
    match cause {
        Some(cause) if remedies.is_empty() => Some(cause),
        Some(cause) => Some(format!("{cause}; {steps}")),
        None if remedies.is_empty() => None,
        None => Some(steps),
    }
}

fn cause(advice: &Advice) -> Option<String> {
    Some(match advice {
        Advice::RestoreInstances => {
            "the gateways had no instance to ask; this ends a minute after one serves".to_owned()
        }
        Advice::AbortRollout(id) => {
            format!("{id} has stopped the old instances, and requests have found no new one")
        }
        Advice::Promote(_) => "the old release fails and the new one does not".to_owned(),
        Advice::AwaitRollout(_) => "the errors come from the old release".to_owned(),
        Advice::AwaitWatch(id) => format!("some users are back on the release before {id}"),
        Advice::UndoFlag(flag) => format!("flag {flag} changed just before"),
        Advice::AwaitRollback(id) => format!("the rollback {id} is running"),
        Advice::AwaitReboot => "a target has rebooted, and the requests that went to it count as \
                                failed even if a retry saved them; this ends within two minutes"
            .to_owned(),
        Advice::CheckAccessory(accessory) => {
            format!("its accessory {accessory} is down, unreachable or has restarted")
        }
        Advice::FindSharedCause => "both releases fail".to_owned(),
        Advice::DeployFix { irreversible: Some(release) } => {
            format!("{release} is irreversible, so do not roll back")
        }
        Advice::DeployFix { irreversible: None } => {
            "there is no release to go back to, so check what it depends on, such as a database"
                .to_owned()
        }
        Advice::UndoRollback(release) => format!("{release} worked until a rollback left it"),
        Advice::RollBack => return None,
    })
}
