//! The stable names of event kinds and of the keys of their data. Knows nothing of who follows
//! which.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use swell_values::ids::IdError;

use crate::{build::BuildState, rollout::RolloutState, task::TaskState};

macro_rules! names {
    ($(#[$doc:meta])* $name:ident, $expected:literal; $($(#[$variant_doc:meta])* $variant:ident => $text:literal $(| $former:literal)*,)*) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($(#[$variant_doc])* $variant,)*
        }

        impl $name {
            /// All of them, in the order of their definition.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The stable name.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                match text {
                    $($text $(| $former)* => Ok(Self::$variant),)*
                    _ => Err(IdError { text: text.to_owned(), expected: $expected }),
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
            }
        }
    };
}

names! {
    /// Kind of an event, written as a noun and a verb in the past. Stable, since it is written into
    /// the log. The comment of each kind is its meaning in docs/reference/events.md.
    EventKind, "a kind of event, such as `rollout.paused`";
    /// A server became the leader.
    ClusterEpochBegun => "cluster.epoch-begun",
    /// A restore or a recovery began a new generation of the cluster, which agents and gateways now
    /// follow.
    ClusterGenerationBegun => "cluster.generation-begun",
    /// After a restore, an administrator let people sign in and use their earlier tokens again.
    ClusterAccessResumed => "cluster.access-resumed",
    /// An administrator exported the key that encrypts the cluster's secrets.
    ClusterSealKeyExported => "cluster.seal-key-exported",
    /// A server began to write a backup.
    BackupStarted => "backup.started",
    /// A backup was written completely; `manifest` identifies it.
    BackupCreated => "backup.created",
    /// The destination of backups was named, or its settings were changed.
    ClusterDestinationSet => "cluster.destination-set",
    /// The cluster stopped copying to its destination.
    ClusterDestinationRemoved => "cluster.destination-removed",
    /// An administrator let the cluster delete other generations from its destination.
    ClusterDestinationPruned => "cluster.destination-pruned",
    /// The cluster adopted the leader's time after the leader's clock had jumped far ahead.
    ClusterTimeConfirmed => "cluster.time-confirmed",
    /// The free space of the content store passed a water mark; `to` names the new level.
    ClusterContentLevelChanged => "cluster.content-level-changed",
    /// A person asked that `server` become the leader.
    ClusterTransferRequested => "cluster.transfer-requested",
    /// A server joined the cluster.
    ServerJoined => "server.joined",
    /// The address or the version of a server changed.
    ServerEdited => "server.edited",
    /// A new server caught up with the others and became a voter.
    ServerPromoted => "server.promoted",
    /// A person asked to remove a server from the cluster.
    ServerRemovalRequested => "server.removal-requested",
    /// A server left the cluster.
    ServerRemoved => "server.removed",
    /// A server stopped working because its disk is full; free some space there.
    ServerSteppedAside => "server.stepped-aside",
    /// A server whose disk was full is working again.
    ServerReturned => "server.returned",
    /// A server's event log differs from that of the other servers; replace that server.
    ServerDiverged => "server.diverged",
    /// Old events moved from the event log to the archive; `segment` says where they are.
    ClusterEventsArchived => "cluster.events-archived",
    /// No server had the events between `after` and `up_to` when they were due for the archive.
    ClusterEventsLost => "cluster.events-lost",
    /// The cluster's certificate authority was created or rotated.
    ClusterCaCreated => "cluster.ca-created",
    /// A token was created for a person or a machine.
    TokenCreated => "token.created",
    /// A token got a new expiry time and kept its secret.
    TokenRenewed => "token.renewed",
    /// A token was revoked and is no longer accepted.
    TokenRevoked => "token.revoked",
    /// A browser signed in with a one-time link.
    TokenLinkUsed => "token.link-used",
    /// A setting of single sign-on was changed.
    ClusterSsoEdited => "cluster.sso-edited",
    /// The default authority for HTTPS certificates was set or removed.
    ClusterDefaultAuthorityEdited => "cluster.default-authority-edited",
    /// A registry was allowed, or its settings were replaced.
    ClusterRegistrySet => "cluster.registry-set",
    /// Servers no longer pull from a registry.
    ClusterRegistryRemoved => "cluster.registry-removed",
    /// A package host was allowed, or its variables were replaced.
    ClusterPackageHostSet => "cluster.package-host-set",
    /// A package host was removed.
    ClusterPackageHostRemoved => "cluster.package-host-removed",
    /// A person signed in through the identity provider.
    PersonSignedIn => "person.signed-in",
    /// A person ended a session.
    PersonSignedOut => "person.signed-out",
    /// The identity provider reported other groups for a person.
    PersonGroupsChanged => "person.groups-changed",
    /// The identity provider no longer admits a person, so their tokens are refused.
    PersonAccessEnded => "person.access-ended",
    /// A person was removed, together with their tokens and grants.
    PersonRemoved => "person.removed",
    /// A secret got its first value or a new one.
    SecretVersionAdded => "secret.version-added",
    /// One version of a secret was revoked.
    SecretVersionRevoked => "secret.version-revoked",
    /// The allowed uses of a secret changed.
    SecretEdited => "secret.edited",
    /// A secret's value was removed with all its versions.
    SecretRemoved => "secret.removed",
    /// A person, a build or a server read the value of a secret.
    SecretRead => "secret.read",
    /// The targets of an environment were allowed to fetch a version of a secret for a release.
    SecretGranted => "secret.granted",
    /// A server refused a request because of its token; `count` says how many requests the event
    /// stands for.
    AccessDenied => "access.denied",
    /// The leader keeps failing to work on the subject; see the leader's log.
    ActorFailed => "actor.failed",
    /// The leader works on the subject again after repeated failures.
    ActorRecovered => "actor.recovered",
    /// Something has been broken for longer than an ordinary restart takes.
    ConditionBegun => "condition.begun",
    /// A condition became more severe, affects more than before, or has another cause.
    ConditionWorsened => "condition.worsened",
    /// A condition is over.
    ConditionEnded => "condition.ended",
    /// A hosted repository was created.
    RepositoryCreated => "repository.created",
    /// The default branch of a hosted repository changed.
    RepositoryEdited => "repository.edited",
    /// A hosted repository got a new name.
    RepositoryRenamed => "repository.renamed",
    /// A hosted repository was removed.
    RepositoryRemoved => "repository.removed",
    /// A push created, moved or deleted a branch or a tag.
    RepositoryRefMoved => "repository.ref-moved",
    /// Branches were protected from force pushes and deletion.
    RepositoryBranchProtected => "repository.branch-protected",
    /// The protection of branches was removed.
    RepositoryBranchUnprotected => "repository.branch-unprotected",
    /// The stored data of many pushes was merged into one object.
    RepositoryBundlesMerged => "repository.bundles-merged",
    /// A pipeline was created.
    PipelineCreated => "pipeline.created",
    /// A pipeline was removed.
    PipelineRemoved => "pipeline.removed",
    /// A setting of a pipeline changed.
    PipelineEdited => "pipeline.edited",
    /// A pipeline got a new name.
    PipelineRenamed => "pipeline.renamed",
    /// The server cannot read a pipeline's remote repository; check its address and login.
    PipelinePollFailed => "pipeline.poll-failed",
    /// A forge was added, or one of its settings changed.
    ForgeEdited => "forge.edited",
    /// A forge was removed.
    ForgeRemoved => "forge.removed",
    /// The cleanup after a removal or a rename ended, so the old name is free again.
    CleanupFinished => "cleanup.finished",
    /// A push started no build; `reason` says why.
    PipelinePushSkipped => "pipeline.push-skipped",
    /// A build was created and waits for a runner.
    BuildQueued => "build.queued",
    /// A build returned to the queue for another attempt.
    BuildRequeued => "build.requeued",
    /// A queued build was assigned to a runner as a new attempt.
    BuildAssigned => "build.assigned",
    /// The runner began to work on a build.
    BuildStarted => "build.started",
    /// A build began its test phase.
    BuildTestingStarted => "build.testing-started",
    /// A build began its package phase.
    BuildPackagingStarted => "build.packaging-started",
    /// A build began to upload its artifact.
    BuildUploadingStarted => "build.uploading-started",
    /// One phase of a build ended; `phase` names it.
    BuildPhaseEnded => "build.phase-ended",
    /// An attempt of a build ended because the infrastructure failed.
    BuildAttemptLost => "build.attempt-lost",
    /// A person canceled a running build, which its runner now has to stop.
    BuildCancelRequested => "build.cancel-requested",
    /// All phases of a build succeeded.
    BuildSucceeded => "build.succeeded",
    /// The checkout or a phase of a build failed.
    BuildFailed => "build.failed",
    /// A build ended because it was canceled.
    BuildCanceled => "build.canceled",
    /// A newer push to the same branch replaced a queued build.
    BuildSuperseded => "build.superseded",
    /// A build ran for longer than its timeout.
    BuildTimedOut => "build.timed-out",
    /// The infrastructure failed every attempt of a build; start it again with `swell retry`.
    BuildExhausted => "build.exhausted",
    /// An old build moved to the archive.
    BuildArchived => "build.archived",
    /// An artifact was deleted, and the content store frees its space soon.
    ArtifactDeleted => "artifact.deleted",
    /// An OCI image was imported.
    ImageImported => "image.imported",
    /// An OCI image was pulled, because a pipeline named it and the cluster did not have it.
    ImagePulled => "image.pulled",
    /// An OCI image was removed.
    ImageRemoved => "image.removed",
    /// A person requested an HTTPS certificate for a host.
    CertificateRequested => "certificate.requested",
    /// An HTTPS certificate was issued or renewed.
    CertificateIssued => "certificate.issued",
    /// The order of an HTTPS certificate failed; `swell cert ls` shows its state.
    CertificateOrderFailed => "certificate.order-failed",
    /// An HTTPS certificate was removed.
    CertificateRemoved => "certificate.removed",
    /// A team was created.
    TeamCreated => "team.created",
    /// The environments, domains or sources that a team may use were changed.
    TeamEdited => "team.edited",
    /// A team was removed.
    TeamRemoved => "team.removed",
    /// A service account was created.
    ServiceAccountCreated => "team.service-account-created",
    /// A service account was removed, and its tokens were revoked.
    ServiceAccountRemoved => "team.service-account-removed",
    /// A pipeline or a repository was given to another team.
    OwnershipTransferred => "ownership.transferred",
    /// A person, a group or a service account got a role.
    GrantAdded => "grant.added",
    /// A person, a group or a service account lost a role.
    GrantRemoved => "grant.removed",
    /// A domain was added, or moved to another target.
    DomainAdded => "domain.added",
    /// A domain was removed.
    DomainRemoved => "domain.removed",
    /// A release was created and can be deployed.
    ReleaseCreated => "release.created",
    /// A release was not deployed automatically, although its pipeline file asks for that.
    ReleaseDeploySkipped => "release.deploy-skipped",
    /// An old release moved to the archive.
    ReleaseArchived => "release.archived",
    /// An environment was created.
    EnvironmentCreated => "environment.created",
    /// A setting of an environment changed.
    EnvironmentEdited => "environment.edited",
    /// An administrator weakened or removed a safeguard of a protected environment.
    EnvironmentProtectionWeakened => "environment.protection-weakened",
    /// An environment got a new name.
    EnvironmentRenamed => "environment.renamed",
    /// An environment was removed.
    EnvironmentRemoved => "environment.removed",
    /// A pipeline was undeployed from an environment.
    EnvironmentPipelineUndeployed => "environment.pipeline-undeployed",
    /// A person froze an environment, so new rollouts do not begin there.
    EnvironmentFrozen => "environment.frozen",
    /// A person ended the freeze of an environment.
    EnvironmentUnfrozen => "environment.unfrozen",
    /// A release was rolled back, and cannot be deployed to that environment until a person clears
    /// it.
    EnvironmentReleaseQuarantined => "environment.release-quarantined",
    /// A person allowed a quarantined release to be deployed again.
    EnvironmentQuarantineCleared => "environment.quarantine-cleared",
    /// Targets that had missed a rollout were assigned the stable release.
    EnvironmentTargetsCaughtUp => "environment.targets-caught-up",
    /// A person asked to replace the instances of the running release.
    EnvironmentRestartRequested => "environment.restart-requested",
    /// The instances of a service were placed differently.
    EnvironmentInstancesMoved => "environment.instances-moved",
    /// A person changed the number of a service's instances.
    EnvironmentServiceScaled => "environment.service-scaled",
    /// A person bound an instance with data to another target.
    EnvironmentDataMoved => "environment.data-moved",
    /// The next targets of a restart began to replace their instances.
    EnvironmentRestartAdvanced => "environment.restart-advanced",
    /// A restart ended; `to` says how.
    EnvironmentRestartEnded => "environment.restart-ended",
    /// After a restore, the cluster leaves a deployment as its targets have it.
    EnvironmentPipelineDetached => "environment.pipeline-detached",
    /// The cluster manages a deployment again that was detached after a restore.
    EnvironmentPipelineAttached => "environment.pipeline-attached",
    /// A person said that a migration ran before the cluster was restored, so it is not repeated.
    EnvironmentMigrationSkipped => "environment.migration-skipped",
    /// The time of `keep_warm` ended, so the previous release is being stopped.
    EnvironmentWarmTimeEnded => "environment.warm-time-ended",
    /// A deployed pipeline began to fail too many of its users' requests.
    EnvironmentRequestsFailing => "environment.requests-failing",
    /// A deployed pipeline no longer fails too many of its users' requests.
    EnvironmentRequestsRecovered => "environment.requests-recovered",
    /// An instance of a release was killed for lack of memory, for the first time in a day.
    EnvironmentMemoryExhausted => "environment.memory-exhausted",
    /// A scheduled job that worked on an earlier release failed on the new one.
    EnvironmentJobBroken => "environment.job-broken",
    /// A freeze window was added to an environment, or changed.
    EnvironmentWindowAdded => "environment.window-added",
    /// A freeze window was removed from an environment.
    EnvironmentWindowRemoved => "environment.window-removed",
    /// A freeze window began.
    EnvironmentWindowOpened => "environment.window-opened",
    /// A freeze window ended.
    EnvironmentWindowClosed => "environment.window-closed",
    /// The users of a pipeline began to get a maintenance page.
    EnvironmentMaintenanceStarted => "environment.maintenance-started",
    /// The maintenance page of a pipeline was turned off.
    EnvironmentMaintenanceEnded => "environment.maintenance-ended",
    /// Automatic deploys of a pipeline were put on hold.
    EnvironmentDeploysSuspended => "environment.deploys-suspended",
    /// Automatic deploys of a pipeline were resumed.
    EnvironmentDeploysResumed => "environment.deploys-resumed",
    /// The rotation of a secret waits for the open rollouts of a pipeline to end.
    EnvironmentRotationQueued => "environment.rotation-queued",
    /// A feature flag was created, changed or removed.
    FlagChanged => "flag.changed",
    /// Failures rose within five minutes of a flag's change.
    FlagSuspected => "flag.suspected",
    /// A person asked for a snapshot of a service's data.
    DataSnapshotRequested => "data.snapshot-requested",
    /// The content store has a new snapshot.
    DataSnapshotTaken => "data.snapshot-taken",
    /// A snapshot could not be taken.
    DataSnapshotFailed => "data.snapshot-failed",
    /// A part of a snapshot has no intact copy.
    DataSnapshotDamaged => "data.snapshot-damaged",
    /// A person deleted a snapshot.
    DataSnapshotRemoved => "data.snapshot-removed",
    /// PostgreSQL's saved WAL has a gap, so a new base backup is taken.
    DataWalBroken => "data.wal-broken",
    /// A person began to restore a service's data.
    DataRestoreStarted => "data.restore-started",
    /// A person began to move a service's data to another target.
    DataMoveStarted => "data.move-started",
    /// A restore or move has ended, and the new data is in charge.
    DataTransferDone => "data.transfer-done",
    /// A restore or move has failed or was canceled, and the former data stays in charge.
    DataTransferFailed => "data.transfer-failed",
    /// A person uploaded files as a snapshot.
    DataImported => "data.imported",
    /// A person downloaded a snapshot.
    DataExported => "data.exported",
    /// A person opened a clone of a volume's data, to run a command on it.
    DataOpened => "data.opened",
    /// A backup was restored into a clone and started, or that was tried.
    DataBackupTested => "data.backup-tested",
    /// A run of a task was created and waits for a target.
    TaskQueued => "task.queued",
    /// An idempotent task runs again because its result is unknown.
    TaskRequeued => "task.requeued",
    /// A target was allowed to start a task's command.
    TaskStarted => "task.started",
    /// A running task was told to stop.
    TaskCancelRequested => "task.cancel-requested",
    /// A task's command exited with status 0.
    TaskSucceeded => "task.succeeded",
    /// A task's command failed or ran for longer than its timeout.
    TaskFailed => "task.failed",
    /// A task ended because it was canceled.
    TaskCanceled => "task.canceled",
    /// The result of a task is unknown; find out what it did, and record that with
    /// `swell task resolve`.
    TaskUnknown => "task.unknown",
    /// A person recorded the result of a task whose result was unknown.
    TaskResolved => "task.resolved",
    /// An agent registered its machine as a target.
    TargetJoined => "target.joined",
    /// A target was cordoned, so rollouts leave it out.
    TargetCordoned => "target.cordoned",
    /// A cordoned target takes part in rollouts again.
    TargetUncordoned => "target.uncordoned",
    /// A target was drained, so its instances stop.
    TargetDrained => "target.drained",
    /// An administrator changed the labels of a target.
    TargetRelabeled => "target.relabeled",
    /// A target got a new name.
    TargetRenamed => "target.renamed",
    /// A target was removed from the fleet.
    TargetRemoved => "target.removed",
    /// A removed target was allowed to join again.
    TargetAdmitted => "target.admitted",
    /// A runner registered for the first time, or with changed properties.
    RunnerRegistered => "runner.registered",
    /// A runner got other labels, or was drained or resumed.
    RunnerEdited => "runner.edited",
    /// A runner was removed from the cluster.
    RunnerRemoved => "runner.removed",
    /// A gateway was removed.
    GatewayRemoved => "gateway.removed",
    /// Agents connected or disconnected.
    FleetPresenceChanged => "fleet.presence-changed",
    /// Targets were declared lost, or lost targets connected again.
    FleetLostTargetsChanged => "fleet.lost-targets-changed",
    /// Many instances failed, restarted or recovered at once; this event counts those without an
    /// event of their own.
    FleetInstancesChanged => "fleet.instances-changed",
    /// A service on a target crashed, fails its probes or does not start.
    InstanceFailed => "instance.failed",
    /// An agent restarted an instance whose process had ended.
    InstanceRestarted => "instance.restarted",
    /// An instance that had failed is healthy again.
    InstanceRecovered => "instance.recovered",
    /// A deploy or a rollback was requested.
    RolloutCreated => "rollout.created",
    /// A rollout cannot begin yet; `swell why` says what it waits for.
    RolloutBlocked => "rollout.blocked",
    /// A release has been healthy in another environment for long enough to enter this one.
    RolloutPromotionMet => "rollout.promotion-met",
    /// A rollout waits until a person approves it with `swell approve`.
    RolloutApprovalRequested => "rollout.approval-requested",
    /// A person approved a rollout.
    RolloutApproved => "rollout.approved",
    /// A person allowed a rollout to begin during a freeze.
    RolloutFreezeOverridden => "rollout.freeze-overridden",
    /// A person told a rollout to skip all of its remaining bakes.
    RolloutBakesSkipped => "rollout.bakes-skipped",
    /// The rehearsal of a deploy's migration began on a clone.
    RolloutRehearsalStarted => "rollout.rehearsal-started",
    /// A rehearsal ended and chose the deploy's plan, or could not take place.
    RolloutRehearsed => "rollout.rehearsed",
    /// A rehearsal chose a plan that a person has to accept.
    RolloutPlanDoubted => "rollout.plan-doubted",
    /// A person accepted the plan that a rehearsal had chosen.
    RolloutPlanAccepted => "rollout.plan-accepted",
    /// The old release of a switch was started again before its migration had ended.
    RolloutHoldEnded => "rollout.hold-ended",
    /// A bake was shortened, because it has its evidence or the release ends an outage.
    RolloutBakeChanged => "rollout.bake-changed",
    /// A bake or the wait for a wave began again, because it was disturbed from outside.
    RolloutStepRepeated => "rollout.step-repeated",
    /// Failures rose, so users were taken off the new release to see whether they end.
    RolloutWithdrawn => "rollout.withdrawn" | "rollout.recheck-started",
    /// A withdrawal has ended, and the new release gets its users again.
    RolloutWithdrawalEnded => "rollout.withdrawal-ended" | "rollout.recheck-ended",
    /// Failures rose during or after a rollout, and going back is not safe or would not help.
    RolloutWatchAlerted => "rollout.watch-alerted" | "rollout.recheck-skipped" | "rollout.recheck-held",
    /// A release has served enough users, or its three days of probation are over.
    RolloutProbationEnded => "rollout.probation-ended",
    /// A person ended a withdrawal, and gave the new release its users again.
    RolloutReleaseKept => "rollout.release-kept",
    /// A release proved bad after its rollout had ended, and is rolled back.
    RolloutWatchFailed => "rollout.watch-failed",
    /// A rollout began to change targets.
    RolloutStarted => "rollout.started",
    /// The canary's targets are healthy, and the rollout began to watch them.
    RolloutCanaryCheckStarted => "rollout.canary-check-started",
    /// A rollout went on beyond its first wave or batch.
    RolloutExpanded => "rollout.expanded",
    /// A wave of a rollout began; `wave` has its number.
    RolloutWaveStarted => "rollout.wave-started",
    /// Targets were assigned the new release.
    RolloutTargetsAssigned => "rollout.targets-assigned",
    /// The number of healthy, failed or restored targets of a rollout changed.
    RolloutProgressed => "rollout.progressed",
    /// A gate of a rollout reached a verdict.
    RolloutGateJudged => "rollout.gate-judged",
    /// The new release's share of the traffic changed.
    RolloutTrafficShifted => "rollout.traffic-shifted",
    /// Targets get the current version of a secret, because the version of their release was
    /// revoked.
    RolloutSecretReplaced => "rollout.secret-replaced",
    /// A person or a gate paused a rollout.
    RolloutPaused => "rollout.paused",
    /// A release's processes or the use of a route look suspect, but its rollout continues.
    RolloutWarned => "rollout.warned",
    /// A paused rollout was resumed.
    RolloutResumed => "rollout.resumed",
    /// A person asked to abort a rollout.
    RolloutAbortRequested => "rollout.abort-requested",
    /// A rollout began to return its targets to the stable release.
    RolloutRollbackStarted => "rollout.rollback-started",
    /// Targets that the rollout had changed were assigned the stable release again.
    RolloutTargetsReverted => "rollout.targets-reverted",
    /// A rollout succeeded, and its release is now the stable one.
    RolloutDeployed => "rollout.deployed",
    /// A rollout ended with its targets back on the stable release.
    RolloutRolledBack => "rollout.rolled-back",
    /// A rollout ended before it changed any target.
    RolloutCanceled => "rollout.canceled",
    /// A rollout ended because a rollback took its place.
    RolloutPreempted => "rollout.preempted",
    /// A rollout ended with targets that could not be rolled back; `swell why` says what to do.
    RolloutFailed => "rollout.failed",
    /// An old rollout moved to the archive.
    RolloutArchived => "rollout.archived",
}

