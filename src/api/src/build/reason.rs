//! Turns the model's typed reasons about builds into sentences. The functions are pure and read no
//! state.

use swell_records::build::{Attempt, Build, BuildState, LossReason};

/// Says whether a verification build reproduced the earlier build's artifact. Returns `None` for
/// other builds, and until the build has an artifact.
pub fn verification(build: &Build) -> Option<String> {
    let first = build.verification()?;
    let artifact = build.artifact?;
    let runner = &build.attempts.last()?.runner;
    let place = match &first.runner {
        Some(same) if same == runner => "on the same runner (no other could build it)".to_owned(),
        Some(other) => format!("on runner {other}"),
        None => "elsewhere".to_owned(),
    };
    if artifact == first.artifact {
        return Some(format!(
            "reproducible: runner {runner} made {artifact}, as {} did {place}",
            first.build
        ));
    }

    Some(format!(
        "not reproducible: runner {runner} made {artifact}, but {} made {} {place}; look in $OUT for times (use SOURCE_DATE_EPOCH), \
         random values, unpinned downloads, and tools that differ between runners or images",
        first.build, first.artifact
    ))
}

/// The hint for a lost `attempt`. Empty if the build ended for another reason before it got a
/// further attempt.
pub fn loss_hint(build: &Build, attempt: &Attempt, reason: &LossReason) -> String {
    let is_final = build.state.is_end() && attempt.number as usize == build.attempts.len();
    match reason {
        _ if is_final && build.state == BuildState::Exhausted => {
            format!(
                "no attempt is left; see why they were lost with `swell status {0}`, then `swell retry {0}`",
                build.id
            )
        }
        _ if is_final => String::new(),
        LossReason::NeedsMore(_) => {
            "none: the build is queued again with what it asks for".to_owned()
        }
        _ => "none: the infrastructure failed; the build is retried up to its limit of attempts"
            .to_owned(),
    }
}
