//! Builds the views of builds, and finds out why one waits.

use swell_api::{
    build::{AttemptView, BuildCause, BuildView, failure, millis, reason},
    open::Open,
};
use swell_records::build::{Build, Cause};
use swell_rules::build::{queue::wait_of, schedule::BuildWait};

use crate::build_reason;

/// The build without its attempts.
pub fn brief_build(build: &Build, queued: Option<BuildWait>) -> BuildView {
    let wait = wait_of(build, queued);
    let last = build.attempts.last();
    let failure = last.and_then(|attempt| failure(build, attempt)).map(|failure| failure.reason);
    BuildView {
        id: build.id.to_string(),
        pipeline: build.pipeline.to_string(),
        commit: build.commit.to_string(),
        git_ref: build.git_ref.clone(),
        cause: Open::Known(match build.cause {
            Cause::Push => BuildCause::Push,
            Cause::Manual => BuildCause::Manual,
            Cause::Import => BuildCause::Import,
            Cause::Schedule(_) => BuildCause::Schedule,
            Cause::Verify(_) => BuildCause::Verify,
        }),
        verification: reason::verification(build),
        state: Open::Known(build.state),
        ended: build.state.is_end(),
        waits_for: wait.as_ref().map(build_reason::wait),
        wait_code: wait.as_ref().map(|wait| wait.code().to_owned()),
        cancel_requested: build.cancel_requested,
        failure,
        attempts: Vec::new(),
        attempt_count: build.attempts.len() as u32,
        cpu_millis: build.resources.cpu_millis,
        memory_bytes: build.resources.memory.0,
        artifact: build.artifact.map(|digest| digest.to_string()),
        unchanged_since: build.reuse.unchanged_since.map(|build| build.to_string()),
        release: build.release.as_ref().map(ToString::to_string),
        by: build.by.to_string(),
        created_at: build.created_at.0,
        queued_at: build.queued_at.0,
        ended_at: millis(build.ended_at),
        revision: build.revision,
    }
}

/// The build with its attempts. `queued` is its entry of
/// `build::queue::QueueStatus::waits`.
pub fn full_build(build: Build, queued: Option<BuildWait>) -> BuildView {
    let attempts = build.attempts.iter().map(|attempt| AttemptView::of(&build, attempt)).collect();
    BuildView { attempts, ..brief_build(&build, queued) }
}