names! {
    /// The name of a value in [`Event::data`]. Stable.
    DataKey, "a key of an event's data, such as `pipeline`";
    Addresses => "addresses",
    After => "after",
    Attempt => "attempt",
    Artifact => "artifact",
    Build => "build",
    By => "by",
    Changed => "changed",
    Command => "command",
    Commit => "commit",
    /// Id of a condition, which is the same in all of its events.
    Condition => "condition",
    Connected => "connected",
    Count => "count",
    DeadlineMs => "deadline_ms",
    Disconnected => "disconnected",
    DownBefore => "down_before",
    DurationMs => "duration_ms",
    Environment => "environment",
    ExitCode => "exit_code",
    ExpiresAt => "expires_at",
    Failed => "failed",
    Flag => "flag",
    Forced => "forced",
    Returned => "returned",
    Gate => "gate",
    Gateway => "gateway",
    Healthy => "healthy",
    Holder => "holder",
    Host => "host",
    Image => "image",
    /// Kind of a condition, such as `service-down`.
    Kind => "kind",
    Labels => "labels",
    /// The uses of a join token, and what joiners may claim.
    Terms => "terms",
    LeftOut => "left_out",
    Lost => "lost",
    MaxFailures => "max_failures",
    Manifest => "manifest",
    Phase => "phase",
    Percent => "percent",
    Pipeline => "pipeline",
    /// What is worse about a release's processes, such as `cpu` or `memory`.
    ProcessSignal => "process_signal",
    Purpose => "purpose",
    Reason => "reason",
    Ref => "ref",
    Region => "region",
    Release => "release",
    /// What to do about a condition.
    Remedy => "remedy",
    Request => "request",
    Requests => "requests",
    /// The ids of a few requests, as in the gateways' access logs.
    RequestIds => "request_ids",
    /// A method and a path with its ids folded, such as `POST /orders/:id/pay`.
    Route => "route",
    /// How requests ended, such as `500` or `hung`.
    Statuses => "statuses",
    Restarts => "restarts",
    Restored => "restored",
    Role => "role",
    Rollout => "rollout",
    Runner => "runner",
    Secret => "secret",
    Segment => "segment",
    Server => "server",
    Service => "service",
    /// What a moved instance finds on its new target: `copied` or `empty`.
    Data => "data",
    Setting => "setting",
    SizeBytes => "size_bytes",
    Skipped => "skipped",
    /// A condition in a sentence.
    Snapshot => "snapshot",
    Summary => "summary",
    Target => "target",
    Targets => "targets",
    Task => "task",
    /// A share of the traffic, such as `5%`.
    Traffic => "traffic",
    Unavailable => "unavailable",
    Unchanged => "unchanged",
    Unreachable => "unreachable",
    UpTo => "up_to",
    Verdict => "verdict",
    Version => "version",
    Wave => "wave",
    Waves => "waves",
    Window => "window",
    Zone => "zone",
}

