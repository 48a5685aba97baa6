//! Takes the steps of the watch. Whoever proposes them, users move back at most twice, and never
//! past an obstacle.

use swell_analysis::Weight;
use swell_records::{
    event::{DataKey, EventKind},
    failing_requests::FailureRate,
    gate::Gate,
    rejection::{RefusedStep, RuleError},
    rollout::{
        Deployment, Evidence, PauseReason, Purpose, RolloutHead, StartReason, TrafficEvidence,
        Verdict, deployments_of,
        watch::{
            HoldCause, Obstacle, Recheck, RecheckStage, ReturnCause, Watch, WatchOutcome, WatchStep,
        },
    },
    tables::Tables,
};
use swell_values::{ids::RolloutId, subject::Subject};

use super::{
    create::{Request, create},
    event_reason::EventReason as _,
    forward::{GatePosition, record_verdict},
    steps::{illegal, named_event, pause, save_head},
    traffic,
};
use crate::{
    context::Context,
    rollout::watch::obstacle,
    workload::precedence::{self, Activity},
};

/// Takes a step that was decided during the split's round number `round`.
pub(super) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    round: u32,
    step: &WatchStep,
) -> Result<Subject, RuleError> {
    let rollout = context.rollout_head(id)?;
    let refusal = illegal(&rollout, RefusedStep::WatchAnother);
    let Some(mut watched) = Watched::load(context, rollout)? else { return Err(refusal) };
    let is_current = watched.deployment.split.as_ref().is_some_and(|split| split.rounds == round);
    if !is_current || !watched.allows(context, step)? {
        return Err(refusal);
    }

    match (step.clone(), watched.deployment.recheck().cloned()) {
        (WatchStep::Begin(rate), None) => watched.begin(context, rate)?,
        (WatchStep::Widen(under_load), Some(recheck)) if !recheck.stage.is_at_half() => {
            let stage = RecheckStage::Half;
            watched.measure(context, Recheck { stage, under_load, ..recheck })?;
        }
        (WatchStep::Relieve, Some(mut recheck)) if recheck.may_relieve() => {
            recheck.stage = RecheckStage::Relief;
            recheck.relief_rounds += 1;
            recheck.worse_before = None;
            watched.measure(context, recheck)?;
        }
        (WatchStep::Repeat(worse_before), Some(recheck)) if recheck.stage.is_at_half() => {
            watched.measure(context, Recheck { worse_before, ..recheck })?;
        }
        (WatchStep::Hold(cause, evidence), Some(recheck))
            if recheck.stage == RecheckStage::Half =>
        {
            watched.hold(context, recheck, cause, evidence)?;
        }
        (WatchStep::Return(cause, evidence), Some(_)) => {
            watched.acquit(context, cause, evidence)?
        }
        (WatchStep::Alert(obstacle), _) => watched.alert(context, obstacle)?,
        (WatchStep::RollBack(evidence), _) => watched.roll_back(context, evidence)?,
        (WatchStep::KeepWarm, _) => {
            traffic::extend_warm_time(&mut watched.deployment, context.at);
            watched.store(context)?;
        }
        _ => return Err(refusal),
    }
    Ok(Subject::Rollout(id))
}

