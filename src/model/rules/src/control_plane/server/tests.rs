//! Tests of the rules for servers. They cover each refusal, and check that no order of requests and
//! steps loses the majority.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use swell_records::remedy::Repeat;

use proptest::prelude::*;
use swell_records::{
    cluster::Cluster,
    event::EventKind,
    rejection::RuleError,
    server::{ServerAction, ServerInfo, ServerRejection, ServerState, Servers},
};
use swell_values::{digest::Digest, event_seq::EventSeq, testing::name};

use super::{
    apply::admit,
    decide::{MembershipStep, RaftMembers, needs_health, next_step},
    health::{ServerProblem, ServerReport, Survey, diverged},
    majority::successor,
};
use crate::{
    context::Context,
    testing::{World, server_info},
};

fn servers(world: &World) -> Servers {
    Servers::load(&world.tables).unwrap()
}

fn join(world: &mut World, info: &ServerInfo) -> Result<u64, &'static str> {
    let command = world.command(ServerAction::Promote { server: 0 });
    admit(
        &mut Context::new(&mut world.tables, Cluster::default(), &command, EventSeq::default()),
        info,
    )
    .map_err(|error| match error {
        RuleError::Rejected(rejection) => rejection.code(),
        RuleError::Tables(error) => panic!("{error}"),
    })
}

fn with_voters(count: u64) -> World {
    let mut world = World::new();
    world.ok(ServerAction::Found { server: 1, info: server_info(1).into() });
    for number in 2..=count {
        let server = join(&mut world, &server_info(number)).unwrap();
        world.ok(ServerAction::Promote { server });
    }
    world
}

fn remove(server: u64, healthy: &[u64], force: bool) -> ServerAction {
    ServerAction::Remove { server, healthy: healthy.iter().copied().collect(), force }
}

fn event_kinds(world: &mut World, action: ServerAction) -> Vec<EventKind> {
    world.ok(action).events.iter().map(|event| event.kind).collect()
}

#[test]
fn id_of_a_removed_server_never_returns() {
    let mut world = with_voters(3);
    assert_eq!(world.refused(ServerAction::FinishRemoval { server: 3 }), "illegal_transition");
    world.ok(remove(3, &[1, 2], false));
    assert_eq!(world.refused(ServerAction::Promote { server: 3 }), "illegal_transition");

    world.ok(ServerAction::FinishRemoval { server: 3 });
    assert!(servers(&world).is_removed(3) && !servers(&world).is_removed(4));
    assert_eq!(join(&mut world, &server_info(3)), Ok(4));
    assert_eq!(
        world.refused(ServerAction::Announce { server: 3, info: server_info(9).into() }),
        "not_found"
    );
    assert_eq!(
        world.refused(ServerAction::Found { server: 3, info: server_info(9).into() }),
        "not_found"
    );
    world.ok(ServerAction::Found { server: 5, info: server_info(1).into() });
    assert!((1..=4).all(|server| servers(&world).is_removed(server)));
}

#[test]
fn clients_get_the_addresses_of_all_servers_that_are_not_leaving() {
    let mut world = with_voters(3);
    world.ok(remove(2, &[1, 3], false));
    assert_eq!(servers(&world).api_addresses(), ["192.0.2.1:7400", "192.0.2.3:7400"]);
}

#[test]
fn joiner_that_does_not_fit_is_refused() {
    let mut world = with_voters(2);
    for (info, code) in [
        (ServerInfo { name: name("server-1"), ..server_info(3) }, "exists"),
        (ServerInfo { name: name("other"), ..server_info(2) }, "exists"),
        (ServerInfo { name: name("2"), ..server_info(3) }, "invalid"),
        (ServerInfo { api_address: "a/b:1".into(), ..server_info(3) }, "invalid"),
        (ServerInfo { version: "\u{1b}".into(), ..server_info(3) }, "invalid"),
        (ServerInfo { version: "1".repeat(65), ..server_info(3) }, "invalid"),
        (
            ServerInfo { peer_address: "127.0.0.1:7401".into(), ..server_info(3) },
            "unreachable_address",
        ),
        (ServerInfo { format: 2, ..server_info(3) }, "other_version"),
    ] {
        assert_eq!(join(&mut world, &info), Err(code), "{info:?}");
    }
    assert_eq!(join(&mut world, &ServerInfo { version: "1".repeat(64), ..server_info(3) }), Ok(3));
    assert_eq!(join(&mut with_voters(9), &server_info(10)), Err("too_many_servers"));
}

