//! The words for why a build waits.

use swell_records::build::Resources;
use swell_rules::build::schedule::BuildWait;
use swell_values::ids::RunnerName;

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
        BuildWait::ActorFailing { failure } => swell_api::reason::actor_failure(failure),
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
    use swell_records::build::Resources;
    use swell_rules::build::schedule::BuildWait;
    use swell_values::units::ByteSize;

    use super::wait;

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
