//! Turns the model's typed reasons into sentences for people. The functions are pure and read no
//! state. In these sentences, waves are numbered from 1.

use swell_records::{
    build::{ACKNOWLEDGE_WITHIN, LossReason, RUNNER_GRACE},
    cluster::actor_failure::ActorFailure,
    event::{DataKey, Event, EventKind},
    gate::Gate,
    pipeline::SkipReason,
    protection::Promotion,
    rejection::Rejection,
    release::REF_MOVED,
    rollout::{
        BlockReason, Disturbance, EndReason, Evidence, FailedTarget, FailureCause, PauseReason,
        RollbackReason, Rollout, RolloutHead, StartReason, TargetSample, Unsplit, WaitReason,
    },
    task::TaskState,
};
use swell_system::cron::utc_text;
use swell_values::units::Millis;

use crate::traffic::judgment::{self, Compared};

/// The options when only a person can make the rollout continue.
const PROMOTE_OR_ABORT: &str = "promote or abort";
/// The options when too many targets are unavailable. Promoting is not one, because it cannot
/// exceed `max_unavailable`.
const REPAIR_OR_ABORT: &str = "repair or drain the unavailable targets and resume, or abort";
/// The options after a failed check has paused the rollout.
const AFTER_A_CHECK: &str = "resume repeats the bake, promote skips it, and abort rolls back";

/// Why a rollout does not go back by itself after a switch.
const AFTER_A_SWITCH: &str = "the old release may not work with the migrated data";

/// What a deploy does while its rehearsal runs.
pub const REHEARSING: &str = "the migration is being rehearsed on a copy of the data";

/// What a rollout waits for if nothing is in its way.
pub const NEXT_STEP: &str = "its next step";

/// Formats a sample of targets as `web-1, web-2 and 7 more`.
pub fn targets(sample: &TargetSample) -> String {
    let names: Vec<String> = sample.names.iter().map(ToString::to_string).collect();
    match (names.join(", "), sample.count - (names.len() as u64).min(sample.count)) {
        (names, 0) => names,
        (names, more) if names.is_empty() => format!("{more} targets"),
        (names, more) => format!("{names} and {more} more"),
    }
}

