//! The context in which one command is applied: tables, time, principal, and the events that it
//! appends.

pub mod recording;

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use roaring::RoaringBitmap;
use swell_records::{
    build::Build,
    change::Change,
    cluster::Cluster,
    command::{Command, Outcome},
    event::{DataKey, Event, EventKind},
    fleet::{Environment, Target, TargetByName},
    pipeline::Pipeline,
    rejection::{Rejection, RuleError},
    release::{Artifact, Release, release_key},
    repository::Repository,
    rollout::{
        Deployment, DeploymentByPipeline, Rollout, RolloutHead, RolloutState, deployment_key,
    },
    tables::{Key, Record, Tables, key},
};
use swell_values::{
    check::{Check, is_enforced},
    event_seq::EventSeq,
    ids::{
        BuildId, EnvironmentName, PipelineName, ReleaseId, RepositoryName, RolloutId, TargetName,
    },
    principal::{Origin, Principal},
    subject::Subject,
    text::{TEXT_BYTES_MAX, cut},
    units::Timestamp,
};

/// The result of an applied command.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    /// The answer to the proposer.
    pub outcome: Outcome,
    /// The events that the command appended, in order.
    pub events: Vec<Event>,
    /// The records that the command changed. Filled in by `apply`, after
    /// [`Context::finish`].
    pub changes: Vec<Change>,
}

/// One command being applied.
pub(crate) struct Context<'a, T> {
    pub tables: &'a mut T,
    pub cluster: Cluster,
    pub principal: Principal,
    /// Origin of the principal's request. Only events keep the origin; records do not.
    pub origin: Option<Origin>,
    /// The real time of this command, for events and all other times that people see.
    pub at: Timestamp,
    /// The cluster's own time, for whatever a jump of the wall clock must not bring about, such as
    /// a deletion. It lags behind `at` for some minutes after the servers were off.
    pub steady: Timestamp,
    /// The leader's wall clock.
    pub wall: Timestamp,
    /// The log index, which becomes the revision of changed records.
    pub index: u64,
    pub if_revision: Option<u64>,
    /// Whether the proposer accepts the loss of database files outside the data.
    pub allows_data_loss: bool,
    /// Whether [`Context::check_revision`] was called.
    revision_checked: Cell<bool>,
    /// Copies of the rollouts that were read and not written since, as they are in state.
    loaded: RefCell<BTreeMap<RolloutId, Rollout>>,
    pub created: Vec<Subject>,
    next: EventSeq,
    drafts: Vec<Draft>,
}

/// An event without its position in the log.
pub(crate) struct Draft {
    subject: Subject,
    kind: EventKind,
    from: Option<String>,
    to: Option<String>,
    why: Option<String>,
    rejection: Option<Box<Rejection>>,
    data: BTreeMap<DataKey, String>,
}

impl Draft {
    /// Sets the states between which the subject changed.
    pub fn moved(&mut self, from: impl fmt::Display, to: impl fmt::Display) -> &mut Self {
        self.from = Some(from.to_string());
        self.to = Some(to.to_string());
        self
    }

    /// Sets the human-readable reason for the event.
    pub fn why(&mut self, why: impl AsRef<str>) -> &mut Self {
        self.why = Some(cut(why.as_ref(), TEXT_BYTES_MAX));
        self
    }

    /// Sets the reason that a person gave. A missing or blank reason leaves the event without one.
    pub fn why_given(&mut self, why: Option<&String>) -> &mut Self {
        match why.filter(|why| !why.trim().is_empty()) {
            Some(why) => self.why(why),
            None => self,
        }
    }

    /// Attaches the rejection, for an event that reports something that the rules refused.
    pub fn rejection(&mut self, rejection: Rejection) -> &mut Self {
        self.rejection = Some(Box::new(rejection));
        self
    }

    /// Adds a machine-readable value.
    pub fn data(&mut self, key: DataKey, value: impl fmt::Display) -> &mut Self {
        self.data.insert(key, cut(&value.to_string(), TEXT_BYTES_MAX));
        self
    }
}

impl<'a, T: Tables> Context<'a, T> {
    pub fn new(
        tables: &'a mut T,
        mut cluster: Cluster,
        command: &Command,
        first: EventSeq,
    ) -> Self {
        cluster.clock.advance(command.at, command.monotonic);
        if !is_enforced(Check::Clock) {
            cluster.clock.confirm(command.at);
        }

        Self {
            at: cluster.clock.real(),
            steady: cluster.clock.now,
            wall: command.at,
            cluster,
            tables,
            principal: Principal::new(command.principal.role, &command.principal.name),
            origin: command.principal.origin.as_deref().copied(),
            index: first.index,
            if_revision: command.if_revision,
            allows_data_loss: false,
            revision_checked: Cell::new(false),
            loaded: RefCell::default(),
            created: Vec::new(),
            next: first,
            drafts: Vec::new(),
        }
    }