#[test]
fn removal_that_loses_the_majority_takes_force_and_the_last_voter_stays() {
    let mut world = with_voters(3);
    assert_eq!(world.refused(remove(2, &[1, 2], false)), "majority_at_risk");
    world.ok(remove(2, &[1, 2], true));
    world.ok(remove(3, &[1, 2], false));
    assert_eq!(world.refused(remove(1, &[1, 2, 3], true)), "last_voter");
}

#[test]
fn refused_removal_names_the_unhealthy_servers_and_the_way_out() {
    let refusal = with_voters(4).try_apply(remove(2, &[1, 2], false)).unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "without server 2 no majority of 3 voters would be left; not healthy: server 3, server 4"
    );
    assert_eq!(refusal.remedies().last(), Some(&Repeat::ForceServerRemoval.into()));
}

#[test]
fn states_of_a_server_have_stable_names() {
    let states = [ServerState::Learner, ServerState::Voter, ServerState::Leaving];
    assert_eq!(states.map(ServerState::name), ["learner", "voter", "leaving"]);
}

#[test]
fn of_disks_that_fill_together_only_a_minority_steps_aside() {
    let mut world = with_voters(3);
    let aside = |server, has_stopped| ServerAction::StepAside {
        server,
        healthy: [1, 2, 3].into(),
        has_stopped,
    };
    world.ok(aside(1, false));
    assert_eq!(world.refused(aside(2, false)), "majority_at_risk");
    world.ok(ServerAction::Announce { server: 1, info: server_info(1).into() });
    world.ok(aside(2, false));
    world.ok(aside(3, true));
}

#[test]
fn repeated_removal_full_disk_or_divergence_is_recorded_once() {
    for (action, kind) in [
        (remove(3, &[1, 2], false), EventKind::ServerRemovalRequested),
        (
            ServerAction::StepAside { server: 3, healthy: [1, 2].into(), has_stopped: false },
            EventKind::ServerSteppedAside,
        ),
        (
            ServerAction::RecordDivergence { server: 3, at: EventSeq::default() },
            EventKind::ServerDiverged,
        ),
    ] {
        let mut world = with_voters(3);
        assert_eq!(event_kinds(&mut world, action.clone()), [kind]);
        assert!(event_kinds(&mut world, action).is_empty(), "{kind}");
    }
}

#[test]
fn leader_asks_for_health_only_while_a_member_is_no_voter_or_it_has_diverged_itself() {
    let mut world = with_voters(3);
    let by_leader = |world: &World| [1, 2].map(|leader| needs_health(&servers(world), leader));
    assert_eq!(by_leader(&world), [false, false]);
    world.ok(ServerAction::RecordDivergence { server: 2, at: EventSeq::default() });
    assert_eq!(by_leader(&world), [false, true]);
    join(&mut world, &server_info(4)).unwrap();
    assert_eq!(by_leader(&world), [true, true]);
}