/// What a rollout waits for, as a phrase that follows "waits for". For a blocked rollout, this is
/// the clause from [`block`].
pub fn wait(reason: &WaitReason, compared: &Compared) -> String {
    match reason {
        WaitReason::Blocked(blocked) => block(blocked),
        WaitReason::NextStep => NEXT_STEP.to_owned(),
        WaitReason::Rollback(rollback) => format!("rollback {rollback} to take its place"),
        WaitReason::Paused { by, reason: PauseReason::Requested(text) } => {
            with_text(format!("somebody to resume it; paused by {}", by.name), text.as_deref())
        }
        WaitReason::Paused { reason, .. } if is_switch(compared) => {
            format!("a person: {}", pause(reason, compared).unwrap_or_default())
        }
        WaitReason::Paused {
            reason: PauseReason::Irreversible(reason @ Evidence::UnavailabilityExhausted { .. }),
            ..
        } => {
            format!(
                "somebody to {REPAIR_OR_ABORT}: {}; the release is irreversible",
                evidence(reason, compared)
            )
        }
        WaitReason::Paused { reason: PauseReason::Irreversible(reason), .. } => {
            format!(
                "somebody to promote or abort it: {}; the release is irreversible",
                evidence(reason, compared)
            )
        }
        WaitReason::Paused { reason, .. } => {
            format!("a person: {}", pause(reason, compared).unwrap_or_default())
        }
        WaitReason::Task { run, name, earlier: Some(earlier), .. } => {
            format!("{earlier}, an earlier migration, to end before {name} ({run}) can start")
        }
        WaitReason::Task { run, name, target: None, .. } => {
            format!("a connected target that can run the task {name} ({run})")
        }
        WaitReason::Task { run, name, state: TaskState::Queued, target: Some(target), .. } => {
            format!("{target} to fetch the release and start the task {name} ({run})")
        }
        WaitReason::Task { run, name, state, target: Some(target), .. } => {
            format!("the task {name} ({run}), which is {} on {target}", state.name())
        }
        WaitReason::TaskUnknown { run, name, exit } => {
            let exit = exit.as_ref().map(ToString::to_string).unwrap_or_default();
            format!(
                "a person: the task {name} {exit}, so its result is unknown; check what it did, and say so with `swell task resolve {run} DECISION --why TEXT`: succeeded, failed or retry"
            )
        }
        WaitReason::RegionUnhealthy { region, targets: sample } => {
            format!(
                "region {region} to recover, where {} did not serve before this release; `promote --force` enters it, or abort",
                targets(sample)
            )
        }
        WaitReason::Withdrawal => format!("the watch, which has withdrawn {}", compared.new),
        WaitReason::Checks { gates } => judgment::awaited(gates),
        WaitReason::Convergence { targets: sample, remaining } => {
            format!("{} to become healthy (at most {remaining} more)", targets(sample))
        }
        WaitReason::Switch { gate, targets: sample } => {
            let part = match gate {
                Gate::Fetch => "fetch the release",
                Gate::StopWorkers => "stop the old workers and jobs",
                _ => "stop the old release",
            };
            format!("{} to {part}", targets(sample))
        }
        WaitReason::Stall { targets: sample } => {
            format!("{} to answer again: both releases stall there", targets(sample))
        }
        WaitReason::Bake { elapsed, duration } => format!("the bake: {elapsed} of {duration}"),
        WaitReason::Availability { targets: sample } => {
            format!("other targets to be available again before {} can change", targets(sample))
        }
        WaitReason::Connection { targets: sample } => format!("{} to connect", targets(sample)),
        WaitReason::Reconnection { targets: sample } => {
            format!("{} to connect again or to be lost", targets(sample))
        }
        WaitReason::HealthyTargetsLost { targets: sample } => {
            format!(
                "{} to connect again: healthy at first and now lost; {PROMOTE_OR_ABORT}",
                targets(sample)
            )
        }
        WaitReason::NoTargetsLeft { wave } => {
            format!("a person: wave {} has no targets left; {PROMOTE_OR_ABORT}", wave + 1)
        }
        WaitReason::NoTargetsConnected { wave } => {
            format!("a target to connect: wave {} has no connected targets", wave + 1)
        }
        WaitReason::NoTargetsHealthy { wave, targets: sample } => {
            format!(
                "{} to become healthy: wave {} has no healthy targets; {PROMOTE_OR_ABORT}",
                targets(sample),
                wave + 1
            )
        }
        WaitReason::Restoration { targets: sample } => format!("{} to go back", targets(sample)),
    }
}

fn is_switch(compared: &Compared) -> bool {
    compared.settings.is_some_and(|settings| settings.unsplit == Some(Unsplit::Switch))
}

/// What a failed rollout waits for. This is always a person, because nothing continues
/// automatically.
pub fn failed(rollout: &RolloutHead) -> String {
    let reason = rollout.end_reason.as_ref().map(|reason| end(reason, &Compared::of(rollout)));
    let reason = reason.unwrap_or_else(|| "not everything could go back".to_owned());
    format!("a person: {reason}")
}

/// Names the `stuck` targets, which could not be reverted, followed by the reason for the rollback.
pub fn not_restored(rollout: &RolloutHead, stuck: &TargetSample) -> String {
    let cause =
        rollout.rollback_reason.as_ref().map(|reason| rollback(reason, &Compared::of(rollout)));
    let cause = cause.map(|cause| format!("; reason of the rollback: {cause}"));
    format!("{} could not go back{}", targets(stuck), cause.unwrap_or_default())
}

