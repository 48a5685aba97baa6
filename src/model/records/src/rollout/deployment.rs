//! A pipeline in an environment: its stable release, its open rollouts, and the releases that it
//! can go back to.

use std::collections::BTreeSet;

use roaring::RoaringBitmap;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{DeploymentId, EnvironmentName, PipelineName, ReleaseId, RolloutId, SecretName},
    units::Timestamp,
};

use super::{
    Healing, PreviousAssignments, Purpose, Restart, RestartState, RollbackReason, RolloutHead,
    RolloutState, Split, SplitPhase,
    split::Beside,
    watch::{Recall, Watch, WatchPhase, Withdrawal},
};
use crate::{
    data::TransferHold,
    domain::PublicAddresses,
    failing_requests::{FailingRequests, RequestFault},
    flag::watch::FlagWatch,
    health::MemoryKill,
    placement::{Fence, OldCopy, Placement},
    protection::Statement,
    release_content::ReleaseContent,
    restore::Detachment,
    tables::{Key, ReadTables, Record, Table, TablesError, Uses, key},
};

/// The maximum number of ended rollouts in a deployment's history.
pub const HISTORY_MAX: usize = 50;

/// An ended rollout in the history of its deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRollout {
    pub release: ReleaseId,
    pub rollout: RolloutId,
    /// The last state of the rollout.
    pub end: RolloutState,
    pub at: Timestamp,
    /// Whether a copy of the release was deployed or quarantined later.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_duplicate: bool,
}

impl PastRollout {
    /// Whether the rollout deployed a release that no later copy has taken the place of.
    pub fn is_distinct_deploy(&self) -> bool {
        self.end == RolloutState::Deployed && !self.is_duplicate
    }
}

/// A release that was rolled back in an environment and may not be deployed there until a person
/// clears it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quarantined {
    pub release: ReleaseId,
    /// The rollout in which the release was rolled back.
    pub rollout: RolloutId,
    pub reason: RollbackReason,
    pub at: Timestamp,
    /// Whether the release was stable and showed no failure when a person's rollback left it. The
    /// next deploy that succeeds resets this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_working: bool,
}

/// Secrets whose current versions are rolled out once the deployment has no open rollout.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Rotation {
    pub secrets: BTreeSet<SecretName>,
    /// The newest request.
    pub request: Statement,
    /// Whether that request accepts the loss of database files outside the data.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allows_data_loss: bool,
}

/// A value that instances get at their start, and that can change without a release.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Setting {
    /// The password of an accessory.
    #[default]
    Password,
    /// `${url}` or `${domain}`.
    Address,
}

impl Setting {
    /// The stable name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Password => "password",
            Self::Address => "address",
        }
    }
}

/// The targets whose instances were started with a value that has changed since.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct OutdatedSetting {
    pub targets: RoaringBitmap,
    /// When a value last changed.
    pub since: Timestamp,
    /// What has changed. A password counts before an address.
    #[serde(default)]
    pub setting: Setting,
}

impl OutdatedSetting {
    /// Whether no target holds an old value.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }
}

