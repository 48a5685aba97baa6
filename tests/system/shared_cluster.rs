//! Runs checks that break nothing side by side on one cluster, instead of starting one for each.
//!
//! The cluster has one target, in the environment `production`. A check creates pipelines and files
//! with names of its own, and asserts nothing about the others. A check that kills a process or
//! changes the fleet, the environment or a setting needs a test with its own cluster.

use std::{env, thread};

use crate::{
    harness::{Dev, require_root},
    pipeline_secrets, push, refusals, services,
};

/// Pairs each function with its name.
macro_rules! named {
    ($($check:path),* $(,)?) => { [$((stringify!($check), $check as fn(&Dev))),*] };
}

/// `ONLY=TEXT` runs only the checks whose names contain that text.
#[test]
fn checks_that_break_nothing_pass_side_by_side() {
    let mut checks = Vec::from(named![
        pipeline_secrets::two_pipelines_each_have_their_own_database_url,
        push::the_same_commit_built_twice_gives_the_same_digest,
        refusals::a_pushed_file_that_is_wrong_fails_its_build_with_the_same_words,
        refusals::a_ref_that_is_deleted_while_it_builds_does_not_stop_the_build,
        refusals::what_does_not_exist_is_said_to_be_so,
        services::flag_changes_at_the_endpoint_of_a_service_without_a_rollout,
    ]);
    let only = env::var("ONLY").unwrap_or_default();
    checks.retain(|(name, _)| name.contains(&only));
    assert!(!checks.is_empty(), "no check has `{only}` in its name");

    require_root();
    let dev = &Dev::start(1);
    dev.ok(&["env", "create", "production"]);

    let mut failed = Vec::new();
    thread::scope(|scope| {
        let mut running = Vec::new();
        for (name, check) in checks {
            // The message of a panic names its thread.
            let thread = thread::Builder::new().name(name.to_owned());
            running.push((name, thread.spawn_scoped(scope, move || check(dev)).unwrap()));
        }
        for (name, thread) in running {
            if thread.join().is_err() {
                failed.push(name);
            }
        }
    });
    assert!(failed.is_empty(), "these checks failed: {failed:#?}");
}