/// The hint for targets that could not be reverted. Uses the hint of the first such target that
/// reported a failure.
pub fn not_restored_hint(rollout: &Rollout) -> Option<String> {
    let is_stuck = |failed: &&FailedTarget| {
        failed.reverting && rollout.sets.restore_failed.contains(failed.target)
    };
    rollout.failures.iter().find(is_stuck).map(|failed| failed.failure.hint.clone())
}

/// Renders the reason why an attempt is lost. `runner` is the subject of the sentence, such as
/// `runner r1`.
pub fn loss(reason: &LossReason, runner: &str) -> String {
    match reason {
        LossReason::NotAcknowledged => {
            format!("{runner} did not acknowledge the attempt within {ACKNOWLEDGE_WITHIN}")
        }
        LossReason::NotOnRunner => format!("{runner} no longer has the attempt"),
        LossReason::RunnerSilent => {
            format!("{runner} has been silent for more than {RUNNER_GRACE}")
        }
        LossReason::NeedsMore(_) => {
            "its pipeline file asks for more CPU or memory than it was scheduled for".to_owned()
        }
        LossReason::Reported(text) => text.clone(),
    }
}

/// The wait reason for a resource whose actor keeps failing.
pub fn actor_failure(failure: &ActorFailure) -> String {
    format!(
        "the leading server, where its controller keeps failing and is restarted: {}",
        failure.why
    )
}

/// Why a rollout has not begun.
pub fn block(reason: &BlockReason) -> String {
    match reason {
        BlockReason::Rollout(id) => format!("rollout {id} is at work in this environment"),
        BlockReason::Accessory { accessory, rollout: Some(id) } => {
            format!("the accessory {accessory} is being deployed by {id}")
        }
        BlockReason::Accessory { accessory, rollout: None } => {
            format!("the accessory {accessory} is not healthy")
        }
        BlockReason::Transfer(volume) => {
            format!("the data of {} is being restored or moved", volume.deployment.pipeline)
        }
        BlockReason::Snapshot { volume, has_failed: false } => {
            format!("a snapshot of {} is being taken", volume.deployment.pipeline)
        }
        BlockReason::Snapshot { volume, has_failed: true } => {
            format!("the snapshot of {} before the migration failed", volume.deployment.pipeline)
        }
        BlockReason::Restart => "targets are restarting in this environment".to_owned(),
        BlockReason::Withdrawal { rollout } => {
            format!("failures rose with the release of {rollout}, which is being tested")
        }
        BlockReason::Window { name, until } => {
            format!("the environment is in its freeze window {name} until {}", utc_text(until.0))
        }
        BlockReason::Promotion(Promotion { from, healthy_for: Millis(0) }) => {
            format!("the release must be healthy in {from} first")
        }
        BlockReason::Promotion(Promotion { from, healthy_for }) => {
            format!("the release must be healthy in {from} for {healthy_for} first")
        }
        BlockReason::Approval { missing, approvers, is_pusher_known } => {
            let count = if *missing == 1 {
                "an approval".to_owned()
            } else {
                format!("{missing} approvals")
            };
            let by = match approvers {
                None => " by somebody who did not push the release or ask for it".to_owned(),
                Some(names) if names.len() < *missing as usize => {
                    ", and too few of the environment's approvers are left to give that".to_owned()
                }
                Some(names) => format!(" by {}", names.join(" or ")),
            };
            let why = if *is_pusher_known {
                ""
            } else {
                "; one more than usual is needed, because the pusher is not known"
            };
            format!("it needs {count}{by}{why}")
        }
        BlockReason::Rehearsal => REHEARSING.to_owned(),
        BlockReason::RehearsalDoubts => "a person has to accept the rehearsal's plan".to_owned(),
        BlockReason::Planning => "it waits for its plan".to_owned(),
        BlockReason::Frozen(freeze) => {
            with_text(format!("the environment is frozen by {}", freeze.by.name), Some(&freeze.why))
        }
    }
}