/// Applies a person's promotion to the watch. It ends a recheck in favor of the new release, and
/// accepts the failures that have paused a rollout. Returns whether nothing is left to promote.
pub(super) fn promote<T: Tables>(
    context: &mut Context<'_, T>,
    id: RolloutId,
    why: Option<&String>,
) -> Result<bool, RuleError> {
    let rollout = context.rollout_head(id)?;
    let mut deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
    let pause = rollout.paused.as_ref().map(|pause| &pause.reason);
    if let Some(PauseReason::Suspect(Evidence::Traffic(accepted))) = pause
        && let Some(watch) = &mut deployment.watch
    {
        watch.usual = accepted.assessment.new.into();
        context.put_deployment(&mut deployment)?;
    }

    if deployment.recheck().is_none() {
        return Ok(false);
    }
    let Some(mut watched) = Watched::load(context, rollout)? else { return Ok(false) };
    named_event(context, &watched.rollout, EventKind::RolloutReleaseKept).why_given(why);
    watched.conclude(context, WatchOutcome::Kept)?;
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
        let tables = &*context.tables;
        Ok(match step {
            WatchStep::Begin(_) => {
                // A rollout that is between two bakes, or suspect, measures nothing.
                let trial = deployment.split.as_ref().and_then(|split| split.trial());
                trial.is_none_or(|trial| trial.round.is_some())
                    && precedence::allows(deployment, Activity::Recheck)
                    && obstacle::to_recheck(tables, deployment, rollout, watch, context.at)?
                        .is_none()
            }
            WatchStep::Widen(_) | WatchStep::Relieve | WatchStep::RollBack(_) => {
                obstacle::to_old_release(tables, deployment, rollout, watch)?.is_none()
            }
            _ => true,
        })
    }

    fn begin<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        rate: FailureRate,
    ) -> Result<(), RuleError> {
        let event = named_event(context, &self.rollout, EventKind::RolloutRecheckStarted);
        event.data(DataKey::Requests, rate.requests).data(DataKey::Failed, rate.errors);
        // The bake must not end before the recheck does.
        if !self.rollout.state.is_end() && !self.rollout.pending.contains(&Gate::Analysis) {
            self.rollout.pending.push(Gate::Analysis);
            save_head(context, self.rollout.clone())?;
        }

        self.watch.rechecks += 1;
        let recheck = Recheck {
            round: 0,
            stage: RecheckStage::Tenth,
            under_load: rate,
            worse_before: None,
            relief_rounds: 0,
        };
        self.measure(context, recheck)
    }

    /// Begins a new round at the share of the recheck's stage.
    fn measure<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        recheck: Recheck,
    ) -> Result<(), RuleError> {
        let weight = recheck.stage.weight();
        let round = traffic::limit(context, &mut self.deployment, &self.rollout, weight)?;
        self.watch.last_recheck = Some(Recheck { round, ..recheck });
        self.store(context)
    }

    fn hold<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        recheck: Recheck,
        cause: HoldCause,
        evidence: Box<TrafficEvidence>,
    ) -> Result<(), RuleError> {
        // A rollout that still runs can do better: it takes all users from a suspect release.
        if cause == HoldCause::Unproven && self.takes_verdicts() {
            return self.judge(context, Verdict::Suspect, &Evidence::Traffic(evidence));
        }

        named_event(context, &self.rollout, EventKind::RolloutRecheckHeld)
            .data(DataKey::Reason, cause.name());
        self.watch.last_recheck = Some(Recheck { stage: RecheckStage::Held(cause), ..recheck });
        self.store(context)?;
        if self.takes_verdicts() {
            self.judge(context, Verdict::Inconclusive, &Evidence::Traffic(evidence))?;
        }
        Ok(())
    }

    /// The recheck had a control group, so it settles the analysis of a bake that has none.
    fn acquit<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        cause: ReturnCause,
        evidence: Box<TrafficEvidence>,
    ) -> Result<(), RuleError> {
        named_event(context, &self.rollout, EventKind::RolloutRecheckEnded)
            .data(DataKey::Reason, cause.name());
        self.conclude(context, WatchOutcome::Returned(cause))?;
        if self.takes_verdicts() && cause != ReturnCause::TooFewRequests {
            self.judge(context, Verdict::Pass, &Evidence::Traffic(evidence))?;
        }
        Ok(())
    }

    fn alert<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        obstacle: Obstacle,
    ) -> Result<(), RuleError> {
        named_event(context, &self.rollout, EventKind::RolloutRecheckSkipped)
            .data(DataKey::Reason, obstacle.name());
        self.conclude(context, WatchOutcome::Alerted(obstacle))
    }

    /// Records `outcome`, and gives the new release all users again if a recheck is running.
    fn conclude<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        outcome: WatchOutcome,
    ) -> Result<(), RuleError> {
        if self.deployment.recheck().is_some() {
            traffic::limit(context, &mut self.deployment, &self.rollout, Weight::ALL)?;
            traffic::extend_warm_time(&mut self.deployment, context.at);
        }
        self.watch.outcome = Some(outcome);
        self.watch.concluded_at = Some(context.at);
        self.store(context)
    }

    fn roll_back<T: Tables>(
        &mut self,
        context: &mut Context<'_, T>,
        evidence: Evidence,
    ) -> Result<(), RuleError> {
        self.watch.outcome = Some(WatchOutcome::RolledBack(evidence.clone()));
        self.watch.concluded_at = Some(context.at);
        self.store(context)?;
        if !self.rollout.state.is_end() {
            return self.judge(context, Verdict::Fail, &evidence);
        }

        evidence.describe(named_event(context, &self.rollout, EventKind::RolloutWatchFailed));
        let request = Request {
            environment: &self.rollout.environment,
            release: &self.watch.old,
            purpose: Purpose::Rollback,
            reason: StartReason::Watch { rollout: self.rollout.id, evidence: Box::new(evidence) },
            if_plan: None,
            is_forced: false,
            allows_data_loss: false,
            by: context.principal.clone(),
            kept_secrets: Default::default(),
        };
        create(context, request)?;
        self.pause_elsewhere(context)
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

    fn takes_verdicts(&self) -> bool {
        self.rollout.pending.contains(&Gate::Analysis) && self.rollout.paused.is_none()
    }

    fn judge<T: Tables>(
        &self,
        context: &mut Context<'_, T>,
        verdict: Verdict,
        evidence: &Evidence,
    ) -> Result<(), RuleError> {
        let RolloutHead { id, wave, step, .. } = self.rollout;
        let position = GatePosition { wave, step, gate: Gate::Analysis };
        record_verdict(context, id, position, verdict, evidence).map(drop)
    }
}