    /// Appends an event about `subject`.
    pub fn event(&mut self, subject: Subject, kind: EventKind) -> &mut Draft {
        let draft = Draft {
            subject,
            kind,
            from: None,
            to: None,
            why: None,
            rejection: None,
            data: BTreeMap::new(),
        };
        self.drafts.push(draft);
        let last = self.drafts.len() - 1;
        &mut self.drafts[last]
    }

    /// Appends an event for each setting that differs between `before` and `after`. Returns whether
    /// any setting differs.
    pub fn edited<const N: usize>(
        &mut self,
        subject: &Subject,
        kind: EventKind,
        before: [(&str, String); N],
        after: [(&str, String); N],
    ) -> bool {
        for ((setting, from), (_, to)) in
            before.iter().zip(&after).filter(|(before, after)| before != after)
        {
            self.event(subject.clone(), kind).moved(from, to).data(DataKey::Setting, setting);
        }
        before != after
    }

    /// Writes the events and the cluster's record. Rejects a command that expects a revision if no
    /// rule has checked that revision.
    pub fn finish(mut self, subject: Subject) -> Result<Applied, RuleError> {
        if self.if_revision.is_some() && !self.revision_checked.get() {
            return Err(invalid(
                "If-Match",
                "this request does not support the header; send the request without it",
            ));
        }
        let mut events = Vec::with_capacity(self.drafts.len());
        for draft in self.drafts {
            let event = Event {
                seq: self.next,
                at: self.at,
                principal: Principal {
                    origin: self.origin.map(Box::new),
                    ..self.principal.clone()
                },
                subject: draft.subject,
                kind: draft.kind,
                from: draft.from,
                to: draft.to,
                why: draft.why,
                rejection: draft.rejection,
                data: draft.data,
                previous: self.cluster.event_head,
            };

            self.cluster.event_head = event.chain_hash();
            self.cluster.last_event = event.seq;
            self.cluster.event_count += 1;
            self.next.ordinal += 1;
            events.push(event);
        }

        self.cluster.revision = self.index;
        self.tables.put(&self.cluster)?;
        let outcome = Outcome {
            subject,
            created: self.created,
            index: self.index,
            last_event: self.cluster.last_event,
            replayed: false,
        };
        Ok(Applied { outcome, events, changes: Vec::new() })
    }

    /// Compares the revision that the command expects (`If-Match`) with that of its subject.
    pub fn check_revision(&self, subject: &Subject, now: u64) -> Result<(), Rejection> {
        self.revision_checked.set(true);
        match self.if_revision {
            Some(expected) if expected != now => {
                Err(Rejection::RevisionChanged { subject: subject.clone(), expected, now })
            }
            _ => Ok(()),
        }
    }

    fn require<R: Record>(&self, key: &Key, subject: Subject) -> Result<R, RuleError> {
        self.tables.get(key)?.ok_or_else(|| Rejection::NotFound(subject).into())
    }

    pub fn pipeline(&self, name: &PipelineName) -> Result<Pipeline, RuleError> {
        self.require(&key(name.as_str()), Subject::Pipeline(name.clone()))
    }

    pub fn repository(&self, name: &RepositoryName) -> Result<Repository, RuleError> {
        self.require(&key(name.as_str()), Subject::Repository(name.clone()))
    }

    pub fn environment(&self, name: &EnvironmentName) -> Result<Environment, RuleError> {
        self.require(&key(name.as_str()), Subject::Environment(name.clone()))
    }

    pub fn build(&self, id: BuildId) -> Result<Build, RuleError> {
        self.require(&key(id.0), Subject::Build(id))
    }

    pub fn release(&self, id: &ReleaseId) -> Result<Release, RuleError> {
        self.require(&release_key(id), Subject::Release(id.clone()))
    }

    /// Reads the head of a rollout, without its targets.
    pub fn rollout_head(&self, id: RolloutId) -> Result<RolloutHead, RuleError> {
        self.require(&key(id.0), Subject::Rollout(id))
    }

    /// Reads a whole rollout, and keeps a copy for [`Context::store_rollout`] to compare with.
    pub fn rollout(&self, id: RolloutId) -> Result<Rollout, RuleError> {
        Ok(self.keep_copy(Rollout::with_head(self.tables, self.rollout_head(id)?)?))
    }

    /// Reads a rollout with only the targets of `chunks`, and keeps a copy to compare with when the
    /// rollout is stored.
    pub fn rollout_chunks(
        &self,
        head: RolloutHead,
        chunks: &BTreeSet<u32>,
    ) -> Result<Rollout, RuleError> {
        Ok(self.keep_copy(Rollout::with_chunks(self.tables, head, chunks)?))
    }

    fn keep_copy(&self, rollout: Rollout) -> Rollout {
        self.loaded.borrow_mut().insert(rollout.id, rollout.clone());
        rollout
    }

    /// Writes the records of `rollout` that changed since it was read.
    pub fn store_rollout(&mut self, mut rollout: Rollout) -> Result<(), RuleError> {
        rollout.revision = self.index;
        let stored = self.loaded.borrow_mut().remove(&rollout.id);
        rollout.store(self.tables, stored.as_ref())?;
        Ok(())
    }