/// Appends a person's own comment to a sentence about that person's action.
fn with_text(sentence: String, text: Option<&str>) -> String {
    match text {
        Some(text) if !text.trim().is_empty() => format!("{sentence}: {text}"),
        _ => sentence,
    }
}

/// Why a rollout is paused. Returns `None` if a person paused it without giving a reason.
pub fn pause(reason: &PauseReason, compared: &Compared) -> Option<String> {
    match reason {
        PauseReason::Requested(text) => text.clone(),
        PauseReason::RolledBackIn(environment) => Some(format!(
            "the release failed in {environment}, and was rolled back there: abort the rollout, or \
             resume it if the cause does not apply here"
        )),
        PauseReason::Irreversible(reason) if is_switch(compared) => {
            Some(format!("{}; {AFTER_A_SWITCH}", evidence(reason, compared)))
        }
        PauseReason::Irreversible(reason) => {
            let way_out = if matches!(reason, Evidence::UnavailabilityExhausted { .. }) {
                REPAIR_OR_ABORT
            } else {
                PROMOTE_OR_ABORT
            };
            Some(format!("{}; the release is irreversible: {way_out}", evidence(reason, compared)))
        }
        PauseReason::Suspect(reason) => {
            let is_split = compared.settings.is_none_or(|settings| settings.unsplit.is_none());
            let traffic = if is_split {
                format!("; {} has all traffic for now", compared.old)
            } else {
                String::new()
            };
            Some(format!("{}{traffic}; {AFTER_A_CHECK}", evidence(reason, compared)))
        }
        PauseReason::NoWayBack(reason @ Evidence::Watch(_)) => Some(evidence(reason, compared)),
        PauseReason::NoWayBack(reason) => Some(format!(
            "{}; but {} does worse, so users stay where they are",
            evidence(reason, compared),
            compared.old
        )),
        PauseReason::Inconclusive(reason) => {
            Some(format!("{}; {AFTER_A_CHECK}", evidence(reason, compared)))
        }
    }
}

/// The first known of these reasons: why a rollout was rolled back, why it ended, and why it was
/// started. Returns `None` if there is none.
pub fn why(rollout: &RolloutHead) -> Option<String> {
    let compared = &Compared::of(rollout);
    let ended = if rollout.rollback_reason.is_none() {
        rollout.end_reason.as_ref().map(|reason| end(reason, compared))
    } else {
        None
    };
    let started = match &rollout.start_reason {
        StartReason::Requested(text) => text.clone(),
        StartReason::Branch(branch) => Some(format!("pushes to {branch} deploy automatically")),
        StartReason::Tag(tag) => Some(format!("the tag {tag} deploys automatically")),
        StartReason::Upload(branch) => {
            Some(format!("an upload claims to be of {branch}, which deploys automatically"))
        }
        StartReason::NeededBy(deploy) => Some(format!("{deploy} needs this accessory")),
        StartReason::Cleared(earlier) => {
            Some(format!("{earlier} was taken back, and the old release did no better"))
        }
        StartReason::Follows(other) => Some(format!("{} follows {other}", rollout.environment)),
        StartReason::Watch { rollout: watched, evidence: found } => {
            let reversed =
                Compared { new: compared.old.clone(), old: compared.new.clone(), settings: None };
            Some(format!("after {watched} had ended, {}", evidence(found, &reversed)))
        }
    };
    rollout.rollback_reason.as_ref().map(|reason| rollback(reason, compared)).or(ended).or(started)
}

/// The hint for the verdict of a check that paused a rollout or rolled it back.
pub fn verdict_hint(rollout: &RolloutHead) -> Option<String> {
    match (&rollout.rollback_reason, rollout.paused.as_ref().map(|pause| &pause.reason)) {
        (Some(RollbackReason::Verdict { evidence, .. }), _)
        | (
            None,
            Some(
                PauseReason::Irreversible(evidence)
                | PauseReason::Suspect(evidence)
                | PauseReason::Inconclusive(evidence),
            ),
        ) => judgment::hint(evidence, rollout),
        _ => None,
    }
}

