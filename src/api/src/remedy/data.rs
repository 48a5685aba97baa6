//! The words of the remedies that concern snapshots.

use swell_records::{data::VolumeName, remedy::DataRemedy};
use swell_values::ids::TargetName;

use super::words::{Words, add, read, run, say};

pub(super) fn words(remedy: &DataRemedy) -> Words {
    match remedy {
        DataRemedy::Show(volume) => read(command("show", volume), "shows its snapshots"),
        DataRemedy::Snapshot(volume) => run("take a snapshot", command("snapshot", volume)),
        DataRemedy::Restore { volume, to } => {
            run("restore the newest copy of the data", command("restore", volume) + &to_option(to))
        }
        DataRemedy::RestoreBefore { volume, rollout } => {
            let arguments = format!("{} --before {rollout}", command("restore", volume));
            run("restore the earlier data", arguments)
        }
        DataRemedy::Move { volume, to } => {
            run("move the data", command("move", volume) + &to_option(to))
        }
        DataRemedy::Cancel(volume) => run("keep the present data", command("cancel", volume)),
        DataRemedy::RemoveSnapshot { volume, snapshot } => {
            let arguments = format!("{} --snapshot {snapshot}", command("rm", volume));
            run("check the disks, and remove the snapshot", arguments)
        }
        DataRemedy::SetDestination => run(
            "name a bucket or a directory on another machine",
            "backup destination set LOCATION --to KEY.pub",
        ),
        DataRemedy::ShowDestination => read("backup destination show", "shows how copying goes"),
        DataRemedy::ChooseMethod(service) => say(format!(
            "give {service} a longer `backup.pause` in swell.toml, or a dump in `backup.command`; a \
             cache needs only `backup = false`"
        )),
        DataRemedy::Exempt(service) => {
            say(format!("if the data of {service} is a cache, give it `backup = false`"))
        }
        DataRemedy::FreeSpace(target) => {
            say(format!("free space beside the data on {target}, or enlarge that disk"))
        }
        DataRemedy::UpgradeAgent(target) => say(format!("upgrade the agent on {target}")),
        DataRemedy::AllowRevokedSecrets => add("restore it anyway", "--allow-revoked-secrets")
            .and(", and then set the current password in the database"),
    }
}

fn command(verb: &str, VolumeName { key, service, from }: &VolumeName) -> String {
    let service = service.as_ref().map(|name| format!(" --service {name}")).unwrap_or_default();
    let from = from.as_ref().map(|name| format!(" --from {name}")).unwrap_or_default();
    let id = &key.deployment;
    format!("data {verb} {} -e {}{service}{from}", id.pipeline, id.environment)
}

fn to_option(target: &Option<TargetName>) -> String {
    format!(" --to {}", target.as_ref().map_or("TARGET", TargetName::as_str))
}
