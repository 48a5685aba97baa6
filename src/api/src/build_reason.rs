//! Turns the model's typed reasons about builds into sentences. The functions are pure and read no
//! state.

use swell_model::{
    build::{Attempt, Build, BuildState, LossReason, Resources, schedule::BuildWait},
    ids::RunnerName,
};

/// What a build waits for, as a phrase that follows "waits for".
pub fn wait(wait: &BuildWait) -> String {
    match wait {
        BuildWait::ContentFull => {
            "space: the content store is at its high water mark; free space on the servers' disks".to_owned()
        }
        BuildWait::NoRunner => {
            "a runner: none is connected, or all are drained or have a full disk; see `swell runner ls`".to_owned()
        }
        BuildWait::Labels { asked } => {
            let asked: Vec<String> = asked.iter().map(|(name, value)| format!("{name}={value}")).collect();
            format!(
                "a runner with the labels {}: none is connected, or all are drained or have a full disk; see `swell runner ls`",
                asked.join(",")
            )
        }
        BuildWait::OtherRunner { avoided } => format!("a free runner other than {avoided}, where its commit ran before"),
        BuildWait::UntriedRunner { lost_by } => {
            let lost_by: Vec<&str> = lost_by.iter().map(RunnerName::as_str).collect();
            format!("a free runner other than {}, where its attempts were lost", lost_by.join(" and "))
        }
        BuildWait::TooLarge { asked, largest } => format!("a larger runner: {}", too_large(*asked, *largest)),
        BuildWait::Busy { ahead: 0 } => "a free runner: every one that is large enough is busy".to_owned(),
        BuildWait::Busy { ahead } => {
            format!("a free runner: every one that is large enough is busy, and {ahead} builds come before it")
        }
        BuildWait::Concurrency { running: 1 } => "the build of its pipeline that is running: its concurrency is 1".to_owned(),
        BuildWait::Concurrency { running } => {
            format!("its pipeline: {running} of its builds are running, as many as its concurrency allows")
        }
        BuildWait::Assignment { runner } => format!("its turn on runner {runner}"),
        BuildWait::Acknowledgement { runner } => format!("runner {runner} to acknowledge it"),
        BuildWait::Stopping { runner } => format!("runner {runner} to stop it"),
        BuildWait::Person => {
            "a person: the infrastructure failed it on every attempt; look at its attempts, then `swell retry`".to_owned()
        }
        BuildWait::ActorFailing { failure } => super::reason::actor_failure(failure),
    }
}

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

/// Names the resource of which no runner has enough.
fn too_large(asked: Resources, largest: Resources) -> String {
    let cpus = |resources: Resources| f64::from(resources.cpu_millis) / 1000.0;
    if asked.cpu_millis > largest.cpu_millis {
        return format!(
            "it asks for {} CPUs, and the most that one has is {}",
            cpus(asked),
            cpus(largest)
        );
    }

    if asked.memory > largest.memory {
        return format!(
            "it asks for {} of memory, and the most that one has is {}",
            asked.memory, largest.memory
        );
    }

    format!(
        "it asks for {} CPUs and {} of memory, and no runner has both",
        cpus(asked),
        asked.memory
    )
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_model::units::ByteSize;

    fn resources(cpu_millis: u32, gib: u64) -> Resources {
        Resources { cpu_millis, memory: ByteSize(gib << 30) }
    }

    #[test]
    fn too_large_build_names_the_resource_that_no_runner_has() {
        let said = |asked, largest| wait(&BuildWait::TooLarge { asked, largest });
        assert!(
            said(resources(2500, 1), resources(2000, 4))
                .contains("asks for 2.5 CPUs, and the most that one has is 2")
        );
        assert!(
            said(resources(1000, 8), resources(2000, 4))
                .contains("asks for 8GiB of memory, and the most that one has is 4GiB")
        );
        assert!(said(resources(2000, 4), resources(2000, 4)).contains("no runner has both"));
    }

    #[test]
    fn waiting_build_names_what_holds_it() {
        let runner = "r1".parse().unwrap();
        assert!(
            wait(&BuildWait::Concurrency { running: 2 }).contains("2 of its builds are running")
        );
        assert!(wait(&BuildWait::Busy { ahead: 3 }).contains("3 builds come before it"));
        assert!(!wait(&BuildWait::Busy { ahead: 0 }).contains("before it"));
        assert_eq!(wait(&BuildWait::Assignment { runner }), "its turn on runner r1");
    }
}