/// Explains why a release was rolled back.
pub fn rollback(reason: &RollbackReason, compared: &Compared) -> String {
    match reason {
        RollbackReason::Verdict { evidence: reason, .. } => evidence(reason, compared),
        RollbackReason::Aborted { by, why } => {
            why.clone().unwrap_or_else(|| format!("aborted by {}", by.name))
        }
        RollbackReason::Requested { by, why } => {
            why.clone().unwrap_or_else(|| format!("rolled back by {}", by.name))
        }
    }
}

/// Renders the reason why a rollout ended in another state than Deployed.
pub fn end(reason: &EndReason, compared: &Compared) -> String {
    match reason {
        EndReason::Aborted { by, why } => {
            why.clone().unwrap_or_else(|| format!("aborted by {}", by.name))
        }
        EndReason::Superseded { by } => format!("{by} took its place in the queue"),
        // The request had succeeded, so nobody has seen the hint.
        EndReason::Rejected(rejection) if matches!(**rejection, Rejection::Accessory(_)) => {
            format!("{rejection}; {}", crate::remedy::hint_for(rejection))
        }
        EndReason::Rejected(rejection) => rejection.to_string(),
        EndReason::Rehearsed => "only a rehearsal was asked for".to_owned(),
        EndReason::Preempted { by, why: Some(why) } => format!("{by} rolls back: {why}"),
        EndReason::Preempted { by, why: None } => format!("{by} rolls back"),
        EndReason::NothingChanged => "no target was changed".to_owned(),
        EndReason::Restored { unreachable: 0 } => "every changed target is back".to_owned(),
        EndReason::Restored { unreachable } => {
            format!(
                "every changed target is back but {unreachable} unreachable ones, which converge when they return"
            )
        }
        EndReason::NotRestored { targets } => format!("{targets} targets could not go back"),
        EndReason::Verdict { evidence: reason, .. } => evidence(reason, compared),
    }
}