/// A pipeline in an environment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    pub environment: EnvironmentName,
    pub pipeline: PipelineName,
    /// The release that every target runs, except retained targets and targets that an open rollout
    /// has changed.
    pub stable: Option<ReleaseId>,
    /// The running rollout, which is changing targets now.
    pub rollout: Option<RolloutId>,
    /// The deploy that waits to start next.
    pub next: Option<RolloutId>,
    /// The rollback that waits for its plan. Meanwhile the running rollout does not advance, and it
    /// ends when the rollback starts.
    #[serde(default)]
    pub rollback: Option<RolloutId>,
    /// Ended rollouts, newest first.
    pub history: Vec<PastRollout>,
    pub quarantined: Vec<Quarantined>,
    /// Targets that do not follow the stable release. Cordoned targets stay here until they are
    /// uncordoned. Targets that a failed rollback had changed stay until a later rollout is
    /// deployed.
    #[serde(default)]
    pub retained: PreviousAssignments,
    /// The `retained` targets that move to the stable release in steps. See
    /// `rules::workload::reconcile`.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub stragglers: RoaringBitmap,
    /// Stragglers that were assigned the stable release and were not healthy on it at the last
    /// step.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub catching_up: RoaringBitmap,
    /// The running restart, or else the most recent one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<Restart>,
    /// The last round of healing since a rollout started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healing: Option<Healing>,
    /// Where its services run, and where their data is.
    #[serde(default, skip_serializing_if = "Placement::is_empty")]
    pub placement: Placement,
    /// How traffic is divided while two releases run side by side. Without it, every serving
    /// instance gets traffic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split: Option<Split>,
    /// The watch over the release of the last deploy, or over the last rollback.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub watch: Option<Box<Watch>>,
    /// Set while the old release runs in the place of the new one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recall: Option<Recall>,
    /// Set for a while after a flag has changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flag_watch: Option<Box<FlagWatch>>,
    /// Set while too many of its users' requests fail.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failing: Option<FailingRequests>,
    /// When a target last reported that a reboot had ended its instances, within half a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rebooted_at: Option<Timestamp>,
    /// When the instance of an accessory last stopped serving, was restarted, or came back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interrupted_at: Option<Timestamp>,
    /// The last kill of an instance for lack of memory, within a minute.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_kill: Option<Box<MemoryKill>>,
    /// Set while automatic deploys are on hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Statement>,
    /// The rotation that waits for the open rollouts to end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<Rotation>,
    /// The targets that wait for a restart, because a password or the public address has changed.
    #[serde(default, skip_serializing_if = "OutdatedSetting::is_empty")]
    pub outdated: OutdatedSetting,
    /// The addresses that its instances are told when they start.
    #[serde(default, skip_serializing_if = "PublicAddresses::is_empty")]
    pub addresses: PublicAddresses,
    /// Set from a restore until the state is known to be right. Meanwhile there is no `stable`
    /// release.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detached: Option<Box<Detachment>>,
    /// The targets that have a release from before a restore. See [`Self::keeping`].
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub keepers: RoaringBitmap,
    /// The targets that report a database file in a disposable layer. It follows their reports, and
    /// does not change `revision`.
    #[serde(default, skip_serializing_if = "RoaringBitmap::is_empty")]
    pub data_at_risk: RoaringBitmap,
    /// The targets that must stop their instances, because data has moved.
    #[serde(default, skip_serializing_if = "Fence::is_empty")]
    pub fence: Fence,
    /// The data that was left on unreachable targets, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_copies: Vec<OldCopy>,
    /// Set while its data, or that of one of its accessories, is being restored or moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transfer: Option<TransferHold>,
    /// The switch of the running rollout.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch: Option<Box<super::switch::Switch>>,
    /// The log index of its last change; 0 before it was first stored.
    #[serde(default)]
    pub revision: u64,
}

impl Deployment {
    /// The pipeline and the environment.
    pub fn id(&self) -> DeploymentId {
        DeploymentId::new(&self.pipeline, &self.environment)
    }

    /// The release to roll back to from `from`: the most recently deployed release that is neither
    /// `from` nor quarantined.
    pub fn former(&self, from: Option<&ReleaseId>) -> Option<&ReleaseId> {
        let is_good = |past: &&PastRollout| {
            past.is_distinct_deploy()
                && Some(&past.release) != from
                && !self.is_quarantined(&past.release)
        };
        if self.is_detached() {
            return None;
        }
        self.history.iter().find(is_good).map(|past| &past.release)
    }

    /// Whether the targets may know better than the state what should run, as after a restore.
    /// Nothing changes a detached deployment by itself.
    pub fn is_detached(&self) -> bool {
        self.detached.is_some()
    }

    /// The deployment with the assignments that a restore has set aside.
    pub fn as_recorded(&self) -> Self {
        let mut recorded = self.clone();
        if let Some(detachment) = recorded.detached.take() {
            recorded.stable = detachment.stable;
            recorded.retained = detachment.retained;
            recorded.stragglers = detachment.stragglers;
        }
        recorded
    }

    /// The targets that run their release from before a restore whenever they are assigned none.
    /// After the first deploy, those are only the targets that it left out, such as cordoned ones.
    /// No target keeps an old copy of data running.
    pub fn keeping(&self) -> RoaringBitmap {
        let mut old_homes: RoaringBitmap = self.old_copies.iter().map(|copy| copy.target).collect();
        for data in self.placement.data.values() {
            old_homes |= &data.vacated;
        }
        let keepers = &self.keepers - (old_homes & &self.fence.targets);
        if self.is_detached() {
            return keepers;
        }
        let left_out = self.retained.iter().find(|(release, _)| release.is_none());
        left_out.map(|(_, targets)| targets & keepers).unwrap_or_default()
    }