#[test]
fn server_is_healthy_only_if_it_answers_follows_and_has_caught_up() {
    let at = |applied| ServerReport {
        applied,
        is_in_touch: true,
        is_stopping: false,
        is_fetching_events: false,
    };
    for (report, problem) in [
        (Ok(at(Some(4000))), None),
        (Ok(at(Some(3999))), Some(ServerProblem::Behind(1001))),
        (Ok(at(None)), Some(ServerProblem::Behind(5000))),
        (Ok(ServerReport { is_in_touch: false, ..at(Some(5000)) }), Some(ServerProblem::NoLeader)),
        (Ok(ServerReport { is_stopping: true, ..at(Some(5000)) }), Some(ServerProblem::Stopping)),
        (Err("off".to_owned()), Some(ServerProblem::Unreachable("off".to_owned()))),
    ] {
        let survey = Survey {
            servers: servers(&with_voters(2)),
            reports: [(1, Ok(at(Some(5000)))), (2, report)].into(),
        };
        assert_eq!(survey.healthy().contains(&2), problem.is_none());
        assert_eq!(survey.problem(2), problem);
    }
}

#[test]
fn server_that_diverged_or_is_out_of_space_is_not_healthy_and_cannot_take_the_lead() {
    let mut world = with_voters(4);
    world.ok(ServerAction::RecordDivergence { server: 2, at: EventSeq::default() });
    world.ok(ServerAction::StepAside { server: 3, healthy: [1, 4].into(), has_stopped: true });
    let report = ServerReport {
        applied: Some(1),
        is_in_touch: true,
        is_stopping: false,
        is_fetching_events: false,
    };

    let survey = Survey {
        servers: servers(&world),
        reports: (1..=4).map(|server| (server, Ok(report))).collect(),
    };
    assert_eq!(
        (survey.problem(2), survey.problem(3)),
        (Some(ServerProblem::Diverged), Some(ServerProblem::OutOfSpace))
    );

    let next = |wanted| successor(&survey.servers, 1, wanted, &survey.healthy());
    assert_eq!(
        [None, Some(4), Some(2)].map(next),
        [Ok(4), Ok(4), Err(ServerRejection::CannotLead(2))]
    );
}

#[test]
fn server_is_behind_an_entry_until_it_says_that_it_applied_it() {
    let at = |applied| {
        Ok(ServerReport {
            applied,
            is_in_touch: true,
            is_stopping: false,
            is_fetching_events: false,
        })
    };
    let reports =
        [(1, at(Some(7))), (2, at(Some(6))), (3, at(None)), (4, Err("off".to_owned()))].into();
    let survey = Survey { servers: servers(&with_voters(5)), reports };
    assert_eq!((survey.behind(7), survey.behind(6)), ([2, 3, 4, 5].into(), [3, 4, 5].into()));
}

#[test]
fn server_may_have_the_last_events_while_all_healthy_ones_that_stay_fetch() {
    let mut world = with_voters(4);
    world.ok(remove(4, &[1, 2, 3], false));
    let fetching = ServerReport {
        applied: Some(1),
        is_in_touch: true,
        is_stopping: false,
        is_fetching_events: true,
    };

    let complete = ServerReport { is_fetching_events: false, ..fetching };
    let empty = ServerReport { applied: None, ..complete };
    let silent = || Err("off".to_owned());
    for (reports, expected) in [
        ([Ok(complete), Ok(fetching), Ok(fetching), Ok(complete)], true),
        ([silent(), Ok(fetching), silent(), silent()], true),
        ([Ok(complete), Ok(fetching), Ok(empty), silent()], true),
        ([Ok(complete), Ok(fetching), Ok(complete), Ok(fetching)], false),
        ([Ok(fetching), silent(), silent(), Ok(fetching)], false),
    ] {
        let survey = Survey { servers: servers(&world), reports: (1..).zip(reports).collect() };
        assert_eq!(survey.may_have_last_events(1), expected, "{:?}", survey.reports);
    }
}

