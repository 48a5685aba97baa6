//! The resources that can be followed, builds and rollouts, with their states and outcomes.

use super::{rehearsal::rehearsal_details, traffic, words};
use crate::{
    build::BuildView,
    open::Open,
    reason::NEXT_STEP,
    rollout::{RolloutView, rehearsal::RehearsalView},
    traffic::domain::{AddressesView, ServiceAddresses},
};
use swell_records::{
    build::BuildState,
    rollout::{Purpose, RolloutState, Verdict},
};

/// The waits before a rollout's start that are part of a normal deploy, and end by themselves.
const USUAL_WAITS: [&str; 4] = ["planning", "next-step", "accessory", "snapshot"];

/// The wait for a rehearsal. It is a usual one too, although its hint offers to skip it.
const REHEARSAL: &str = "rehearsal";
/// The wait for a person to accept the plan that a rehearsal has chosen.
const REHEARSAL_DOUBTS: &str = "rehearsal-doubts";

/// How a build or a rollout has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Succeeded,
    Failed,
    RolledBack,
    RollbackFailed,
}

/// A build or a rollout as the server described it last.
#[derive(Debug, Clone)]
pub enum FollowedResource {
    Build(Box<BuildView>),
    Rollout(Box<RolloutView>),
}

impl From<BuildView> for FollowedResource {
    fn from(view: BuildView) -> Self {
        Self::Build(Box::new(view))
    }
}

impl From<RolloutView> for FollowedResource {
    fn from(view: RolloutView) -> Self {
        Self::Rollout(Box::new(view))
    }
}

impl FollowedResource {
    /// Its id, such as `b42` or `r7`.
    pub fn id(&self) -> &str {
        match self {
            Self::Build(build) => &build.id,
            Self::Rollout(rollout) => &rollout.id,
        }
    }

    /// The state's name, for display.
    pub fn state(&self) -> String {
        match self {
            Self::Build(build) => build.state.to_string(),
            Self::Rollout(rollout) => rollout.state.to_string(),
        }
    }

    /// What the resource is doing. That is its state, except that a rollout which waits for a usual
    /// step, such as the first start of its database, is not called blocked.
    pub fn stage(&self) -> String {
        match self.wait_code() {
            Some(REHEARSAL) => "rehearsing".to_owned(),
            Some(REHEARSAL_DOUBTS) => "waiting".to_owned(),
            _ if self.is_preparing() => "preparing".to_owned(),
            _ => self.state(),
        }
    }

    fn wait_code(&self) -> Option<&str> {
        if let Self::Rollout(rollout) = self { rollout.wait_code.as_deref() } else { None }
    }

    /// The server gives a hint only if the wait needs more than time.
    fn is_preparing(&self) -> bool {
        let Self::Rollout(rollout) = self else { return false };
        rollout.state == RolloutState::Blocked
            && rollout.hint.is_none()
            && rollout.wait_code.as_deref().is_some_and(|code| USUAL_WAITS.contains(&code))
    }

    /// When the resource entered its state, if the server has recorded that.
    pub(super) fn state_began_at(&self) -> Option<u64> {
        match self {
            Self::Build(build) => match build.state.known()? {
                BuildState::Queued => Some(build.queued_at),
                BuildState::Building => Some(build.attempts.last()?.assigned_at),
                _ => Some(build.attempts.last()?.phases.last()?.started_at),
            },
            Self::Rollout(rollout) => match rollout.state.known()? {
                RolloutState::Blocked => Some(rollout.created_at),
                RolloutState::Deploying => rollout.started_at,
                _ => None,
            },
        }
    }

    /// Whether the resource has reached a final state.
    pub fn ended(&self) -> bool {
        match self {
            Self::Build(build) => build.ended,
            Self::Rollout(rollout) => rollout.ended,
        }
    }

    /// What the resource waits for, as the server words it.
    pub fn waits_for(&self) -> Option<&str> {
        match self {
            Self::Build(build) => build.waits_for.as_deref(),
            Self::Rollout(rollout) => rollout.waits_for.as_deref(),
        }
    }

