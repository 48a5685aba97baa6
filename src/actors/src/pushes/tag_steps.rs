//! Handles the tags that moved: reads their pipeline files, and proposes what `rules::source::tags`
//! plans. Hosted and remote repositories share these steps.

use crate::{
    pushes::push_steps::{ACTOR, request_build},
    reconcile::{leader_context::LeaderContext, reconciler::ReconcileError},
};
use swell_git::GitError;
use swell_records::{build::Resources, pipeline::Pipeline};
use swell_rules::source::{
    push::MovedRef,
    tags::{TagPlan, is_bulk, plan, plan_for_old, wanted_build},
};

/// Consecutive failures after which a tag that cannot be read is skipped. It may name no commit.
const READS_MAX: u32 = 10;

/// Considers the tags of one pipeline.
#[derive(Default)]
pub(crate) struct TagSteps {
    /// Number of consecutive failures to read the tags.
    failures: u32,
}

impl TagSteps {
    /// Considers all tags that have `moved`. Returns false if one could not be read, and they must
    /// be considered again.
    pub async fn consider(
        &mut self,
        context: &LeaderContext,
        pipeline: &Pipeline,
        moved: Vec<MovedRef>,
    ) -> Result<bool, ReconcileError> {
        if is_bulk(&moved) {
            carry_out(context, pipeline, plan_for_old(&pipeline.name, moved)).await?;
            return Ok(true);
        }

        let mut read = Vec::new();
        for tag in moved {
            match read_tag(context, pipeline, &tag).await {
                Ok(wanted) => read.push((tag, wanted)),
                Err(error) => {
                    tracing::warn!(pipeline = %pipeline.name, tag = tag.git_ref, %error, "failed to read a tag");
                    self.failures += 1;
                    if self.failures < READS_MAX {
                        return Ok(false);
                    }
                    read.push((tag, None));
                }
            }
        }

        self.failures = 0;
        carry_out(context, pipeline, plan(&pipeline.name, read)).await?;
        Ok(true)
    }
}

/// Proposes the commands of `plan`.
pub(crate) async fn carry_out(
    context: &LeaderContext,
    pipeline: &Pipeline,
    plan: TagPlan,
) -> Result<(), ReconcileError> {
    for skip in plan.skips {
        context.propose(ACTOR, skip).await?;
    }
    for (MovedRef { git_ref, new, .. }, resources) in plan.builds {
        if let Some(pushed) = new {
            request_build(context, pipeline, git_ref, pushed, resources).await?;
        }
    }
    Ok(())
}

async fn read_tag(
    context: &LeaderContext,
    pipeline: &Pipeline,
    tag: &MovedRef,
) -> Result<Option<Resources>, GitError> {
    let Some((commit, _)) = &tag.new else { return Ok(None) };
    let text = context.pushes.pipeline_file(pipeline, commit).await?;
    Ok(text.and_then(|text| wanted_build(&tag.git_ref, &text)))
}