    /// Whether `target` is among [`Self::keeping`].
    pub fn keeps(&self, target: u32) -> bool {
        self.keeping().contains(target)
    }

    /// Whether `release` is the stable release, or the history shows that it once was.
    pub fn has_run(&self, release: &ReleaseId) -> bool {
        self.stable.as_ref() == Some(release)
            || self
                .history
                .iter()
                .any(|past| past.end == RolloutState::Deployed && past.release == *release)
    }

    /// Whether `release` may still get requests from users.
    pub fn may_serve(&self, release: &ReleaseId) -> bool {
        if self.split.as_ref().and_then(Split::idle_release) == Some(release) {
            return false;
        }
        let is_retained = self.retained.iter().any(|(kept, _)| kept.as_ref() == Some(release));
        let may_run = is_retained
            || self.withdrawal().is_some()
            || self.rollout.is_some()
            || self.is_detached();
        self.stable.as_ref() == Some(release) || may_run && !self.is_quarantined(release)
    }

    /// The record of failing requests, unless the release that caused them gets no more requests.
    pub fn current_failing(&self) -> Option<FailingRequests> {
        self.failing.filter(|failing| match failing.fault {
            RequestFault::Release { number, .. } => {
                self.may_serve(&ReleaseId { pipeline: self.pipeline.clone(), number })
            }
            RequestFault::Unknown | RequestFault::NoInstance => true,
        })
    }

    /// Whether `release` may not be deployed here until a person clears it.
    pub fn is_quarantined(&self, release: &ReleaseId) -> bool {
        self.quarantined.iter().any(|quarantined| quarantined.release == *release)
    }

    /// The last release that a rollback left although it worked, unless a deploy has followed.
    pub fn left_working(&self) -> Option<&ReleaseId> {
        let left = self.quarantined.iter().rfind(|quarantined| quarantined.was_working)?;
        Some(&left.release)
    }

    /// The quarantine of the stable release, if a rollback is leaving that release or has failed to
    /// leave it. Stragglers do not move to a quarantined release.
    pub fn quarantine_of_stable(&self) -> Option<&Quarantined> {
        self.quarantined
            .iter()
            .find(|quarantined| Some(&quarantined.release) == self.stable.as_ref())
    }
}

/// The rollback of `deployment` that is waiting for its plan or is changing targets. None if that
/// rollback was aborted.
pub fn running_rollback<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<RolloutHead>, TablesError> {
    let id = deployment.rollback.or(deployment.rollout);
    let head: Option<RolloutHead> = id.map(|id| tables.get(&key(id.0))).transpose()?.flatten();
    Ok(head.filter(|head| {
        head.purpose == Purpose::Rollback && head.state != RolloutState::RollingBack
    }))
}

/// The release that a rollback returns to by default: the last good release before the current one.
/// While a rollback is running, the default is that rollback's release, so that two people who
/// request a rollback do not go back twice.
pub fn default_goal<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
) -> Result<Option<ReleaseId>, TablesError> {
    if let Some(rollback) = running_rollback(tables, deployment)? {
        return Ok(Some(rollback.release));
    }
    let at_work: Option<RolloutHead> =
        deployment.rollout.map(|id| tables.get(&key(id.0))).transpose()?.flatten();
    // Ignore an aborted rollback, because it is returning to the stable release.
    let deployed =
        at_work.filter(|rollout| rollout.purpose == Purpose::Deploy).map(|rollout| rollout.release);
    let from = deployed.as_ref().or(deployment.stable.as_ref());

    // A running deploy of a copy has changed nothing, so the stable release is the one to leave.
    if let Some(deployed) = &deployed
        && let Some(stable) = &deployment.stable
        && let Some(content) = ReleaseContent::load(tables, deployed, &deployment.environment)?
        && content.is_of(tables, stable, &deployment.environment)?
    {
        return Ok(deployment.former(Some(stable)).cloned());
    }
    Ok(deployment.former(from).cloned())
}

/// The newest release after `goal` that is marked irreversible and was tried in this deployment.
/// Going to `goal` does not undo its effects.
pub fn irreversible_since<T: ReadTables>(
    tables: &T,
    deployment: &Deployment,
    goal: &ReleaseId,
) -> Result<Option<ReleaseId>, TablesError> {
    let ended =
        deployment.history.iter().filter(|past| past.release > *goal).map(|past| past.rollout);
    for id in deployment.rollout.into_iter().chain(ended) {
        let head: Option<RolloutHead> = tables.get(&key(id.0))?;
        if let Some(head) = head.filter(|head| {
            head.settings.irreversible && head.has_tried_release() && head.release > *goal
        }) {
            return Ok(Some(head.release));
        }
    }
    Ok(None)
}

