//! The loop that all of the leader's actors share: compare state with the desired state, take the
//! resulting step, and wait for a change or a timer.
//!
//! A reconciliation is triggered by a change that affects the subject, or by the timer that the
//! previous reconciliation requested. One reconciliation serves all triggers that have accumulated,
//! so the mailbox stays small.

use std::{
    marker::PhantomData,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, SpawnErr};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument as _, Span};

use crate::reconcile::leader_context::LeaderContext;
use swell_records::tables::TablesError;
use swell_system::backoff::Backoff;
use swell_wire::interfaces::ProposeError;

/// A reconciliation's request for when to run the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Requeue {
    OnChange,
    /// After this delay, or earlier if something changes.
    After(Duration),
    /// Never: the subject has ended, and so does the actor.
    Done,
}

/// An error that ends a reconciler; its supervisor starts the actor again from state.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReconcileError {
    #[error(transparent)]
    Tables(#[from] TablesError),
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("failed to get random bytes from the operating system: {0}")]
    Random(getrandom::Error),
}

/// Moves one subject forward.
pub(crate) trait Reconciler: Send + Sync + 'static {
    /// Name of the actor, used in its proposals and as the point at which tests make it panic.
    const NAME: &'static str;

    /// The span that adds the subject to all log lines of a reconciliation.
    fn span(&self) -> Span {
        Span::none()
    }

    /// Compares state with the desired state, and takes the resulting step.
    fn reconcile(
        &mut self,
        context: &LeaderContext,
    ) -> impl Future<Output = Result<Requeue, ReconcileError>> + Send;
}

/// Delay before a step is retried after a rejection, or while the cluster is busy. Each further
/// rejection doubles the delay.
const RETRY_AFTER: Duration = Duration::from_millis(500);

/// Consecutive rejections after which the actor fails, so that the supervisor backs off further and
/// records why the subject is stuck.
const REJECTIONS_MAX: u32 = 4;

/// The message that triggers a reconciliation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reconcile;

impl ractor::Message for Reconcile {}

/// An actor that reconciles one subject.
pub(crate) struct ReconcilerActor<R>(PhantomData<R>);

pub(crate) struct ReconcilerState<R> {
    /// `None` only during a reconciliation.
    reconciler: Option<R>,
    context: Arc<LeaderContext>,
    is_due: Arc<AtomicBool>,
    /// Number of consecutive rejected steps.
    rejections: u32,
    timer: Option<AbortOnDropHandle<()>>,
}

/// A handle that makes an actor reconcile. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Waker {
    actor: ActorRef<Reconcile>,
    is_due: Arc<AtomicBool>,
}

impl Waker {
    /// Makes the actor reconcile soon. At most one message is queued.
    pub fn wake(&self) {
        if !self.is_due.swap(true, Ordering::AcqRel) && self.actor.send_message(Reconcile).is_err()
        {
            tracing::debug!(actor = %self.actor.get_id(), "actor that has stopped was woken");
        }
    }

    /// The actor's identity within the process.
    pub fn id(&self) -> ractor::ActorId {
        self.actor.get_id()
    }
}

/// Starts an actor that runs `reconciler`, supervised by `supervisor`.
pub(crate) async fn spawn<R: Reconciler>(
    reconciler: R,
    context: Arc<LeaderContext>,
    supervisor: ActorCell,
) -> Result<Waker, SpawnErr> {
    let is_due = Arc::new(AtomicBool::new(false));
    let arguments = (reconciler, context, Arc::clone(&is_due));
    let (actor, _) =
        Actor::spawn_linked(None, ReconcilerActor(PhantomData), arguments, supervisor).await?;
    let waker = Waker { actor, is_due };
    waker.wake();
    Ok(waker)
}

impl<R: Reconciler> Actor for ReconcilerActor<R> {
    type Msg = Reconcile;
    type State = ReconcilerState<R>;
    type Arguments = (R, Arc<LeaderContext>, Arc<AtomicBool>);