#[test]
fn report_of_an_older_program_is_read() {
    let report: ServerReport =
        serde_json::from_str(r#"{"applied":1,"is_in_touch":true,"is_stopping":false}"#).unwrap();
    assert!(!report.is_fetching_events);
}

#[test]
fn minority_is_blamed_for_another_chain_also_when_it_leads() {
    let heads = |heads: &[u8]| {
        (1..).zip(heads.iter().map(|head| Digest::of(&[*head]))).collect::<BTreeMap<u64, _>>()
    };
    assert_eq!(diverged(&heads(b"abb"), 3, 1), [1]);
    assert_eq!(diverged(&heads(b"ab"), 2, 1), [2]);
    assert!(diverged(&heads(b"ab"), 3, 1).is_empty() && diverged(&heads(b"aaa"), 3, 1).is_empty());
    assert_eq!(diverged(&heads(b"abbb"), 5, 1), [1]);
    assert!(
        diverged(&heads(b"abb"), 5, 1).is_empty(),
        "the two that did not answer could turn the count"
    );
}

/// Takes the leader's next step, if one is due.
fn step(world: &mut World, raft: &mut RaftMembers, healthy: &BTreeSet<u64>) -> bool {
    let servers = servers(world);
    let nobody = BTreeSet::new();
    let Some(step) = next_step(
        &servers,
        raft,
        if needs_health(&servers, raft.leader) { healthy } else { &nobody },
    ) else {
        return false;
    };

    match step {
        MembershipStep::AddLearner { server, address } => {
            assert!(raft.addresses.insert(server, address).is_none())
        }
        MembershipStep::SetAddress { server, address } => {
            assert!(raft.addresses.insert(server, address).is_some())
        }
        MembershipStep::Promote(server) => {
            assert!(healthy.contains(&server) && raft.voters.insert(server))
        }
        MembershipStep::Remove(server) => {
            raft.addresses.remove(&server).unwrap();
            raft.voters.remove(&server);
        }
        MembershipStep::TransferLeadership(server) => raft.leader = server,
        MembershipStep::Record(action) => drop(world.ok(action)),
    }

    assert!(2 * (&raft.voters & healthy).len() > raft.voters.len(), "no majority: {raft:?}");
    assert!((&raft.voters & healthy).contains(&raft.leader), "unfit leader: {raft:?}");
    true
}

proptest! {
    #[test]
    fn requests_without_force_keep_a_healthy_majority_and_raft_comes_to_follow_state(
        voters in 1..=7_u64,
        dead in prop::collection::btree_set(2..12_u64, 0..5),
        requests in prop::collection::vec((0..7, 1..12_u64), 0..60),
    ) {
        let healthy: BTreeSet<u64> = (1..100).filter(|server| !dead.contains(server)).collect();
        prop_assume!(2 * healthy.range(..=voters).count() as u64 > voters);
        let mut world = with_voters(voters);
        let addresses = |world: &World| -> BTreeMap<u64, String> {
            servers(world).members.into_iter().map(|(id, server)| (id, server.info.peer_address)).collect()
        };
        let mut raft = RaftMembers { leader: 1, addresses: addresses(&world), voters: (1..=voters).collect() };
        for (fresh, (kind, server)) in (100..).zip(requests) {
            let action = match kind {
                0 | 1 => ServerAction::Remove { server, healthy: healthy.clone(), force: false },
                2 => ServerAction::Announce { server, info: server_info(fresh).into() },
                3 => {
                    join(&mut world, &server_info(fresh)).ok();
                    continue;
                }
                _ => {
                    raft.leader = successor(&servers(&world), raft.leader, Some(server), &healthy).unwrap_or(raft.leader);
                    step(&mut world, &mut raft, &healthy);
                    continue;
                }
            };
            let command = world.command(action);
            world.propose(command).ok();
        }
        prop_assert!((0..100).any(|_| !step(&mut world, &mut raft, &healthy)));
        prop_assert_eq!(raft.addresses, addresses(&world));
        prop_assert_eq!(raft.voters, servers(&world).in_state(ServerState::Voter));
        prop_assert!(servers(&world).in_state(ServerState::Leaving).is_empty());
        prop_assert!(servers(&world).in_state(ServerState::Learner).is_disjoint(&healthy));
    }
}