    pub fn target(&self, name: &TargetName) -> Result<Target, RuleError> {
        let by_name: TargetByName =
            self.require(&key(name.as_str()), Subject::Target(name.clone()))?;
        self.require(&key(by_name.index), Subject::Target(name.clone()))
    }

    /// The numbers of all targets that ever joined.
    pub fn all_targets(&self) -> RoaringBitmap {
        let mut all = RoaringBitmap::new();
        all.insert_range(0..self.cluster.next_target);
        all
    }

    /// Reads the pipeline's deployment in the environment, or returns a new one.
    pub fn deployment(
        &self,
        environment: &EnvironmentName,
        pipeline: &PipelineName,
    ) -> Result<Deployment, RuleError> {
        let kept = self.tables.get(&deployment_key(environment, pipeline))?;
        Ok(kept.unwrap_or_else(|| Deployment::new(environment.clone(), pipeline.clone())))
    }

    /// Writes a deployment. A new deployment also gets its index entry.
    pub fn put_deployment(&mut self, deployment: &mut Deployment) -> Result<(), RuleError> {
        if deployment.revision == 0 {
            let pipeline = deployment.pipeline.clone();
            let environment = deployment.environment.clone();
            self.tables.put(&DeploymentByPipeline { pipeline, environment })?;
        }
        self.forget_deleted_candidates(deployment)?;
        crate::network::service_names::callable::follow(self.tables, deployment)?;
        crate::network::addresses::public::renew(self.tables, deployment)?;
        deployment.revision = self.index;
        self.tables.put(deployment)?;
        Ok(())
    }

    /// Deletes a deployment and its index entry.
    pub fn delete_deployment(&mut self, deployment: &Deployment) -> Result<(), RuleError> {
        let pipeline = deployment.pipeline.clone();
        let environment = deployment.environment.clone();
        self.tables.delete::<DeploymentByPipeline>(
            &DeploymentByPipeline { pipeline, environment }.key(),
        )?;
        crate::network::service_names::callable::forget(self.tables, &deployment.id())?;
        Ok(self.tables.delete::<Deployment>(&deployment.key())?)
    }

    /// Writes a new deployment with only the quarantines, the hold, the bound data and the fence of
    /// `former`, if it has any. They must outlive their deployment: only a person may end the first
    /// three, and a target behind the fence may not return before the next deploy.
    pub fn keep_safeguards(
        &mut self,
        environment: &EnvironmentName,
        pipeline: &PipelineName,
        former: &Deployment,
    ) -> Result<(), RuleError> {
        if former.quarantined.is_empty()
            && former.hold.is_none()
            && former.placement.data.is_empty()
            && former.fence.is_empty()
        {
            return Ok(());
        }
        self.put_deployment(&mut Deployment {
            quarantined: former.quarantined.clone(),
            hold: former.hold.clone(),
            placement: former.placement.at_rest(),
            fence: former.fence.clone(),
            old_copies: former.old_copies.clone(),
            ..Deployment::new(environment.clone(), pipeline.clone())
        })
    }

    /// Removes releases with deleted artifacts from the history before they become rollback
    /// candidates again.
    ///
    /// A release becomes a candidate again when its own quarantine is cleared, or when a newer
    /// release is quarantined. Its artifact may have been deleted in the meantime. A rollback would
    /// then choose that release instead of one that can run.
    fn forget_deleted_candidates(&self, deployment: &mut Deployment) -> Result<(), RuleError> {
        if deployment.rollback_candidates().len() == deployment.stable.iter().len() {
            return Ok(());
        }
        let stored = self.deployment(&deployment.environment, &deployment.pipeline)?;
        let mut checked: Vec<ReleaseId> =
            stored.rollback_candidates().into_iter().chain(&deployment.stable).cloned().collect();
        while let Some(release) = deployment
            .rollback_candidates()
            .into_iter()
            .find(|release| !checked.contains(release))
            .cloned()
        {
            let artifact: Option<Artifact> =
                self.tables.get(&key(self.release(&release)?.artifact.hex().as_str()))?;
            if artifact.is_none_or(|artifact| artifact.deleted_at.is_some()) {
                deployment
                    .history
                    .retain(|past| past.release != release || past.end != RolloutState::Deployed);
            }
            checked.push(release);
        }
        Ok(())
    }
}

/// A rejection of the value `what`, for the reason `why`.
pub(crate) fn invalid(what: &str, why: impl Into<String>) -> RuleError {
    Rejection::Invalid { what: what.to_owned(), why: why.into() }.into()
}

/// Raises the environment's revision, so that plans which depend on its members are out of date.
pub(super) fn touch<T: Tables>(
    context: &mut Context<'_, T>,
    environment: &mut Environment,
) -> Result<(), RuleError> {
    environment.revision = context.index;
    context.tables.put(environment)?;
    Ok(())
}