/// Describes the evidence on which a gate was judged.
pub fn evidence(evidence: &Evidence, compared: &Compared) -> String {
    match evidence {
        Evidence::Converged { healthy, failed, down_before, left_out } => {
            let mut text =
                format!("{healthy} of {} targets are healthy", healthy + failed + down_before);
            if *down_before > 0 {
                text += &format!("; {down_before} already down before");
            }
            if *left_out > 0 {
                text += &format!("; {left_out} left out (disconnected or cordoned), updated later");
            }
            text
        }
        Evidence::Switch { ready, missing } if missing.count == 0 => {
            format!("{ready} of {ready} targets are ready")
        }
        Evidence::Switch { ready, missing } => {
            format!(
                "{ready} of {} targets are ready, but not {}",
                ready + missing.count,
                targets(missing)
            )
        }
        Evidence::Baked { healthy, changed, duration } => {
            format!("{healthy} of {changed} targets stayed healthy for {duration}")
        }
        Evidence::TooManyFailures { failed, max_failures: 0, cause } => {
            format!("{} failed{}", targets(failed), because(cause.as_ref()))
        }
        Evidence::TooManyFailures { failed, max_failures, cause } => {
            format!(
                "{} failed, and at most {max_failures} may{}",
                targets(failed),
                because(cause.as_ref())
            )
        }
        Evidence::NoneHealthy { failed, cause } => {
            format!(
                "{} failed, and no target of this wave is healthy{}",
                targets(failed),
                because(cause.as_ref())
            )
        }
        Evidence::NoneReached { targets: sample } => {
            format!("no target was changed: {} could not be reached", targets(sample))
        }
        Evidence::UnavailabilityExhausted { unchanged, unavailable } => {
            format!(
                "{} cannot be changed: {} use up what may be unavailable at once",
                targets(unchanged),
                targets(unavailable)
            )
        }
        Evidence::Promoted { by, why } => {
            why.clone().unwrap_or_else(|| format!("promoted by {}", by.name))
        }
        Evidence::Task { run: Some(run), name, exit: Some(exit) } => {
            format!("the task {name} ({run}) {exit}")
        }
        Evidence::Task { .. } => "the migration of this build has run here before".to_owned(),
        Evidence::Traffic(traffic) => judgment::traffic(traffic, compared),
        Evidence::Fuse(fuse) => judgment::fuse(fuse, compared),
        Evidence::BothReleasesFail { service, old } => format!(
            "service {service} fails in both releases: {} fails its probes too, on {}",
            compared.old,
            targets(old)
        ),
        Evidence::Disturbed(Disturbance::Stall { targets: sample }) => {
            judgment::stall(&targets(sample))
        }
        Evidence::Disturbed(Disturbance::Flood { service }) => judgment::flood(service.as_str()),
        Evidence::Process(found) => crate::processes::sentence(found, &compared.new),
        Evidence::Watch(found) => crate::traffic::finding::sentence(found, compared),
        Evidence::Maintenance => judgment::MAINTENANCE.to_owned(),
        Evidence::TimedOutUnderLoad { failed } => format!(
            "probes timed out on {} under the full traffic, which may be overload",
            targets(failed)
        ),
        Evidence::GatewaysSilent { names, count } => judgment::silent_gateways(names, *count),
        Evidence::Http { path, requests, failed, success, last_failure } => judgment::http(
            path,
            *failed,
            *requests,
            *success,
            last_failure.as_deref(),
            &compared.new,
        ),
        Evidence::Query { query, result } => judgment::query(query, result, compared),
    }
}

/// Rounds a deadline up for display: to whole seconds, or to tens of seconds if it is longer than a
/// minute.
pub fn rounded(deadline: Millis) -> Millis {
    Millis(deadline.0.next_multiple_of(if deadline.0 > 60_000 { 10_000 } else { 1000 }))
}

fn because(cause: Option<&FailureCause>) -> String {
    match cause {
        Some(FailureCause::Reported(text)) => format!(": {text}"),
        Some(FailureCause::Deadline(deadline)) => {
            format!(": not healthy within {}", rounded(*deadline))
        }
        Some(FailureCause::TooLarge(oversize)) => format!(": {oversize}"),
        None => String::new(),
    }
}

/// Renders what happened to instances and targets, such as `shop/web: exit 7, restart 37`.
fn fleet_sentence(event: &Event) -> Option<String> {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    let pipeline = data(DataKey::Pipeline);
    let targets = data(DataKey::Targets);
    let why = event.why.as_deref();
    let service = || {
        event
            .data
            .get(&DataKey::Service)
            .map_or_else(|| pipeline.to_owned(), |service| format!("{pipeline}/{service}"))
    };

    Some(match event.kind {
        EventKind::InstanceFailed => format!("{}: {}", service(), why.unwrap_or("not healthy")),
        EventKind::InstanceRestarted => format!(
            "{}: {}, restart {}",
            service(),
            why.unwrap_or("ended"),
            data(DataKey::Restarts)
        ),
        EventKind::InstanceRecovered => format!("{}: healthy again", service()),
        EventKind::FleetInstancesChanged => {
            let [failed, restarted, recovered] =
                [DataKey::Failed, DataKey::Restarts, DataKey::Healthy].map(data);
            format!(
                "further instances: {failed} failed, {restarted} restarted, {recovered} recovered"
            )
        }
        EventKind::FleetPresenceChanged => {
            format!(
                "{} connected, {} disconnected",
                data(DataKey::Connected),
                data(DataKey::Disconnected)
            )
        }
        EventKind::FleetLostTargetsChanged => match data(DataKey::Lost) {
            "0" => format!("{} no longer lost: {targets}", data(DataKey::Returned)),
            lost => format!("{lost} lost: {targets}"),
        },
        EventKind::EnvironmentRestartRequested => match event.data.get(&DataKey::Target) {
            Some(target) => with_text(format!("{pipeline} on {target}"), why),
            None => with_text(pipeline.to_owned(), why),
        },
        EventKind::EnvironmentRestartAdvanced | EventKind::EnvironmentRestartEnded => {
            format!("{pipeline}: {} of {targets} targets restarted", data(DataKey::Healthy))
        }
        _ => return None,
    })
}

