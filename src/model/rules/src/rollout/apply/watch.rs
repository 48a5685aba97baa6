//! Takes the steps of the watch. Whoever proposes them, users move back at most twice, and never
//! past an obstacle.

use swell_records::{
    event::{DataKey, EventKind},
    failing_requests::FailureRate,
    gate::Gate,
    rejection::{RefusedStep, RuleError},
    rollout::{
        Deployment, Evidence, PauseReason, Purpose, RolloutHead, StartReason, Verdict,
        deployments_of,
        finding::{Finding, FindingKind, Obstacle, Rates},
        watch::{Depth, Trigger, WITHDRAWALS_MAX, Watch, WatchPhase, WatchStep, Withdrawal},
    },
    tables::Tables,
};
use swell_values::{ids::RolloutId, subject::Subject};

use super::{
    create::{Request, create},
    event_reason::EventReason as _,
    forward::{GatePosition, record_verdict},
    hold,
    interrupt::{interrupt, recall},
    steps::{clear_quarantine, illegal, named_event, pause, save_head},
    traffic,
};
use crate::{
    context::Context,
    rollout::watch::{compare::is_old_worse, obstacle::Case},
};

/// Takes a step that was decided when the watch had taken `after` steps.
pub(super) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    after: u32,
    step: &WatchStep,
) -> Result<Subject, RuleError> {
    let rollout = context.rollout_head(id)?;
    let refusal = illegal(&rollout, RefusedStep::WatchAnother);
    let Some(mut watched) = Watched::load(context, rollout)? else { return Err(refusal) };
    if watched.watch.steps != after || !watched.allows(context, step)? {
        return Err(refusal);
    }

    // Keeping the old release warm changes nothing that the leader has measured.
    watched.watch.steps += u32::from(*step != WatchStep::KeepWarm);
    match (step.clone(), watched.watch.phase) {
        (WatchStep::Withdraw(withdrawal), _) => watched.withdraw(context, withdrawal)?,
        (WatchStep::Deepen, WatchPhase::Withdrawn(withdrawal)) => {
            watched.deepen(context, withdrawal)?;
        }
        (WatchStep::Return(finding), WatchPhase::Withdrawn(withdrawal)) => {
            watched.end_withdrawal(context)?;
            if finding.kind == FindingKind::FailuresEnded {
                watched.watch.phase = WatchPhase::Returned(withdrawal);
            }
            if finding.kind == FindingKind::OldIsUntried {
                watched.fall_back(context);
            }
            watched.conclude(context, EventKind::RolloutWithdrawalEnded, finding)?;
        }
        (WatchStep::Note(finding), _) => {
            watched.conclude(context, EventKind::RolloutWatchAlerted, finding)?;
        }
        (WatchStep::Reconsider, _) => {
            watched.watch.old_is_worse = None;
            watched.watch.finding = None;
            watched.store(context)?;
        }
        (WatchStep::Recover, _) => watched.recover(context)?,
        (WatchStep::RollBack(evidence), _) => watched.roll_back(context, evidence, None)?,
        (WatchStep::GoBack(trigger), _) => watched.go_back(context, trigger)?,
        (WatchStep::GoForward(old), WatchPhase::WentBack { tested: Some(trigger) }) => {
            watched.go_forward(context, Rates { old, new: trigger.requests.into() })?;
        }
        (WatchStep::Finish, _) => watched.finish(context)?,
        (WatchStep::KeepWarm, _) => {
            traffic::extend_warm_time(&mut watched.deployment, context.at);
            watched.store(context)?;
        }
        _ => return Err(refusal),
    }
    Ok(Subject::Rollout(id))
}

