//! Tests that the fleet keeps running without a server. Afterward everything must converge on the
//! latest desired state, not on an earlier one.

use std::time::Duration;

use crate::{
    faults::instances_below,
    harness::{Dev, require_root},
    push::{HOST, cluster, hurry},
    traffic::{Traffic, ask},
};

#[test]
fn the_fleet_serves_and_mends_itself_without_a_server() {
    require_root();
    let (mut dev, repo) = cluster(3);
    hurry(&repo);
    repo.push(&dev, "hello");
    assert_eq!(dev.ended_rollout("hello", 0)["state"], "deployed");
    dev.wait_until("the gateway routes", |dev| matches!(ask(dev.gateway, HOST, "/"), Ok((200, _))));

    // The server is paused rather than killed, because `swell dev` would restart it.
    let server = dev.role("server", "").unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(server), nix::sys::signal::Signal::SIGSTOP)
        .unwrap();
    let traffic = Traffic::start(dev.gateway, HOST, 2);
    let before = instances_below(&dev, &dev.data());
    assert_eq!(before.len(), 3, "an instance on each target: {before:?}");
    Dev::kill(before[0]);
    dev.wait_until("the killed instance is replaced with no server at all", |dev| {
        let now = instances_below(dev, &dev.data());
        now.len() == 3 && !now.contains(&before[0])
    });
    std::thread::sleep(Duration::from_secs(1));
    let met = traffic.stop();
    assert!(
        met.failures.is_empty(),
        "users noticed: {:?} of {}",
        met.failures.first(),
        met.requests()
    );

    nix::sys::signal::kill(nix::unistd::Pid::from_raw(server), nix::sys::signal::Signal::SIGCONT)
        .unwrap();
    repo.write("VERSION", "2\n").commit("after the outage");
    repo.push(&dev, "hello");
    assert_eq!(dev.ended_rollout("hello", 1)["state"], "deployed");
    dev.stop();
    assert_eq!(dev.left_behind(), Vec::<String>::new());
}

#[test]
fn an_agent_that_was_away_converges_to_the_present() {
    require_root();
    let (dev, repo) = cluster(3);
    hurry(&repo);
    repo.push(&dev, "hello");
    assert_eq!(dev.ended_rollout("hello", 0)["state"], "deployed");

    // One agent is paused through two rollouts. Its instance keeps running.
    let agent = dev.role("agent", "web-3").unwrap();
    let hold = |signal| nix::sys::signal::kill(nix::unistd::Pid::from_raw(agent), signal).unwrap();
    hold(nix::sys::signal::Signal::SIGSTOP);
    dev.wait_until("the agent counts as gone", |dev| {
        dev.get("/v1/targets/web-3")["state"] != "connected"
    });
    for (version, before) in [("2\n", 1), ("3\n", 2)] {
        repo.write("VERSION", version).commit("another version");
        repo.push(&dev, "hello");
        let rollout = dev.ended_rollout("hello", before);
        assert_eq!(rollout["state"], "deployed", "the others are changed without it: {rollout:#}");
        assert_eq!(rollout["counts"]["left_out"], 1, "{rollout:#}");
    }
    hold(nix::sys::signal::Signal::SIGCONT);
    dev.wait_until("it runs the newest release, and never ran the one between", |dev| {
        let target = dev.get("/v1/targets/web-3");
        let text = target.to_string();
        text.contains("hello@3") && !text.contains("hello@2") && text.contains("healthy")
    });
}