/// Renders the reasons of builds and pushes, which have no numbers.
fn event_sentence(event: &Event) -> Option<String> {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    Some(match event.kind {
        EventKind::RolloutRehearsed if data(DataKey::Verdict) == "usual" => {
            format!("not everything was rehearsed, because {}", event.why.as_ref()?)
        }
        EventKind::TaskQueued => data(DataKey::Command).to_owned(),
        EventKind::EnvironmentWindowAdded => data(DataKey::Terms).to_owned(),
        _ if data(DataKey::Reason) == "task" => event.why.clone()?,
        EventKind::BuildSuperseded => format!("{} is newer", data(DataKey::Build)),
        EventKind::ReleaseDeploySkipped if data(DataKey::Reason) == REF_MOVED => {
            let commit = data(DataKey::Commit).get(..12).unwrap_or_default();
            format!(
                "{} is at {commit} by now: deploy the release by hand if you still want it",
                data(DataKey::Ref)
            )
        }
        EventKind::ReleaseDeploySkipped
            if data(DataKey::Reason) == SkipReason::RefDeleted.name() =>
        {
            format!(
                "{} was deleted, or the source changed: deploy the release by hand if you still want it",
                data(DataKey::Ref)
            )
        }
        EventKind::RolloutRolledBack if data(DataKey::Reason) == "restored" => end(
            &EndReason::Restored { unreachable: data(DataKey::Unreachable).parse().ok()? },
            &Compared::default(),
        ),
        EventKind::PipelinePushSkipped => {
            crate::pipeline::skipped_push::why(SkipReason::named(data(DataKey::Reason))?).to_owned()
        }
        _ => loss(&LossReason::named(data(DataKey::Reason))?, "the runner"),
    })
}

