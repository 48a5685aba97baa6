//! Applies commands on rollouts. `forward` and `backward` reject every step that would break an
//! invariant, regardless of who proposed it.

mod accessories;
mod backward;
mod bakes;
mod catch_up;
mod create;
mod event_reason;
mod findings;
mod forward;
pub(crate) mod hold;
mod interrupt;
pub(crate) mod passwords;
mod progress;
pub(crate) mod reconfigure;
mod rehearsal;
pub(crate) mod restart;
mod start;
pub(crate) mod steps;
pub(crate) mod traffic;
mod unreached;
mod urgent;
mod watch;

use swell_records::{
    gate::Gate,
    rejection::{RefusedStep, RuleError},
    rollout::{
        Evidence, PauseReason, Purpose, RolloutAction, RolloutState, StartReason, reason::given,
    },
    tables::Tables,
};
use swell_values::{ids::DeploymentId, subject::Subject};

use self::steps::{illegal, open_head, pause, save_head};
use crate::{
    context::Context, control_plane::detachment, rollout::switch, workload::accessory::readiness,
};

pub(crate) use self::{
    backward::request_hold,
    catch_up::{catch_up, follow_again},
    create::create_automatic_rollouts,
    progress::Progress,
};

pub(crate) fn apply<T: Tables>(
    context: &mut Context<'_, T>,
    action: &RolloutAction,
) -> Result<Subject, RuleError> {
    match action {
        RolloutAction::Create { environment, release, purpose, why, if_plan, force, options } => {
            let purpose = *purpose;
            let if_plan = *if_plan;
            let by = context.principal.clone();
            let allows_data_loss = context.allows_data_loss;
            let owner = DeploymentId::new(&release.pipeline, environment);
            rehearsal::check_options(context, &owner, purpose, *options)?;
            if purpose == Purpose::Deploy {
                detachment::rules::admit_deploy(
                    context,
                    environment,
                    release,
                    options.consent.unwrap_or_default(),
                )?;
                if !options.skips_bakes {
                    readiness::check_request(context.tables, &owner, &context.release(release)?)?;
                }
            }

            let kept_secrets = match purpose {
                Purpose::Deploy => Default::default(),
                Purpose::Rollback => {
                    passwords::keep_secrets(context, environment, release, options.keeps_secrets)?
                }
            };

            let reason = StartReason::Requested(given(why.as_ref()));
            urgent::request(
                context,
                create::Request {
                    environment,
                    release,
                    purpose,
                    reason,
                    if_plan,
                    is_forced: *force,
                    allows_data_loss,
                    by,
                    kept_secrets,
                },
                *options,
            )
        }
        RolloutAction::Reconfigure { environment, release, file, why, options } => {
            let owner = DeploymentId::new(&release.pipeline, environment);
            rehearsal::check_options(context, &owner, Purpose::Deploy, *options)?;
            reconfigure::reconfigure(
                context,
                environment,
                release,
                file,
                given(why.as_ref()),
                *options,
            )
        }
        RolloutAction::ApplyAccessory(wanted) => accessories::apply(context, wanted),
        RolloutAction::StartAccessories { rollout } => {
            accessories::start_missing(context, *rollout)
        }
        RolloutAction::Rehearse { rollout } => rehearsal::step(context, *rollout),
        RolloutAction::EndHold { rollout } => forward::end_hold(context, *rollout),
        RolloutAction::TakeSnapshots { rollout } => {
            let deploy = context.rollout_head(*rollout)?;
            if deploy.state == RolloutState::Blocked && deploy.purpose == Purpose::Deploy {
                crate::workload::data::guard::request(context, &deploy)?;
            }
            steps::save_head(context, deploy)
        }
        RolloutAction::Start { rollout, plan, basis, secret, recent } => {
            start::start(context, *rollout, plan, basis, *secret, *recent)
        }
        RolloutAction::Reject { rollout, rejection } => start::reject(context, *rollout, rejection),
        RolloutAction::AssignTargets { rollout, targets, left_out } => {
            forward::assign_targets(context, *rollout, targets, left_out)
        }
        RolloutAction::RecordElapsed { rollout, wave, step, clock_starts, elapsed } => {
            forward::record_elapsed(context, *rollout, *wave, *step, *clock_starts, *elapsed)
        }
        RolloutAction::RecordVerdict { rollout, wave, step, gate, verdict, evidence } => {
            let position = forward::GatePosition { wave: *wave, step: *step, gate: *gate };
            forward::record_verdict(context, *rollout, position, *verdict, evidence)?;
            create::create_following_rollouts(context, *rollout)
        }
        RolloutAction::BeginRound { rollout, after } => {
            forward::next_round(context, *rollout, *after)
        }
        RolloutAction::Warn { rollout, warning } => findings::warn(context, *rollout, warning),
        RolloutAction::RecordNewErrors { rollout, errors } => {
            findings::record_new_errors(context, *rollout, *errors)
        }
        RolloutAction::Watch { rollout, after, step } => {
            watch::apply(context, *rollout, *after, step)
        }
        RolloutAction::ShortenBake { rollout, wave, step, duration } => {
            bakes::shorten(context, *rollout, *wave, *step, *duration)
        }
        RolloutAction::PassFix { rollout, wave, step, elapsed, evidence } => {
            let position = forward::GatePosition { wave: *wave, step: *step, gate: Gate::Analysis };
            bakes::pass_fix(
                context,
                *rollout,
                position,
                *elapsed,
                &Evidence::Traffic(evidence.clone()),
            )
        }
        RolloutAction::ReplaceCanary { rollout } => forward::replace_canary(context, *rollout),
        RolloutAction::RevertTargets { rollout, targets } => {
            backward::revert_targets(context, *rollout, targets)
        }
        RolloutAction::FinishRollback { rollout, unreachable } => {
            backward::finish_rollback(context, *rollout, unreachable)
        }
        RolloutAction::Pause { rollout, why } => {
            let mut rollout = open_head(context, *rollout, RefusedStep::Pause)?;
            if rollout.state == RolloutState::RollingBack {
                return Err(illegal(&rollout, RefusedStep::PauseRollback));
            }
            let deployment = context.deployment(&rollout.environment, &rollout.pipeline)?;
            if switch::holds_requests(&rollout, &deployment) {
                return Err(illegal(&rollout, RefusedStep::PauseSwitch));
            }
            pause(context, &mut rollout, PauseReason::Requested(given(why.as_ref())));
            save_head(context, rollout)
        }
        RolloutAction::Resume { rollout } => forward::resume(context, *rollout),
        RolloutAction::Abort { rollout, why } => {
            backward::abort(context, *rollout, given(why.as_ref()))
        }
        RolloutAction::SkipBakes { rollout, force, why } => {
            if watch::promote(context, *rollout, given(why.as_ref()).as_ref())? {
                return Ok(Subject::Rollout(*rollout));
            }
            urgent::skip_bakes(context, *rollout, *force, given(why.as_ref()))
        }
        RolloutAction::Promote { rollout, force, why } => {
            if watch::promote(context, *rollout, given(why.as_ref()).as_ref())? {
                return Ok(Subject::Rollout(*rollout));
            }
            if rehearsal::promote(context, *rollout, given(why.as_ref()).as_ref())? {
                return save_head(context, context.rollout_head(*rollout)?);
            }
            forward::promote(context, *rollout, *force, given(why.as_ref()))?;
            create::create_following_rollouts(context, *rollout)
        }
    }
}