    /// What the resource waits for, as a clause. For a blocked rollout, the clause says what blocks
    /// it, and how to cancel it unless the wait is a usual one.
    pub fn waiting(&self) -> Option<String> {
        let reason = self.waits_for()?;
        Some(match self {
            _ if self.wait_code() == Some(REHEARSAL) => reason.to_owned(),
            Self::Rollout(rollout) if self.wait_code() == Some(REHEARSAL_DOUBTS) => format!(
                "{reason}; accept it with `swell promote {0}`, or cancel with `swell abort {0}`",
                rollout.id
            ),
            Self::Rollout(rollout) if self.awaits_approval() => {
                format!("{reason}; approve with `swell approve {}`", rollout.id)
            }
            Self::Rollout(_) if self.is_preparing() && reason != NEXT_STEP => reason.to_owned(),
            Self::Rollout(rollout)
                if rollout.state == RolloutState::Blocked && !self.is_preparing() =>
            {
                let hint = rollout.hint.as_ref().map(|hint| format!("{hint}; or "));
                let hint = hint.unwrap_or_default();
                format!("{reason}; {hint}cancel with `swell abort {}`", rollout.id)
            }
            Self::Rollout(rollout) => {
                let problem = rollout.slowest.iter().find_map(|slow| {
                    Some(format!("; {}: {}", slow.target, slow.problem.as_ref()?))
                });
                format!("waiting for {reason}{}", problem.unwrap_or_default())
            }
            _ => format!("waiting for {reason}"),
        })
    }

    /// Whether it is a rollout that waits for people to approve it, or to accept its plan.
    pub fn awaits_approval(&self) -> bool {
        matches!(self.wait_code(), Some("approval" | REHEARSAL_DOUBTS))
    }

    /// When it was requested, in milliseconds since 1970.
    pub fn created_at(&self) -> u64 {
        match self {
            Self::Build(build) => build.created_at,
            Self::Rollout(rollout) => rollout.created_at,
        }
    }

    /// The resource's outcome. `None` while it is still running. An outcome that
    /// only a newer server knows counts as a failure.
    pub fn ending(&self) -> Option<Ending> {
        if !self.ended() {
            return None;
        }
        Some(match self {
            Self::Build(build) => match build.state {
                Open::Known(BuildState::ReadyToDeploy | BuildState::Passed) => Ending::Succeeded,
                _ => Ending::Failed,
            },
            Self::Rollout(rollout) => match rollout.state {
                Open::Known(RolloutState::Deployed) if is_forced_and_unhealthy(rollout) => {
                    Ending::Failed
                }
                Open::Known(RolloutState::Deployed) => Ending::Succeeded,
                Open::Known(RolloutState::Canceled) if is_rehearsed_only(rollout) => {
                    Ending::Succeeded
                }
                Open::Known(RolloutState::RolledBack) => Ending::RolledBack,
                Open::Known(RolloutState::Failed) => Ending::RollbackFailed,
                _ => Ending::Failed,
            },
        })
    }

    /// One line that names the resource, its destination and its state.
    pub fn sentence(&self) -> String {
        match self {
            Self::Build(build) => build_sentence(build),
            Self::Rollout(rollout) => rollout_sentence(rollout),
        }
    }

    /// The text that a command prints as its result. A deploy ends with its addresses.
    pub fn result(&self) -> String {
        let mut text = self.outcome();
        if let Self::Rollout(rollout) = self
            && let Some(addresses) = &rollout.addresses
            && !self.awaits_approval()
        {
            let lines = address_lines(&rollout.pipeline, &rollout.environment, addresses);
            text.extend(lines.into_iter().map(|line| line + "\n"));
        }
        text
    }

    /// The sentence, and sometimes a second line. That line appears if a deploy was not fully
    /// judged, or if a rollback has moved the traffic back before reverting its targets. A deploy
    /// ends with its warnings.
    pub fn outcome(&self) -> String {
        if self.awaits_approval()
            && let Some(waiting) = self.waiting()
        {
            return format!("{}; {waiting}\n", self.sentence());
        }
        let note = match self {
            Self::Rollout(rollout) if rollout.state == RolloutState::Deployed => {
                rollout.not_judged.clone()
            }
            Self::Rollout(rollout) if rollout.traffic_returned && !rollout.ended => {
                traffic::position(rollout)
            }
            _ => None,
        };
        let details = match self {
            Self::Rollout(rollout) => {
                let lines = rehearsal_lines(rollout).into_iter().chain(unreached_line(rollout));
                lines.chain(traffic::warnings(rollout)).collect()
            }
            Self::Build(_) => Vec::new(),
        };
        [self.sentence()].into_iter().chain(note).chain(details).map(|line| line + "\n").collect()
    }

    /// Whether this is a paused rollout.
    pub fn is_paused(&self) -> bool {
        matches!(self, Self::Rollout(rollout) if rollout.paused.is_some())
    }

    /// Whether this is a rollout in a bake, whose metrics change without an event.
    pub fn is_baking(&self) -> bool {
        matches!(self, Self::Rollout(rollout) if traffic::is_baking(rollout))
    }

    /// A hint with the commands that follow the resource again or stop it.
    pub fn how_to_resume(&self) -> String {
        let id = self.id();
        format!("{id} continues. Follow it: swell status {id} --watch   Stop it: swell abort {id}")
    }
}