/// The reason for an event. It combines the event's coded reason and numbers with any text that a
/// person or an agent wrote.
pub fn event_why(event: &Event) -> Option<String> {
    if let Some(remedy) = event.data.get(&DataKey::Remedy) {
        return Some(event.why.as_ref().map_or(remedy.clone(), |why| format!("{why}; {remedy}")));
    }
    if let Some(rejection) = &event.rejection {
        return Some(format!("{rejection}: {}", crate::remedy::hint_for(rejection)));
    }
    if let Some(sentence) = fleet_sentence(event)
        .or_else(|| crate::traffic::watch::event_sentence(event))
        .or_else(|| crate::access::secret::secret_sentence(event))
        .or_else(|| crate::fleet::diagnosis::event_sentence(event))
        .or_else(|| crate::processes::event_sentence(event))
        .or_else(|| event_sentence(event))
        .or_else(|| judgment::event_sentence(event))
    {
        return Some(sentence);
    }

    let Some(code) = event.data.get(&DataKey::Reason) else { return event.why.clone() };
    let numbers = [
        DataKey::Healthy,
        DataKey::Failed,
        DataKey::MaxFailures,
        DataKey::Changed,
        DataKey::Unreachable,
        DataKey::Targets,
    ];

    let known = numbers.iter().filter_map(|key| {
        Some(format!("{} {}", key.as_str().replace('_', " "), event.data.get(key)?))
    });
    let known: Vec<String> = known.collect();
    let mut text = code.replace('-', " ");
    if !known.is_empty() {
        text += &format!(" ({})", known.join(", "));
    }
    if let Some(why) = &event.why {
        text += &format!(": {why}");
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use swell_values::{
        digest::Digest,
        event_seq::EventSeq,
        principal::{Principal, Role},
        subject::Subject,
        units::Timestamp,
    };

    use super::*;

    #[test]
    fn coded_reasons_of_events_are_sentences() {
        let event = |kind, reason: &str| Event {
            seq: EventSeq::default(),
            at: Timestamp(1),
            principal: Principal::system("deploy"),
            subject: Subject::Cluster,
            kind,
            from: None,
            to: None,
            why: None,
            rejection: None,
            data: BTreeMap::from([(DataKey::Reason, reason.to_owned())]),
            previous: Digest::default(),
        };

        let note = |kind, reason| event_why(&event(kind, reason)).unwrap_or_default();
        assert_eq!(
            note(EventKind::PipelinePushSkipped, SkipReason::RefDeleted.name()),
            "the ref was deleted"
        );
        assert_eq!(
            note(EventKind::BuildAttemptLost, LossReason::NotOnRunner.name()),
            "the runner no longer has the attempt"
        );
        assert_eq!(note(EventKind::RolloutPaused, "none-healthy"), "none healthy");
        assert_eq!(
            note(EventKind::RolloutGateJudged, "not-judged"),
            "not judged: 0 requests reached the new release"
        );
        assert!(
            note(EventKind::ReleaseDeploySkipped, REF_MOVED).contains("deploy the release by hand")
        );
        assert!(
            note(EventKind::ReleaseDeploySkipped, SkipReason::RefDeleted.name())
                .contains("was deleted")
        );

        let frozen = Rejection::Frozen(Subject::Environment("production".parse().expect("a name")));
        let refused = Event {
            rejection: Some(Box::new(frozen)),
            ..event(EventKind::RolloutCanceled, "rejected")
        };
        assert_eq!(
            event_why(&refused).as_deref(),
            Some(
                "environment/production is frozen: end the freeze with `swell env unfreeze production`; \
                 or wait for the end of the freeze"
            )
        );
    }

    #[test]
    fn waits_and_evidence_are_plain_sentences() {
        let compared = &Compared::default();
        let sample = TargetSample {
            names: ["web-1", "web-2"].map(|name| name.parse().expect("a name")).to_vec(),
            count: 9,
        };
        assert_eq!(targets(&sample), "web-1, web-2 and 7 more");
        assert_eq!(
            wait(&WaitReason::NoTargetsLeft { wave: 1 }, compared),
            "a person: wave 2 has no targets left; promote or abort"
        );

        let cause = Some(FailureCause::Deadline(Millis::from_secs(90)));
        assert_eq!(
            evidence(
                &Evidence::TooManyFailures { failed: sample, max_failures: 2, cause },
                compared
            ),
            "web-1, web-2 and 7 more failed, and at most 2 may: not healthy within 1m30s"
        );

        let ada = Principal::new(Role::Developer, "ada");
        let lunch = Some("lunch".to_owned());
        let paused = |text| {
            wait(
                &WaitReason::Paused { by: ada.clone(), reason: PauseReason::Requested(text) },
                compared,
            )
        };

        assert_eq!(paused(lunch), "somebody to resume it; paused by ada: lunch");
        assert_eq!(paused(None), "somebody to resume it; paused by ada");
        assert_eq!(
            end(&EndReason::Aborted { by: ada.clone(), why: None }, compared),
            "aborted by ada"
        );

        let evidence_ = Evidence::Converged { healthy: 4, failed: 1, down_before: 1, left_out: 2 };
        assert_eq!(
            evidence(&evidence_, compared),
            "4 of 6 targets are healthy; 1 already down before; 2 left out (disconnected or cordoned), updated later"
        );
    }
}