    async fn pre_start(
        &self,
        _: ActorRef<Reconcile>,
        (reconciler, context, is_due): Self::Arguments,
    ) -> Result<ReconcilerState<R>, ActorProcessingErr> {
        Ok(ReconcilerState {
            reconciler: Some(reconciler),
            context,
            is_due,
            rejections: 0,
            timer: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Reconcile>,
        _: Reconcile,
        state: &mut ReconcilerState<R>,
    ) -> Result<(), ActorProcessingErr> {
        // Clear the flag before reading state, so that a concurrent change triggers another
        // reconciliation.
        state.is_due.store(false, Ordering::Release);
        state.timer = None;
        swell_system::crash::panic_point(R::NAME);

        let Some(mut reconciler) = state.reconciler.take() else { return Ok(()) };
        let context = Arc::clone(&state.context);
        let span = reconciler.span();
        let reconciling = async move {
            let outcome = reconciler.reconcile(&context).await;
            (reconciler, outcome)
        };
        let Some((reconciler, outcome)) =
            state.context.threads.run(reconciling.instrument(span.clone())).await
        else {
            return Ok(());
        };
        state.reconciler = Some(reconciler);

        match span.in_scope(|| requeue(outcome, &mut state.rejections))? {
            Requeue::OnChange => {}
            Requeue::Done => myself.stop(None),
            Requeue::After(delay) => {
                let waker = Waker { actor: myself, is_due: Arc::clone(&state.is_due) };
                state.timer = Some(AbortOnDropHandle::new(tokio::spawn(async move {
                    tokio::time::sleep(delay).await;
                    waker.wake();
                })));
            }
        }
        Ok(())
    }
}

/// Decides when to reconcile after `outcome`. A step that keeps being rejected is an error, because
/// waiting will not make state accept it.
fn requeue(
    outcome: Result<Requeue, ReconcileError>,
    rejections: &mut u32,
) -> Result<Requeue, ReconcileError> {
    match outcome {
        Err(ReconcileError::Propose(ProposeError::Rejected(rejection)))
            if *rejections < REJECTIONS_MAX =>
        {
            // Usually state changed between the read and the proposal, or another leader took over.
            tracing::debug!(%rejection, in_a_row = *rejections + 1, "step rejected, trying again");
            let delay = Backoff::new(RETRY_AFTER, Duration::MAX).delay_after(*rejections);
            *rejections += 1;
            Ok(Requeue::After(delay))
        }
        Err(ReconcileError::Propose(error))
            if error.retryable() && !matches!(error, ProposeError::Rejected(_)) =>
        {
            tracing::warn!(%error, retry_in_ms = RETRY_AFTER.as_millis() as u64, "step not applied, retrying");
            Ok(Requeue::After(RETRY_AFTER))
        }
        Ok(requeue) => {
            *rejections = 0;
            Ok(requeue)
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_records::rejection::Rejection;

    #[test]
    fn step_that_is_always_rejected_backs_off_and_then_fails_with_the_rejection() {
        let rejected = || {
            let rejection =
                Rejection::Invalid { what: "targets".to_owned(), why: "there is none".to_owned() };
            Err(ReconcileError::Propose(ProposeError::Rejected(rejection)))
        };
        let mut rejections = 0;
        let delays: Vec<_> =
            (0..REJECTIONS_MAX).map(|_| requeue(rejected(), &mut rejections).unwrap()).collect();
        assert_eq!(
            delays,
            [500, 1000, 2000, 4000].map(|millis| Requeue::After(Duration::from_millis(millis)))
        );
        let error = requeue(rejected(), &mut rejections).unwrap_err();
        assert!(error.to_string().contains("there is none"), "{error}");
    }

    #[test]
    fn step_that_succeeds_forgives_rejections_before_it() {
        let mut rejections = REJECTIONS_MAX;
        assert_eq!(requeue(Ok(Requeue::OnChange), &mut rejections).unwrap(), Requeue::OnChange);
        assert_eq!(rejections, 0);
    }
}