/// Says why the automatic deploy of `release` was refused. An empty `environment` means all.
pub fn refusal_line(release: &str, environment: &str, why: &str) -> String {
    let place = if environment.is_empty() { String::new() } else { format!(" to {environment}") };
    format!("{release} was not deployed{place}: {why}\n")
}

/// Says how to deploy a release that no environment takes by itself.
pub fn undeployed_line(pipeline: &str, release: &str) -> String {
    let command = format!("swell deploy {pipeline} --release {release}");
    format!("no environment deploys {release} automatically; deploy it with `{command}`")
}

/// Says where a service is called, and which of its settings a gateway does not follow.
pub fn service_notes(addresses: &ServiceAddresses) -> Vec<String> {
    let warnings = addresses.warnings.iter().map(|warning| format!("warning: {warning}"));
    call_lines(addresses).into_iter().chain(warnings).collect()
}

/// Says where a service is called, if its pipeline file asks for calls.
fn call_lines(addresses: &ServiceAddresses) -> Vec<String> {
    let ServiceAddresses { service, calls: Some(calls), .. } = addresses else { return Vec::new() };
    let callers = match calls.callers.as_slice() {
        [] if calls.internal => "its own pipeline".to_owned(),
        [] => return Vec::new(),
        callers => callers.join(", "),
    };

    let mut lines = vec![format!("{service} is at {} for {callers}", calls.url)];
    lines.extend(calls.problems.iter().map(|problem| format!("{service}: {problem}")));
    lines
}

/// Says where users reach each service of a deployment.
pub fn address_lines(pipeline: &str, environment: &str, addresses: &AddressesView) -> Vec<String> {
    let mut lines = Vec::new();
    for one in &addresses.services {
        lines.extend(one.urls.first().map(|url| format!("{} is at {url}", one.service)));
    }
    let mut services = addresses.services.iter();
    let public = services.find(|one| one.calls.as_ref().is_none_or(|calls| !calls.internal));
    if lines.is_empty()
        && let Some(first) = public
    {
        let command = format!("swell domain add DOMAIN {pipeline}/{environment}/{}", first.service);
        lines.push(format!("no gateway serves a domain of {pipeline}; add one with `{command}`"));
    }
    lines.extend(addresses.services.iter().flat_map(service_notes));
    if addresses.maintenance.is_some() {
        let command = format!("swell maintenance off {pipeline} -e {environment}");
        lines.insert(0, format!("users get the maintenance page until you run `{command}`"));
    }
    lines
}

fn build_sentence(build: &BuildView) -> String {
    let what = format!(
        "{}: {} {} ({})",
        build.id,
        build.pipeline,
        words::commit(words::short(&build.commit), build.is_upload()),
        short_ref(&build.git_ref)
    );
    if build.cancel_requested && !build.ended {
        return format!("{what} is being canceled");
    }

    let release =
        build.release.as_ref().map(|release| format!(", release {release}")).unwrap_or_default();
    let verified =
        build.verification.as_ref().map(|found| format!(": {found}")).unwrap_or_default();
    format!("{what} {}{release}{verified}{}", build.state, took(build.created_at, build.ended_at))
}

fn rollout_sentence(rollout: &RolloutView) -> String {
    let id = &rollout.id;
    let release = &rollout.release;
    let environment = &rollout.environment;
    let targets = words::count(rollout.total.into(), "target");
    let end = match rollout.state {
        Open::Known(RolloutState::Deployed) => deployed_sentence(rollout),
        Open::Known(RolloutState::RolledBack) => rolled_back_sentence(rollout),
        Open::Known(RolloutState::Failed) => {
            let direction = if rollout.purpose == Purpose::Rollback { "to" } else { "from" };
            let confirmed = rollout.counts.healthy + rollout.counts.restored;
            let reached_none = rollout.purpose == Purpose::Rollback && confirmed == 0;
            let which = if reached_none { "no" } else { "not every" };
            format!(
                "{which} target of {environment} could be returned {direction} {release}; run `swell why {id}`"
            )
        }
        Open::Known(RolloutState::Preempted) => {
            let by = rollout.preempted_by.as_deref().unwrap_or("another rollout");
            format!("{by} replaced the rollout of {release} in {environment}")
        }
        Open::Known(RolloutState::Canceled) if is_rehearsed_only(rollout) => {
            let took = took(rollout.created_at, rollout.ended_at);
            return format!("{id}: rehearsed: {release} was not deployed to {environment}{took}");
        }
        Open::Known(RolloutState::Canceled) => {
            format!("{release} was not deployed to {environment}")
        }
        // Every rollout begins in this state, even if nothing is in its way.
        Open::Known(RolloutState::Blocked) => {
            return format!("{id}: {release} to {environment}: not started yet");
        }
        _ if rollout.total == 0 => {
            return format!("{id}: {release} to {environment}: {}", rollout.state);
        }
        _ => return format!("{id}: {release} to {environment}, {targets}: {}", rollout.state),
    };
    format!("{id}: {}: {end}{}", rollout.state, took(rollout.created_at, rollout.ended_at))
}