/// Number of former releases that a deployment can go back to, whose artifacts are therefore kept.
pub const FORMER_RELEASES_KEPT: usize = 3;

impl Deployment {
    /// The deployment of a pipeline that was never deployed to `environment`.
    pub fn new(environment: EnvironmentName, pipeline: PipelineName) -> Self {
        Self {
            environment,
            pipeline,
            stable: None,
            rollout: None,
            next: None,
            rollback: None,
            history: Vec::new(),
            quarantined: Vec::new(),
            retained: Vec::new(),
            stragglers: RoaringBitmap::new(),
            catching_up: RoaringBitmap::new(),
            restart: None,
            healing: None,
            placement: Placement::default(),
            split: None,
            watch: None,
            recall: None,
            flag_watch: None,
            failing: None,
            rebooted_at: None,
            interrupted_at: None,
            memory_kill: None,
            hold: None,
            rotation: None,
            outdated: OutdatedSetting::default(),
            addresses: PublicAddresses::default(),
            detached: None,
            keepers: RoaringBitmap::new(),
            data_at_risk: RoaringBitmap::new(),
            fence: Fence::default(),
            old_copies: Vec::new(),
            transfer: None,
            switch: None,
            revision: 0,
        }
    }

    /// Reads a deployment. Returns a new one if state has none.
    pub fn load<T: ReadTables>(tables: &T, id: &DeploymentId) -> Result<Self, TablesError> {
        let stored = tables.get(&deployment_key(&id.environment, &id.pipeline))?;
        Ok(stored.unwrap_or_else(|| Self::new(id.environment.clone(), id.pipeline.clone())))
    }

    /// The rollouts that have not ended: the running one and the waiting ones.
    pub fn open_rollouts(&self) -> impl Iterator<Item = RolloutId> {
        [self.rollout, self.next, self.rollback].into_iter().flatten()
    }

    /// The running rollout, or else the rollback that waits to start.
    pub fn running_rollout(&self) -> Option<RolloutId> {
        self.rollout.or(self.rollback)
    }

    /// The running restart. Deploys wait for its current batch, while a rollback ends it at once.
    pub fn open_restart(&self) -> Option<&Restart> {
        self.restart.as_ref().filter(|restart| restart.state == RestartState::Restarting)
    }

    /// The old release that a target keeps running beside its assigned `release`, if any.
    pub fn beside(&self, release: &ReleaseId) -> Option<Beside> {
        self.split.as_ref()?.beside(release)
    }

    /// The split, if both of its releases are still relevant. A split that was withdrawn before a
    /// rollback to an even older release is omitted. Its old release no longer runs, and it only
    /// keeps traffic away from its new release.
    pub fn present_split(&self) -> Option<&Split> {
        let is_past = |split: &Split| {
            split.phase == SplitPhase::Withdrawn
                && self.stable.as_ref().is_some_and(|stable| *stable < split.old)
        };
        self.split.as_ref().filter(|split| !is_past(split))
    }

    /// The time at which the release before the stable one is stopped. None unless it is being kept
    /// warm.
    pub fn warm_until(&self) -> Option<Timestamp> {
        self.split.as_ref()?.warm_until()
    }

    /// The watch, while it may still take a step: during its rollout, while the old release is
    /// warm, during the probation, after a rollback, and until the failures that it found are over.
    pub fn open_watch(&self) -> Option<&Watch> {
        let watch = self.watch.as_deref()?;
        let is_open = match watch.phase {
            WatchPhase::WentBack { .. } => true,
            _ if self.rollback.is_some() => false,
            _ if watch.lasting_finding().is_some() => true,
            WatchPhase::Over => false,
            _ if self.rollout.is_some() => self.rollout == Some(watch.rollout),
            _ => {
                let is_warm = self.split.as_ref().is_some_and(|it| it.rollout == watch.rollout);
                self.stable.as_ref() == Some(&watch.new)
                    && (is_warm || watch.probation_until.is_some())
            }
        };
        is_open.then_some(watch)
    }

    /// The withdrawal that keeps users off the new release now.
    pub fn withdrawal(&self) -> Option<Withdrawal> {
        match self.watch.as_deref()?.phase {
            WatchPhase::Withdrawn(withdrawal) => Some(withdrawal),
            _ => None,
        }
    }