impl EventKind {
    /// Whether the event is a step of work that other events sum up, or housekeeping. A list of
    /// changes leaves these out.
    pub const fn is_routine(self) -> bool {
        use EventKind::*;
        matches!(
            self,
            ClusterEpochBegun
                | ClusterTimeConfirmed
                | ClusterEventsArchived
                | BackupStarted
                | TokenLinkUsed
                | PersonSignedIn
                | PersonSignedOut
                | SecretRead
                | SecretGranted
                | AccessDenied
                | RepositoryBundlesMerged
                | CleanupFinished
                | PipelinePushSkipped
                | BuildQueued
                | BuildRequeued
                | BuildAssigned
                | BuildStarted
                | BuildTestingStarted
                | BuildPackagingStarted
                | BuildUploadingStarted
                | BuildPhaseEnded
                | BuildAttemptLost
                | BuildSucceeded
                | BuildSuperseded
                | BuildArchived
                | ArtifactDeleted
                | ReleaseArchived
                | EnvironmentTargetsCaughtUp
                | EnvironmentRestartAdvanced
                | EnvironmentWarmTimeEnded
                | FleetPresenceChanged
                | RolloutBlocked
                | RolloutPromotionMet
                | DataSnapshotTaken
                | TaskStarted
                | TaskQueued
                | RolloutStarted
                | RolloutCanaryCheckStarted
                | RolloutExpanded
                | RolloutWaveStarted
                | RolloutTargetsAssigned
                | RolloutProgressed
                | RolloutGateJudged
                | RolloutTrafficShifted
                | RolloutTargetsReverted
                | RolloutArchived
        )
    }