fn is_rehearsed_only(rollout: &RolloutView) -> bool {
    rollout.rehearsal.as_ref().is_some_and(RehearsalView::is_success_in_itself)
}

/// What the result of a successful rollout says about its rehearsal.
fn rehearsal_lines(rollout: &RolloutView) -> Vec<String> {
    match &rollout.rehearsal {
        Some(rehearsal) if rehearsal.is_success_in_itself() => {
            rehearsal_details(rehearsal).lines().map(str::to_owned).collect()
        }
        Some(rehearsal) if rollout.state == RolloutState::Deployed => {
            rehearsal.not_rehearsed.iter().map(|line| format!("the migration was {line}")).collect()
        }
        _ => Vec::new(),
    }
}

/// Names the targets that an ended rollout did not reach.
fn unreached_line(rollout: &RolloutView) -> Option<String> {
    let unreached = rollout.unreached.as_ref()?;
    let names = unreached.names.join(", ");
    Some(match unreached.count.saturating_sub(unreached.names.len() as u64) {
        0 => format!("not reached when it ended: {names}"),
        more => format!("not reached when it ended: {names} and {more} more"),
    })
}

fn rolled_back_sentence(rollout: &RolloutView) -> String {
    let RolloutView { release, environment, counts, .. } = rollout;
    let is_untouched =
        counts.waiting == u64::from(rollout.total) && counts.reverting + counts.restored == 0;
    let end = match &rollout.stable {
        stable if is_untouched && stable.as_ref() != Some(release) => {
            format!("{release} was not deployed to {environment}: no target was changed")
        }
        Some(stable) => format!("{environment} is back on {stable}"),
        None => format!("{environment} had no release to go back to, so {release} was stopped"),
    };

    if rollout.quarantined == Some(true) {
        format!("{end}; {release} is quarantined there")
    } else {
        end
    }
}

/// Counts all targets, the targets that the release has reached, and the targets that are healthy
/// on it. The counts are current, unless another release has followed. In that case they are from
/// the end of the rollout.
fn coverage(rollout: &RolloutView) -> (u64, u64, u64) {
    let RolloutView { release, counts, .. } = rollout;
    match &rollout.health {
        Some(now) => {
            let version = now.versions.iter().find(|version| version.release == *release);
            version
                .map_or((now.total, 0, 0), |version| (now.total, version.targets, version.healthy))
        }
        None => (
            rollout.total.into(),
            u64::from(rollout.total).saturating_sub(counts.waiting),
            counts.healthy,
        ),
    }
}

/// Whether a person forced the last gate before the targets were healthy, and some of them are
/// still not healthy.
fn is_forced_and_unhealthy(rollout: &RolloutView) -> bool {
    let is_overridden =
        rollout.verdicts.last().is_some_and(|record| record.verdict == Verdict::Overridden);
    let (_, reached, healthy) = coverage(rollout);
    is_overridden && rollout.counts.changing + rollout.counts.failed > 0 && healthy < reached
}

fn deployed_sentence(rollout: &RolloutView) -> String {
    let RolloutView { release, environment, .. } = rollout;
    let (total, reached, healthy) = coverage(rollout);
    let targets = words::count(reached, "target");
    let missed =
        if reached < total { format!("; {} not reached", total - reached) } else { String::new() };
    if healthy < total {
        let verb = if reached == 1 { "is" } else { "are" };
        return format!(
            "{environment} is on {release}: {healthy} of {targets} {verb} healthy{missed}"
        );
    }

    format!(
        "{environment} runs {release} on {targets}{}",
        if rollout.health.is_some() { ", all healthy" } else { "" }
    )
}

fn took(from_ms: u64, to_ms: Option<u64>) -> String {
    to_ms
        .map(|to_ms| format!(" (after {})", words::duration(to_ms.saturating_sub(from_ms))))
        .unwrap_or_default()
}

/// A ref by its short name: a branch or tag without `refs/heads/` or `refs/tags/`.
pub fn short_ref(git_ref: &str) -> &str {
    git_ref
        .strip_prefix("refs/heads/")
        .or_else(|| git_ref.strip_prefix("refs/tags/"))
        .unwrap_or(git_ref)
}