/// Applies a person's promotion to the watch. It ends a withdrawal in favor of the new release, and
/// accepts the failures that have paused a rollout. Returns whether nothing is left to promote.
pub(super) fn promote<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    why: Option<&String>,
) -> Result<bool, RuleError> {
    let rollout = context.rollout_head(id)?;
    let Some(mut watched) = Watched::load(context, rollout)? else { return Ok(false) };
    let pause = watched.rollout.paused.as_ref().map(|pause| &pause.reason);
    if let Some(PauseReason::Suspect(Evidence::Traffic(accepted))) = pause {
        watched.watch.usual = accepted.assessment.new.into();
        watched.store(context)?;
    }
    if watched.deployment.withdrawal().is_none() {
        return Ok(false);
    }

    named_event(context, &watched.rollout, EventKind::RolloutReleaseKept).why_given(why);
    watched.watch.steps += 1;
    watched.watch.phase = WatchPhase::Over;
    watched.watch.probation_until = None;
    watched.watch.finding = None;
    // The promotion itself brings the targets of a running rollout back.
    if watched.rollout.state.is_end() {
        watched.deployment.recall = None;
        traffic::end_suspension(context, &mut watched.deployment);
    }
    watched.store(context)?;
    Ok(watched.rollout.state.is_end())
}

/// The records that a step changes. [`Watched::store`] puts `watch` back into `deployment`.
struct Watched {
    rollout: RolloutHead,
    deployment: Deployment,
    watch: Watch,
}

impl Watched {
    /// None unless the release of `rollout` is being watched.
    fn load<T: Tables>(
        context: &Context<'_, T>,
        rollout: RolloutHead,
    ) -> Result<Option<Self>, RuleError> {
        let deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
        let watch = deployment.open_watch().filter(|watch| watch.rollout == rollout.id).cloned();
        Ok(watch.map(|watch| Self { rollout, deployment, watch }))
    }

    fn store<T: Tables>(&mut self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        self.deployment.watch = Some(Box::new(self.watch.clone()));
        context.put_deployment(&mut self.deployment)
    }

    fn allows<T: Tables>(
        &self,
        context: &Context<'_, T>,
        step: &WatchStep,
    ) -> Result<bool, RuleError> {
        let Self { rollout, deployment, watch } = self;
        let case = Case { tables: &*context.tables, deployment, rollout, watch, now: context.at };
        let has_release = (rollout.state.is_forward()
            || deployment.stable.as_ref() == Some(&watch.new))
            && !matches!(watch.phase, WatchPhase::WentBack { .. } | WatchPhase::Over);
        Ok(match step {
            WatchStep::Withdraw(Withdrawal { depth, .. }) => {
                case.is_ready_for_withdrawal()
                    && case.to_withdrawal()?.is_none()
                    && case.depth_of_withdrawal()?.is_some_and(|least| least <= *depth)
                    && (*depth == Depth::Users || case.may_recall()?)
            }
            WatchStep::Deepen => case.to_old_release()?.is_none() && case.may_recall()?,
            WatchStep::RollBack(_) => has_release && case.to_old_release()?.is_none(),
            WatchStep::GoBack(_) => has_release && case.to_going_back()?.is_none(),
            WatchStep::GoForward(_) => deployment.running_rollout().is_none(),
            WatchStep::Note(_) | WatchStep::Reconsider | WatchStep::Recover | WatchStep::Finish => {
                deployment.withdrawal().is_none()
            }
            WatchStep::Return(_) | WatchStep::KeepWarm => true,
        })
    }