    /// The event of a build that enters `state` from another one. A new build has
    /// [`EventKind::BuildQueued`].
    pub const fn of_build_state(state: BuildState) -> Self {
        match state {
            BuildState::Queued => Self::BuildRequeued,
            BuildState::Building => Self::BuildStarted,
            BuildState::Testing => Self::BuildTestingStarted,
            BuildState::Packaging => Self::BuildPackagingStarted,
            BuildState::Uploading => Self::BuildUploadingStarted,
            BuildState::ReadyToDeploy | BuildState::Passed => Self::BuildSucceeded,
            BuildState::BuildFailed | BuildState::TestFailed => Self::BuildFailed,
            BuildState::Canceled => Self::BuildCanceled,
            BuildState::Superseded => Self::BuildSuperseded,
            BuildState::TimedOut => Self::BuildTimedOut,
            BuildState::Exhausted => Self::BuildExhausted,
        }
    }

    /// The event of a task's run that enters `state`.
    pub const fn of_task_state(state: TaskState) -> Self {
        match state {
            TaskState::Queued => Self::TaskQueued,
            TaskState::Running => Self::TaskStarted,
            TaskState::Unknown => Self::TaskUnknown,
            TaskState::Succeeded => Self::TaskSucceeded,
            TaskState::Failed => Self::TaskFailed,
            TaskState::Canceled => Self::TaskCanceled,
        }
    }

