//! Batches the pipelines that skip the same push into few commands. In a repository with thousands
//! of pipelines, nearly all of them skip each push at the same time.

use std::collections::BTreeMap;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};

use swell_records::{
    pipeline::{PipelineAction, SKIPPED_AT_ONCE_MAX, SkipReason},
    repository::CommitId,
};
use swell_values::ids::PipelineName;
use swell_wire::interfaces::ProposeError;

/// A moved ref and its commit. The commit is `None` if the ref was deleted.
pub(crate) type MovedTo = (String, Option<CommitId>);

type ProposeResult = Result<(), ProposeError>;

struct Waiting {
    reason: SkipReason,
    answer: oneshot::Sender<ProposeResult>,
}

/// The pipelines whose skipped push is not recorded yet. Each pipeline waits for its result, so
/// there is at most one entry per pipeline.
pub(crate) struct SkippedPushes {
    waiting: Mutex<BTreeMap<MovedTo, BTreeMap<PipelineName, Waiting>>>,
    /// The permit to propose on behalf of the waiting pipelines.
    turn: Semaphore,
}

impl SkippedPushes {
    pub fn new() -> Self {
        Self { waiting: Mutex::default(), turn: Semaphore::new(1) }
    }

    /// Records that `pipeline` skips a push. Either this call's `propose` records it together with
    /// other waiting pipelines, or another caller's `propose` does.
    ///
    /// # Errors
    /// The errors of the command that included the pipeline.
    pub async fn skip<P: Future<Output = ProposeResult>>(
        &self,
        pipeline: PipelineName,
        moved_to: MovedTo,
        reason: SkipReason,
        propose: impl FnOnce(PipelineAction) -> P,
    ) -> ProposeResult {
        let (answer, mut answered) = oneshot::channel();
        self.waiting()
            .entry(moved_to.clone())
            .or_default()
            .insert(pipeline.clone(), Waiting { reason, answer });

        // The caller that proposed for this pipeline has failed, so the push must be considered
        // again.
        let lost = |_| Err(ProposeError::NoLeader);
        let _turn = tokio::select! {
            biased;
            answer = &mut answered => return answer.unwrap_or_else(lost),
            turn = self.turn.acquire() => turn,
        };
        let taken = self.take(&pipeline, &moved_to);

        if !taken.is_empty() {
            let (git_ref, commit) = moved_to;
            let pipelines = taken
                .iter()
                .map(|(pipeline, waiting)| (pipeline.clone(), waiting.reason))
                .collect();
            let answer = propose(PipelineAction::SkipPush { git_ref, commit, pipelines }).await;
            for waiting in taken.into_values() {
                // Sending fails only if that pipeline's actor has ended.
                waiting.answer.send(answer.clone()).ok();
            }
        }
        answered.await.unwrap_or_else(lost)
    }

    /// Takes `pipeline`, and as many other pipelines that skip the same push as fit in one command.
    /// Takes nothing if `pipeline` was already taken.
    fn take(&self, pipeline: &PipelineName, moved_to: &MovedTo) -> BTreeMap<PipelineName, Waiting> {
        let mut waiting = self.waiting();
        let mut taken = BTreeMap::new();
        let Some(of_push) = waiting.get_mut(moved_to) else { return taken };
        taken.extend(of_push.remove_entry(pipeline));
        while (1..SKIPPED_AT_ONCE_MAX).contains(&taken.len())
            && let Some((pipeline, other)) = of_push.pop_first()
        {
            if !other.answer.is_closed() {
                taken.insert(pipeline, other);
            }
        }

        if of_push.is_empty() {
            waiting.remove(moved_to);
        }
        taken
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeMap<MovedTo, BTreeMap<PipelineName, Waiting>>> {
        self.waiting.lock()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_rules::testing::commit;
    use swell_values::testing::name;

    use super::*;

    #[tokio::test]
    async fn push_that_thousands_of_pipelines_skip_takes_a_few_commands() {
        let pushes = SkippedPushes::new();
        let commands = &Mutex::new(Vec::new());
        let propose = |action| async move {
            let PipelineAction::SkipPush { pipelines, .. } = action else { panic!("{action:?}") };
            tokio::task::yield_now().await;
            let mut commands = commands.lock();
            commands.push(pipelines.len());
            // Fail one of the commands, as a busy cluster would.
            if commands.len() == 2 { Err(ProposeError::Busy) } else { Ok(()) }
        };

        let skips = (0..2000).map(|number| {
            let moved_to = ("refs/heads/main".to_owned(), Some(commit(1)));
            pushes.skip(name(&format!("p{number}")), moved_to, SkipReason::NoMatchingPath, propose)
        });
        let answers = futures::future::join_all(skips).await;
        let commands = commands.lock().clone();
        assert_eq!(commands.iter().sum::<usize>(), 2000, "each is named once");
        assert!(
            commands.len() <= 2000 / SKIPPED_AT_ONCE_MAX + 1
                && commands.iter().all(|count| *count <= SKIPPED_AT_ONCE_MAX)
        );
        assert_eq!(answers.iter().filter(|answer| answer.is_err()).count(), commands[1]);
        assert!(pushes.waiting().is_empty());
    }
}