    /// The release that runs on targets which are to have `release`.
    pub fn in_place_of<'d>(&'d self, release: &'d ReleaseId) -> &'d ReleaseId {
        let recall = self.recall.as_ref().filter(|recall| recall.new == *release);
        recall.map_or(release, |recall| &recall.old)
    }

    /// Whether the deployment assigns a release to any targets, or lets them keep one.
    pub fn is_in_use(&self) -> bool {
        self.stable.is_some() || self.rollout.is_some() || self.is_detached()
    }

    /// The releases whose artifacts must stay: the stable one and the last [`FORMER_RELEASES_KEPT`]
    /// that were deployed and are not quarantined.
    pub fn rollback_candidates(&self) -> Vec<&ReleaseId> {
        let mut kept: Vec<&ReleaseId> = self.stable.iter().collect();
        for past in self.history.iter().filter(|past| past.is_distinct_deploy()) {
            let may_run = !self.is_quarantined(&past.release);
            if may_run
                && !kept.contains(&&past.release)
                && kept.len() < self.stable.iter().len() + FORMER_RELEASES_KEPT
            {
                kept.push(&past.release);
            }
        }
        kept
    }

    /// Adds an ended rollout to the history. If the history then exceeds [`HISTORY_MAX`], drops the
    /// oldest entry that no rollback needs.
    pub fn remember(&mut self, past: PastRollout) {
        self.history.insert(0, past);
        if self.history.len() <= HISTORY_MAX {
            return;
        }

        let mut needed: Vec<ReleaseId> = self.rollback_candidates().into_iter().cloned().collect();
        let mut keep = Vec::with_capacity(self.history.len());
        for past in &self.history {
            let place = needed
                .iter()
                .position(|release| past.end == RolloutState::Deployed && *release == past.release);
            keep.push(place.map(|place| needed.swap_remove(place)).is_some());
        }

        if let Some(oldest) = keep.iter().rposition(|keep| !keep) {
            self.history.remove(oldest);
        }
    }

    /// Whether any stragglers have yet to move to the stable release, or to become healthy on it.
    pub fn is_catching_up(&self) -> bool {
        !self.stragglers.is_empty() || !self.catching_up.is_empty()
    }

    /// Lets `target` follow the stable release again. Returns whether the target was retained.
    pub fn stop_retaining(&mut self, target: u32) -> bool {
        let was_retained = self
            .retained
            .iter_mut()
            .map(|(_, targets)| targets.remove(target))
            .fold(false, |any, was| any | was);
        self.retained.retain(|(_, targets)| !targets.is_empty());
        self.stragglers.remove(target);
        was_retained
    }

    /// Keeps `target` on `release`, whatever the stable release is.
    pub fn retain(&mut self, target: u32, release: Option<ReleaseId>) {
        self.stop_retaining(target);
        match self.retained.iter_mut().find(|(retained, _)| *retained == release) {
            Some((_, targets)) => {
                targets.insert(target);
            }
            None => self.retained.push((release, RoaringBitmap::from_iter([target]))),
        }
    }
}

impl Record for Deployment {
    const TABLE: Table = Table::Deployments;
    const HAS_USES: bool = true;

    fn key(&self) -> Key {
        deployment_key(&self.environment, &self.pipeline)
    }

    fn uses(&self) -> Uses {
        if self.is_detached() {
            return self.as_recorded().uses();
        }
        let retained = self.retained.iter().filter_map(|(release, _)| release.as_ref());
        let ways_back = self.rollback_candidates().into_iter().chain(self.left_working());
        let needed = ways_back.chain(retained).cloned().collect();
        let quarantined = self.quarantined.iter().map(|kept| &kept.release);
        let named =
            self.history.iter().map(|past| &past.release).chain(quarantined).cloned().collect();
        Uses { needed, named, ended: None }
    }
}

/// Index of deployments by pipeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentByPipeline {
    pub pipeline: PipelineName,
    pub environment: EnvironmentName,
}

impl Record for DeploymentByPipeline {
    const TABLE: Table = Table::DeploymentsByPipeline;

    fn key(&self) -> Key {
        key(self.pipeline.as_str()).then(self.environment.as_str())
    }
}

/// The key of a deployment.
pub fn deployment_key(environment: &EnvironmentName, pipeline: &PipelineName) -> Key {
    key(environment.as_str()).then(pipeline.as_str())
}
