//! The words for each cause of a diagnosis. Everything that names a cause takes them from here.

use swell_api::{
    fleet::diagnosis::{CauseView, broken_job, memory_kill},
    processes::route_use,
    reason, remedy,
};
use swell_records::{data::VolumeName, remedy::Remedy, rollout::migration::Migration};
use swell_rules::monitoring::diagnosis::{AccessoryTrouble, Cause, Suspicion, WayBack};
use swell_values::{ids::ReleaseId, units::Millis};

/// The view of `cause`, against which `remedies` help.
pub(crate) fn cause_view(cause: &Cause, remedies: &[Remedy]) -> CauseView {
    CauseView {
        kind: cause.name().to_owned(),
        summary: summary(cause),
        remedies: remedy::views(remedies),
        hint: hint(None, remedies),
    }
}

/// `cause` and `remedies` in one sentence. None if there is neither.
pub(crate) fn hint(cause: Option<&Cause>, remedies: &[Remedy]) -> Option<String> {
    let steps = (!remedies.is_empty()).then(|| remedy::hint(remedies));
    cause.map(summary).into_iter().chain(steps).reduce(|cause, steps| format!("{cause}; {steps}"))
}

fn summary(cause: &Cause) -> String {
    match cause {
        Cause::TargetsAway(targets) => {
            let verb = if targets.count == 1 { "does" } else { "do" };
            format!("{} {verb} not answer", reason::targets(targets))
        }
        Cause::TargetFails(target) => format!("the trouble seems to be that of {target} itself"),
        Cause::TargetStalls(target) => {
            format!("{target} stalls, for both releases; look at its load, memory and disks")
        }
        Cause::Reboot => format!("a target has just rebooted; {ENDS_SOON}"),
        Cause::Accessory { accessory, trouble } => {
            format!("its accessory {} {}", accessory.pipeline, of_accessory(trouble))
        }
        Cause::CalleeFails(callee) => format!("it calls {}, which fails too", callee.pipeline),
        Cause::Transfer => "its data is being restored or moved".to_owned(),
        Cause::OutageEnded => format!("an outage has just ended; {ENDS_SOON}"),
        Cause::NoInstance => "the gateways had no instance to ask".to_owned(),
        Cause::Outdated(setting) => {
            format!("some instances have an old {} until they restart", setting.name())
        }
        Cause::MemoryKill(kill) => {
            memory_kill(kill.service.as_str(), &kill.release.to_string(), kill.limit)
        }

        Cause::SlowStart { rollout, target, reason, .. } => {
            format!("{rollout} has stopped the old instance on {target}, and {reason}")
        }
        Cause::Switching(rollout) => format!(
            "{rollout} has stopped the old release for its migration, for longer than gateways can \
             hold requests"
        ),
        Cause::SwitchFailed { release, snapshots, .. } => format!(
            "{release} fails, but the release before may not survive its migration, so do not roll \
             back; {}",
            saved_in(snapshots)
        ),
        Cause::MigrationRunning { rollout, migration } => format!(
            "{} of {rollout} is still running, and requests fail or hang since it began",
            named(migration)
        ),
        Cause::Flag(flag) => format!("flag {flag} changed just before"),
        Cause::RollbackRunning(rollout) => format!("the rollback {rollout} is running"),
        Cause::OldReleaseFails { is_new_sound: true, .. } => {
            "the old release fails and the new one does not".to_owned()
        }
        Cause::OldReleaseFails { .. } => "the errors come from the old release".to_owned(),
        Cause::BothReleasesFail => "both releases fail".to_owned(),
        Cause::Release { release, suspicion, way_back } => {
            of_release(release, *suspicion) + &of_way_back(way_back)
        }
        Cause::RollbackMadeWorse(left) => format!("{left} did better, until a rollback left it"),
        Cause::Unexplained => "no deploy, machine or accessory explains the failures".to_owned(),

        Cause::WithdrawalRunning { release, migration: None } => {
            format!("{release} is being tested by taking its users off it; wait for the result")
        }
        Cause::WithdrawalRunning { release, migration: Some(migration) } => format!(
            "the failures began with {}; a test shows within a minute whether they end without \
             {release}",
            named(migration)
        ),
        Cause::OutageElsewhere(release) => {
            format!("the failures went on without {release}, so their cause is elsewhere")
        }
        Cause::MigrationBrokeOld { migration, old } => {
            format!("{} broke {old}, so the way back is broken", named(migration))
        }
        Cause::MigrationBrokeBoth { migration, snapshots, .. } => {
            format!("{} broke both releases, and {}", named(migration), saved_in(snapshots))
        }
        Cause::DataChanged { release, migration, snapshots, .. } => format!(
            "the failures began with {release}, but {} may have changed the data, and {}",
            migration.as_ref().map_or_else(|| "its new image".to_owned(), named),
            saved_in(snapshots)
        ),
        Cause::OldIsWorse { old, new } => {
            format!("{old} fails more than {new}, so going back would not help")
        }

        Cause::JobFails { name, release, worked_on: Some(_), .. } => {
            broken_job(name, &release.to_string())
        }
        Cause::JobFails { name, .. } => format!("the last run of the job {name} failed"),
        Cause::RouteUse { release, warning } => {
            route_use(&warning.route, warning.percent, &release.to_string())
        }
        Cause::JobStalled { name, run, target } => {
            format!("the job {name} stands still, because its run {run} waits for {target}")
        }
    }
}

const ENDS_SOON: &str = "its errors count for a minute";

fn of_accessory(trouble: &AccessoryTrouble) -> String {
    match trouble {
        AccessoryTrouble::TargetAway(target) => format!("is on {target}, which does not answer"),
        AccessoryTrouble::Down => "is down".to_owned(),
        AccessoryTrouble::Starting => "is restarting".to_owned(),
        AccessoryTrouble::Restarted => format!("has just restarted; {ENDS_SOON}"),
        AccessoryTrouble::Transfer => "is being restored or moved".to_owned(),
        AccessoryTrouble::Snapshot => "is being saved in a snapshot".to_owned(),
    }
}

fn of_release(release: &ReleaseId, suspicion: Suspicion) -> String {
    let within = |delay: Millis| reason::rounded(delay.max(Millis::from_secs(10)));
    match suspicion {
        Suspicion::FailsAlone => format!("the failures are those of the new release {release}"),
        Suspicion::BeganAtSwitch => format!("the failures began with the switch to {release}"),
        Suspicion::BeganAfter(delay) => {
            format!("the failures began within {} of the deploy of {release}", within(delay))
        }
        Suspicion::SettingsChanged(delay) => {
            format!("the failures began within {} of the new settings of {release}", within(delay))
        }
        Suspicion::InstancesFail => format!("{release} is new, and its instances fail"),
    }
}

fn of_way_back(way_back: &WayBack) -> String {
    match way_back {
        WayBack::Open => String::new(),
        WayBack::Missing => ", and there is no release to go back to".to_owned(),
        WayBack::Irreversible(release) => {
            format!(", but {release} is irreversible, so do not roll back")
        }
    }
}

fn named(migration: &Migration) -> String {
    format!("the migration {} ({})", migration.name, migration.run)
}

fn saved_in(snapshots: &[(VolumeName, u64)]) -> String {
    if snapshots.is_empty() {
        return "no snapshot was taken before it".to_owned();
    }
    let each = snapshots.iter().map(|(volume, number)| format!("snapshot {number} of {volume}"));
    format!("the data before it is in {}", Vec::from_iter(each).join(" and "))
}