    fn withdraw<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        withdrawal: Withdrawal,
    ) -> Result<(), RuleError> {
        let rate = FailureRate::from(withdrawal.trigger.requests);
        named_event(context, &self.rollout, EventKind::RolloutWithdrawn)
            .data(DataKey::Reason, withdrawal.trigger.symptom.name())
            .data(DataKey::Requests, rate.requests)
            .data(DataKey::Failed, rate.errors);
        self.watch.withdrawals += 1;
        self.watch.phase = WatchPhase::Withdrawn(withdrawal);

        if let Some(cold) = self.watch.cold_split.take() {
            self.deployment.split.get_or_insert(*cold);
        }
        traffic::suspend(context, &mut self.deployment);
        if withdrawal.depth == Depth::Instances {
            recall(context, &mut self.deployment, &self.rollout)?;
        }
        if !self.rollout.state.is_end() {
            interrupt(context, &mut self.rollout)?;
            save_head(context, self.rollout.clone())?;
        }
        self.store(context)
    }

    fn deepen<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        withdrawal: Withdrawal,
    ) -> Result<(), RuleError> {
        named_event(context, &self.rollout, EventKind::RolloutTargetsReverted)
            .data(DataKey::Targets, self.rollout.counts.changed);
        let depth = Depth::Instances;
        self.watch.phase = WatchPhase::Withdrawn(Withdrawal { depth, ..withdrawal });
        recall(context, &mut self.deployment, &self.rollout)?;
        self.store(context)
    }

    /// Gives the new release its targets again. It gets its users at once after its rollout, and
    /// otherwise when the bake begins again.
    fn end_withdrawal<T: Tables>(&mut self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        self.watch.phase = WatchPhase::Watching;
        self.deployment.recall = None;
        traffic::end_suspension(context, &mut self.deployment);
        if !self.rollout.state.is_end() {
            interrupt(context, &mut self.rollout)?;
            save_head(context, self.rollout.clone())?;
        }
        Ok(())
    }

    /// Compares with the last release that had users from now on. That one cannot run beside the
    /// new one, so it is tested by going back.
    fn fall_back<T: Tables>(&mut self, context: &mut Context<'_, T>) {
        let Some(fallback) = self.watch.fallback.take() else { return };
        traffic::end_warm_time(context, &mut self.deployment);
        self.watch.old = fallback;
        self.watch.cold_split = None;
    }

    /// Records `finding`, and does what follows from it.
    fn conclude<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        event: EventKind,
        finding: Finding,
    ) -> Result<(), RuleError> {
        finding.describe(named_event(context, &self.rollout, event));
        let is_old_worse = match finding.kind {
            FindingKind::OldIsWorse | FindingKind::MovedForward => true,
            FindingKind::RollbackIsWorse => {
                clear_quarantine(context, &mut self.deployment, &self.watch.new);
                true
            }
            FindingKind::MigrationBrokeBoth => is_old_worse(finding.rates),
            _ => false,
        };
        if is_old_worse {
            self.watch.old_is_worse = Some(finding.rates);
        }

        // Neither going on nor going back would help, so a person has to look at the data.
        let needs_person = matches!(
            finding.kind,
            FindingKind::MigrationBrokeBoth | FindingKind::Untested(Obstacle::DataChanged)
        );
        if needs_person && self.rollout.state.is_forward() && self.rollout.paused.is_none() {
            let reason = PauseReason::NoWayBack(Evidence::Watch(Box::new(finding.clone())));
            pause(context, &mut self.rollout, reason);
            save_head(context, self.rollout.clone())?;
        }
        self.watch.finding = Some(finding);
        self.store(context)
    }

    fn recover<T: Tables>(&mut self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        if let Some(finding) = &mut self.watch.finding {
            finding.is_over = true;
            // An old release that a migration has broken stays broken. Other causes pass.
            if finding.kind == FindingKind::OldIsWorse && finding.migration.is_none() {
                self.watch.old_is_worse = None;
            }
        }
        if let WatchPhase::Returned(_) = self.watch.phase {
            self.watch.phase = WatchPhase::Watching;
        }
        self.store(context)
    }

    fn finish<T: Tables>(&mut self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        if let WatchPhase::WentBack { .. } = self.watch.phase {
            self.watch.phase = WatchPhase::Over;
        } else if self.watch.probation_until.is_some() {
            named_event(context, &self.rollout, EventKind::RolloutProbationEnded);
        }
        self.watch.probation_until = None;
        self.watch.cold_split = None;
        self.store(context)
    }

    fn go_back<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        trigger: Trigger,
    ) -> Result<(), RuleError> {
        let rates = Rates { old: self.watch.usual, new: trigger.requests.into() };
        let finding = Finding::new(FindingKind::JumpedAtSwitch, rates);
        self.roll_back(context, Evidence::Watch(Box::new(finding)), Some(trigger))
    }

    fn roll_back<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        evidence: Evidence,
        tested: Option<Trigger>,
    ) -> Result<(), RuleError> {
        self.watch.withdrawals = self.watch.withdrawals.max(1);
        self.watch.phase = WatchPhase::WentBack { tested };
        self.watch.blame = Some(evidence.clone());
        self.watch.finding = None;
        self.store(context)?;
        if !self.rollout.state.is_end() {
            let RolloutHead { id, wave, step, .. } = self.rollout;
            let position = GatePosition { wave, step, gate: Gate::Analysis };
            return record_verdict(context, id, position, Verdict::Fail, &evidence).map(drop);
        }

        evidence.describe(named_event(context, &self.rollout, EventKind::RolloutWatchFailed));
        let reason = StartReason::Watch { rollout: self.rollout.id, evidence: Box::new(evidence) };
        let by = context.principal.clone();
        create(context, Request { by, ..self.request(Purpose::Rollback, reason) })?;
        self.pause_elsewhere(context)
    }

    /// Clears the release, and deploys it again unless a person has other plans.
    fn go_forward<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        rates: Rates,
    ) -> Result<(), RuleError> {
        self.watch.phase = WatchPhase::Over;
        self.watch.blame = None;
        self.watch.withdrawals = WITHDRAWALS_MAX;
        clear_quarantine(context, &mut self.deployment, &self.watch.new);
        let is_shared = rates.old.share() >= rates.new.share() / 2.0;
        let kind = if is_shared { FindingKind::Elsewhere } else { FindingKind::TooFewRequests };
        let finding = Finding::new(kind, rates);
        self.conclude(context, EventKind::RolloutWithdrawalEnded, finding)?;
        if self.deployment.next.is_some() || hold::check(&self.deployment).is_err() {
            return Ok(());
        }

        let reason = StartReason::Cleared(self.rollout.id);
        match create(context, self.request(Purpose::Deploy, reason)) {
            Err(RuleError::Rejected(rejection)) => {
                let release = Subject::Release(self.watch.new.clone());
                let event = context.event(release, EventKind::ReleaseDeploySkipped);
                event.data(DataKey::Environment, &self.rollout.environment).rejection(rejection);
                Ok(())
            }
            created => created.map(drop),
        }
    }

    /// A rollback to the old release or a deploy of the new one, for the rollout's requester.
    fn request(&self, purpose: Purpose, reason: StartReason) -> Request<'_> {
        Request {
            environment: &self.rollout.environment,
            release: if purpose == Purpose::Deploy { &self.watch.new } else { &self.watch.old },
            purpose,
            reason,
            if_plan: None,
            is_forced: false,
            allows_data_loss: false,
            by: self.rollout.by.clone(),
            kept_secrets: Default::default(),
        }
    }

    /// Pauses the deploys of the same release that have begun in other environments. The quarantine
    /// stops those that have not.
    fn pause_elsewhere<T: Tables>(&self, context: &mut Context<'_, T>) -> Result<(), RuleError> {
        let release = &self.watch.new;
        for other in deployments_of(context.tables, &release.pipeline)? {
            let Some(id) = other.rollout else { continue };
            let mut rollout = context.rollout_head(id)?;
            let is_spreading = rollout.release == *release
                && rollout.state.is_forward()
                && !other.has_run(release);
            if is_spreading && rollout.paused.is_none() {
                let reason = PauseReason::RolledBackIn(self.rollout.environment.clone());
                pause(context, &mut rollout, reason);
                save_head(context, rollout)?;
            }
        }
        Ok(())
    }
}
