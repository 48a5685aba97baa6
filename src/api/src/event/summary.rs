//! Summarizes an event in one sentence, for a list of changes. The summary omits the reason; see
//! [`crate::reason::event_why`].

use swell_records::event::{DataKey, Event, EventKind};
use swell_values::subject::Subject;

/// The sentence for `event`, such as `shop@12 was deployed to production`.
pub fn summary(event: &Event) -> String {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    let pipeline = data(DataKey::Pipeline);
    let environment = data(DataKey::Environment);
    let release = data(DataKey::Release);
    let subject = event.subject.to_string();
    let (noun, name) = subject.split_once('/').unwrap_or((&subject, ""));
    let rollout = |verb: &str| format!("The rollout of {release} to {environment} {verb}");
    let build = |verb: &str| format!("Build {name} of {pipeline} {verb}");
    let task = |verb: &str| {
        format!("Task {} ({name}) of {release} in {environment} {verb}", data(DataKey::Task))
    };
    let window =
        |verb: &str| format!("The freeze window {} of {name} {verb}", data(DataKey::Window));
    let [from, to] = [&event.from, &event.to].map(|state| state.as_deref().unwrap_or_default());
    let branch = data(DataKey::Ref).trim_start_matches("refs/heads/");
    let commit = event.to.as_deref().and_then(|commit| commit.get(..8)).unwrap_or_default();
    let targets = format!(
        "{} target{}",
        data(DataKey::Targets),
        if data(DataKey::Targets) == "1" { "" } else { "s" }
    );
    let volume = format!("{} of {pipeline} in {name}", data(DataKey::Service));
    let snapshot = |verb: &str| format!("Snapshot {} of {volume} {verb}", data(DataKey::Snapshot));

    match event.kind {
        EventKind::RepositoryRefMoved if commit.is_empty() => {
            format!("A push deleted {branch} of {name}")
        }
        EventKind::RepositoryRefMoved => format!("A push moved {branch} of {name} to {commit}"),
        EventKind::BuildQueued => build("was queued"),
        EventKind::BuildFailed => build("failed"),
        EventKind::BuildTimedOut => build("ran out of time"),
        EventKind::BuildExhausted => build("lost all of its attempts"),
        EventKind::BuildCancelRequested => build("is being canceled"),
        EventKind::BuildCanceled => build("was canceled"),
        EventKind::CertificateIssued => format!("A certificate for {name} was issued"),
        EventKind::CertificateOrderFailed => {
            format!("The order of a certificate for {name} failed")
        }
        EventKind::EnvironmentInstancesMoved => {
            format!(
                "Service {} of {pipeline} in {name} is now placed on {targets}",
                data(DataKey::Service)
            )
        }
        EventKind::EnvironmentServiceScaled => {
            let service = data(DataKey::Service);
            format!("Service {service} of {pipeline} in {name} was scaled from {from} to {to}")
        }
        EventKind::EnvironmentDataMoved => {
            let service = data(DataKey::Service);
            let found = data(DataKey::Data);
            format!("Service {service} of {pipeline} in {name} moved to {to}, with {found} data")
        }
        EventKind::DataSnapshotRequested => snapshot("was requested"),
        EventKind::DataSnapshotTaken => snapshot("was taken"),
        EventKind::DataSnapshotDamaged => snapshot("is damaged"),
        EventKind::DataSnapshotRemoved => snapshot("was deleted"),
        EventKind::DataImported => snapshot("was imported"),
        EventKind::DataExported => snapshot("was exported"),
        EventKind::DataOpened => format!("The data of {volume} was opened in a clone"),
        EventKind::DataBackupTested => snapshot(match data(DataKey::Verdict) {
            "healthy" => "was restored into a clone, and was healthy",
            "failed" => "failed its test in a clone",
            _ => "could not be tested",
        }),
        EventKind::DataRestoreStarted => snapshot(&format!("is being restored on {to}")),
        EventKind::DataSnapshotFailed => format!("A snapshot of {volume} failed"),
        EventKind::DataWalBroken => format!("The WAL of {volume} has a gap"),
        EventKind::DataMoveStarted => format!("The data of {volume} is being moved to {to}"),
        EventKind::DataTransferDone => format!("The restore or move of {volume} is done"),
        EventKind::DataTransferFailed => format!("The restore or move of {volume} failed"),
        EventKind::TargetRelabeled if to.is_empty() => format!("Target {name} has no labels now"),
        EventKind::TargetRelabeled => format!("Target {name} has the labels {to} now"),
        EventKind::ReleaseCreated => format!("Release {name} is ready"),
        EventKind::ReleaseDeploySkipped => format!("{name} was not deployed automatically"),
        EventKind::RolloutCreated if data(DataKey::Purpose) == "rollback" => {
            format!("A rollback of {environment} to {release} was requested")
        }
        EventKind::RolloutCreated => rollout("was requested"),
        EventKind::RolloutApprovalRequested => rollout("waits for approval"),
        EventKind::RolloutApproved => rollout("was approved"),
        EventKind::RolloutFreezeOverridden => rollout("may begin during the freeze"),
        EventKind::RolloutBakesSkipped => rollout("skips its bakes"),
        EventKind::RolloutRehearsalStarted => rollout("began its rehearsal"),
        EventKind::RolloutRehearsed => rollout(match data(DataKey::Verdict) {
            "stop" => "was stopped by its rehearsal",
            "switch" => "needs a switch, by its rehearsal",
            _ => "keeps its usual plan",
        }),
        EventKind::RolloutPlanDoubted => rollout("waits for a person to accept its plan"),
        EventKind::RolloutPlanAccepted => rollout("may go on with the rehearsal's plan"),
        EventKind::RolloutHoldEnded => rollout("started the old release again"),
        EventKind::RolloutStepRepeated => rollout("repeats its step"),
        EventKind::RolloutBakeChanged => rollout("changed the length of its bake"),
        EventKind::RolloutWithdrawn => {
            format!("{release} is withdrawn in {environment} for a test")
        }
        EventKind::RolloutWithdrawalEnded => {
            format!("{release} was withdrawn in {environment} for a test, and returns")
        }
        EventKind::RolloutWatchAlerted => format!("Failures of {pipeline} rose in {environment}"),
        EventKind::RolloutProbationEnded => format!("{release} is off probation in {environment}"),
        EventKind::RolloutReleaseKept => {
            format!("{release} was given its users again in {environment}")
        }
        EventKind::RolloutWatchFailed => {
            format!("{release} failed in {environment} after its rollout, and is rolled back")
        }
        EventKind::FlagSuspected => {
            let flag = data(DataKey::Flag);
            format!("Failures of {pipeline} in {name} rose after flag {flag} changed")
        }
        EventKind::EnvironmentRotationQueued => {
            format!("A rotated secret waits for the rollouts of {pipeline} in {name}")
        }
        EventKind::RolloutPromotionMet => {
            format!("{release} has been healthy for long enough to enter {environment}")
        }
        EventKind::TaskQueued => task("was queued"),
        EventKind::TaskRequeued => task("runs again"),
        EventKind::TaskStarted => task("started"),
        EventKind::TaskCancelRequested => task("is being canceled"),
        EventKind::TaskSucceeded => task("succeeded"),
        EventKind::TaskFailed => task("failed"),
        EventKind::TaskCanceled => task("was canceled"),
        EventKind::TaskUnknown => task("has an unknown result"),
        EventKind::TaskResolved => task(&format!("was resolved as {to}")),
        EventKind::FlagChanged => {
            format!("Flag {} of {pipeline} in {name} went from {from} to {to}", data(DataKey::Flag))
        }
        EventKind::EnvironmentProtectionWeakened => {
            let setting = data(DataKey::Setting);
            format!("The protection of {name} was weakened: {setting} went from {from} to {to}")
        }
        EventKind::EnvironmentWindowAdded => window("was set"),
        EventKind::EnvironmentWindowRemoved => window("was removed"),
        EventKind::EnvironmentWindowOpened => window("began"),
        EventKind::EnvironmentWindowClosed => window("ended"),
        EventKind::EnvironmentMaintenanceStarted => {
            format!("Maintenance of {pipeline} in {name} began")
        }
        EventKind::EnvironmentMaintenanceEnded => {
            format!("Maintenance of {pipeline} in {name} ended")
        }
        EventKind::EnvironmentDeploysSuspended => {
            format!("Automatic deploys of {pipeline} to {name} were put on hold")
        }
        EventKind::EnvironmentDeploysResumed => {
            format!("Automatic deploys of {pipeline} to {name} were resumed")
        }
        EventKind::RolloutStarted => rollout("began"),
        EventKind::RolloutCanaryCheckStarted => format!("The canary of {release} is being checked"),
        EventKind::RolloutExpanded => rollout("went on to further targets"),
        EventKind::RolloutWaveStarted => {
            format!("Wave {} of {} began", data(DataKey::Wave), data(DataKey::Waves))
        }
        EventKind::RolloutTargetsAssigned => {
            format!("{targets} of wave {} got the new release", data(DataKey::Wave))
        }
        EventKind::RolloutTargetsReverted => format!("{targets} began to go back"),
        EventKind::RolloutTrafficShifted => {
            format!("The share of {release} became {}", data(DataKey::Traffic))
        }
        EventKind::RolloutPaused => rollout("was paused"),
        EventKind::RolloutWarned => rollout("has a warning"),
        EventKind::RolloutResumed => rollout("was resumed"),
        EventKind::RolloutAbortRequested => rollout("was aborted"),
        EventKind::RolloutRollbackStarted => rollout("began to go back"),
        EventKind::RolloutCanceled => rollout("was canceled"),
        EventKind::RolloutPreempted => rollout("gave way to a rollback"),
        EventKind::RolloutFailed => rollout("failed"),
        EventKind::RolloutDeployed => format!("{release} was deployed to {environment}"),
        EventKind::RolloutRolledBack => format!("{release} was rolled back in {environment}"),
        EventKind::EnvironmentPipelineDetached => format!("{pipeline} was detached in {name}"),
        EventKind::EnvironmentPipelineAttached => format!("{pipeline} was attached in {name}"),
        EventKind::EnvironmentMigrationSkipped => {
            format!("The migration of {release} was skipped in {name}")
        }
        EventKind::EnvironmentPipelineUndeployed => {
            format!("{pipeline} was undeployed from {name}")
        }
        EventKind::EnvironmentReleaseQuarantined => format!("{release} was quarantined in {name}"),
        EventKind::EnvironmentQuarantineCleared => {
            format!("{release} may be deployed to {name} again")
        }
        EventKind::EnvironmentRestartRequested => {
            format!("A restart of {pipeline} in {name} was requested")
        }
        EventKind::EnvironmentRestartEnded => format!("The restart of {pipeline} in {name} ended"),
        EventKind::EnvironmentRequestsFailing => {
            format!("{pipeline} began to fail its users in {name}")
        }
        EventKind::EnvironmentRequestsRecovered => format!("{pipeline} recovered in {name}"),
        EventKind::EnvironmentMemoryExhausted | EventKind::EnvironmentJobBroken => {
            format!("{pipeline} has a warning in {name}")
        }
        EventKind::ConditionBegun | EventKind::ConditionWorsened => {
            data(DataKey::Summary).to_owned()
        }
        EventKind::ConditionEnded => format!("Resolved: {}", data(DataKey::Summary)),
        EventKind::FleetPresenceChanged => "Agents connected or disconnected".to_owned(),
        EventKind::FleetLostTargetsChanged if data(DataKey::Lost) == "0" => {
            "Lost targets returned".to_owned()
        }
        EventKind::FleetLostTargetsChanged => "Targets were declared lost".to_owned(),
        EventKind::InstanceFailed => format!("{pipeline} failed on {name}"),
        EventKind::InstanceRestarted => format!("{pipeline} was started again on {name}"),
        EventKind::InstanceRecovered => format!("{pipeline} recovered on {name}"),
        EventKind::ServerJoined => {
            format!("Server {} joined as {}", data(DataKey::Server), data(DataKey::Holder))
        }
        EventKind::ServerPromoted => format!("Server {} became a voter", data(DataKey::Server)),
        EventKind::ServerRemoved => format!("Server {} was removed", data(DataKey::Server)),
        EventKind::GrantAdded => {
            format!("{} got the role {} on {subject}", data(DataKey::Holder), data(DataKey::Role))
        }
        EventKind::GrantRemoved => {
            format!("{} lost the role {} on {subject}", data(DataKey::Holder), data(DataKey::Role))
        }
        EventKind::ServiceAccountCreated => {
            format!("Service account {} was created", data(DataKey::Holder))
        }
        EventKind::ServiceAccountRemoved => {
            format!("Service account {} was removed", data(DataKey::Holder))
        }
        EventKind::OwnershipTransferred => format!("The {noun} {name} now belongs to team {to}"),
        EventKind::TokenCreated => format!("A token was created for {}", data(DataKey::Holder)),
        EventKind::TokenRevoked => format!("A token of {} was revoked", data(DataKey::Holder)),
        EventKind::TokenLinkUsed => format!("{} signed in with a link", data(DataKey::Holder)),
        EventKind::ClusterSsoEdited => {
            format!("The {} of single sign-on changed", data(DataKey::Setting))
        }
        EventKind::ClusterDefaultAuthorityEdited => {
            "The default authority for certificates changed".to_owned()
        }
        EventKind::ClusterRegistrySet => format!("Registry {} was set", data(DataKey::Host)),
        EventKind::ClusterRegistryRemoved => {
            format!("Registry {} was removed", data(DataKey::Host))
        }
        EventKind::ClusterPackageHostSet => format!("Package host {} was set", data(DataKey::Host)),
        EventKind::ClusterPackageHostRemoved => {
            format!("Package host {} was removed", data(DataKey::Host))
        }
        EventKind::PersonSignedIn => format!("{name} signed in"),
        EventKind::PersonSignedOut => format!("{name} signed out"),
        EventKind::PersonGroupsChanged => format!("The groups of {name} changed"),
        EventKind::PersonAccessEnded => format!("The identity provider no longer admits {name}"),
        // The names of all other kinds consist of a noun and a past-tense verb, so they can form
        // the sentence.
        kind => {
            let (about, verb) = kind.as_str().split_once('.').unwrap_or_default();
            let words = match &event.subject {
                Subject::Cluster | Subject::Archive | Subject::Scheduler => {
                    format!("{about} {}", verb.replace('-', " "))
                }
                _ if verb.contains('-') || about != noun => {
                    format!("{noun} {name}: {}", verb.replace('-', " "))
                }
                _ if matches!(
                    verb,
                    "joined" | "started" | "succeeded" | "progressed" | "expanded"
                ) =>
                {
                    format!("{noun} {name} {verb}")
                }
                _ => format!("{noun} {name} was {verb}"),
            };
            words[..1].to_uppercase() + &words[1..]
        }
    }
}