    /// The event of a rollout that enters `state`.
    pub const fn of_rollout_state(state: RolloutState) -> Self {
        match state {
            RolloutState::Blocked => Self::RolloutBlocked,
            RolloutState::Deploying => Self::RolloutStarted,
            RolloutState::CanaryCheck => Self::RolloutCanaryCheckStarted,
            RolloutState::RollingOut => Self::RolloutExpanded,
            RolloutState::RollingBack => Self::RolloutRollbackStarted,
            RolloutState::Deployed => Self::RolloutDeployed,
            RolloutState::RolledBack => Self::RolloutRolledBack,
            RolloutState::Canceled => Self::RolloutCanceled,
            RolloutState::Preempted => Self::RolloutPreempted,
            RolloutState::Failed => Self::RolloutFailed,
        }
    }

    /// Whether a build changes its state with the event, whose `from` and `to` name the states.
    #[cfg(any(test, feature = "testing"))]
    pub fn is_build_transition(self) -> bool {
        self == Self::BuildQueued
            || BuildState::ALL.iter().any(|state| Self::of_build_state(*state) == self)
    }

    /// Whether a rollout changes its state with the event, whose `from` and `to` name the states.
    #[cfg(feature = "testing")]
    pub fn is_rollout_transition(self) -> bool {
        self != Self::RolloutBlocked
            && RolloutState::ALL.iter().any(|state| Self::of_rollout_state(*state) == self)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn event_kinds_follow_one_grammar_and_are_read_back_from_their_names() {
        for kind in EventKind::ALL {
            let (noun, verb) = kind.as_str().split_once('.').unwrap();
            let is_word = |text: &str| {
                !text.is_empty() && text.chars().all(|c| c.is_ascii_lowercase() || c == '-')
            };
            assert!(is_word(noun) && !noun.contains('-') && is_word(verb), "{kind}");
            assert_eq!(kind.as_str().parse(), Ok(*kind));
            assert_eq!(serde_json::to_string(kind).unwrap(), format!("\"{kind}\""));
        }
        assert!("build.state".parse::<EventKind>().is_err());
    }

    #[test]
    fn data_keys_are_read_back_from_their_names() {
        for key in DataKey::ALL {
            assert_eq!(
                rmp_serde::from_slice::<DataKey>(&rmp_serde::to_vec(key).unwrap()).unwrap(),
                *key
            );
        }
    }
}
