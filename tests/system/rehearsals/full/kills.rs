//! Kills the leader, the agent and the gateway during rehearsals.

use crate::{
    data::bank::{Bank, POSTGRES},
    rehearsals::{
        assert_marker_is_nowhere, assert_none_failed, assert_plan, migrating, newest_rollout,
        start_reader, wait_until_no_clone_is_left,
    },
    site::Site,
};

/// A statement that no process of another test has in its command line.
const MIGRATION: &str = "select pg_sleep(5), 'kills'; alter table accounts drop missing";

/// Begins the rehearsal of a migration that fails after a while.
fn begin(bank: &Bank) {
    bank.push(&migrating(POSTGRES, "select 1", MIGRATION));
    bank.swell("deploy shop --env production --detach");
}

fn wait_for_migration(bank: &Bank) {
    let runs = |_: &_| !bank.site.processes(&[MIGRATION]).is_empty();
    bank.site.wait_until("the migration runs in its clone", runs);
}

#[track_caller]
fn assert_stopped(bank: &Bank) {
    bank.site.wait_until("the rollout has ended", |it| newest_rollout(it)["ended_at"].is_u64());
    assert_plan(&bank.site, "canceled", "stop");
    wait_until_no_clone_is_left(&bank.site);
}

#[test]
fn rehearsal_ends_and_leaves_nothing_whoever_is_killed() {
    let bank = Bank::open(Site::start(1), POSTGRES);
    let servers = &bank.site.servers;
    let user = start_reader(&bank.site, "front");

    for point in ["agent::clone_staged", "agent::clone_migrating"] {
        servers.inject("web-1", point, 1);
        begin(&bank);
        servers.wait_exit("web-1");
        servers.restart("web-1");
        assert_stopped(&bank);
    }

    begin(&bank);
    wait_for_migration(&bank);
    servers.kill(1);
    servers.restart(1);
    servers.wait_ready(1);
    assert_stopped(&bank);

    // Nothing asks the returning agent for this clone any more.
    begin(&bank);
    wait_for_migration(&bank);
    servers.kill("web-1");
    bank.swell(&format!("abort {}", newest_rollout(&bank.site)["id"].as_str().unwrap()));
    servers.restart("web-1");
    wait_until_no_clone_is_left(&bank.site);
    assert_none_failed(user);

    begin(&bank);
    servers.kill("gateway");
    assert_stopped(&bank);
    servers.restart("gateway");
    assert_marker_is_nowhere(&bank.site);
}
