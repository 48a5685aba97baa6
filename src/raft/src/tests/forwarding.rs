//! Any server takes proposals and reads, and each proposal is applied once, whatever happens to the
//! leader.

use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join_all;
use swell_records::{
    command::{ClusterAction, Command},
    rejection::Rejection,
    tables::key,
};
use swell_storage::log::gate::Passage;
use swell_system::clock::unix_ms;
use swell_values::{ids::Epoch, units::Timestamp};

use super::{cluster::Cluster, *};
use crate::{
    clocks::CLOCK,
    types::{Commands, Ticket},
    writes::{Attempt, FORWARD},
};

fn has(view: &View, name: &str) -> bool {
    view.get::<Repository>(&key(name)).unwrap().is_some()
}

/// No command has an idempotency key, so a command that was applied twice would be rejected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_or_read_fails_while_the_leadership_moves() {
    let cluster = Cluster::tuned(|options| options).await;
    let nodes = &cluster.nodes;
    let done = &AtomicBool::new(false);
    let client = |client: u64| async move {
        let here = &nodes[&(client % 3 + 1)];
        let there = &nodes[&((client + 1) % 3 + 1)];
        let mut written = 0;
        while !done.load(Ordering::Relaxed) {
            let name = format!("r{client}-{written}");
            here.propose(create(&name)).await.unwrap();
            assert!(
                has(&here.view(), &name) && has(&there.linearizable_view().await.unwrap(), &name)
            );
            written += 1;
        }
        written
    };

    let transfers = async {
        for round in 1..=12 {
            let asked = &nodes[&(round % 2 + 1)];
            let to = round % 3 + 1;
            asked.wait_applied(asked.view().applied() + 20).await.unwrap();
            asked.transfer_leadership(to).await.unwrap();
            assert_eq!(asked.leadership().borrow().leader, Some(to));
        }
        done.store(true, Ordering::Relaxed);
    };

    let (written, ()) = tokio::join!(join_all((0..12).map(client)), transfers);
    assert_eq!(
        names(&nodes[&1].linearizable_view().await.unwrap()).len(),
        written.into_iter().sum::<usize>()
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_that_a_dying_leader_passed_on_is_not_repeated_and_one_that_it_lost_is() {
    let mut cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    applied(&leader, "before").await;
    cluster.all_have("before").await;

    let [holder, away] = cluster.others(first);
    cluster.cut(away).await;
    leader.writer_gate().set(Passage::Held);
    let last = cluster.nodes[&holder].status().last_log;
    let writes = [(holder, "kept"), (away, "lost")].map(|(server, name)| {
        let node = cluster.nodes[&server].clone();
        tokio::spawn(async move { node.propose(create(name)).await })
    });
    eventually("a follower holds the entry", || cluster.nodes[&holder].status().last_log > last)
        .await;
    cluster.kill(first).await;
    cluster.network.heal();
    for written in join_all(writes).await {
        assert!(!written.unwrap().unwrap().replayed);
    }
    cluster.agrees_on("lost").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_takes_an_entry_once_in_its_own_term_and_none_of_an_earlier_leader_s_actors() {
    let cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    let [second, _] = cluster.others(first);
    let term = leader.leadership().borrow().term;
    let Proposal { action, principal, idempotency_key, fingerprint, epoch, if_revision } =
        create("once");
    let at = Timestamp(1);
    let monotonic = Default::default();
    let began = unix_ms();
    let command = Command {
        action,
        principal,
        at,
        monotonic,
        idempotency_key,
        fingerprint,
        epoch,
        if_revision,
    };
    let entry = Commands { ticket: Ticket { run: 7, number: 0 }, commands: vec![command].into() };
    cluster.nodes[&second].linearizable_view().await.unwrap();
    for (term, is_taken) in [(term - 1, false), (term, true), (term, false)] {
        let attempt = Attempt { term, entry: entry.clone() };
        assert_eq!(
            cluster.nodes[&second].peers().unwrap().call(first, &FORWARD, &attempt).await.unwrap(),
            is_taken
        );
    }
    assert!(
        leader.events().range(EventSeq::default(), 1).unwrap()[0].at.0 >= began,
        "the leader gives the time"
    );

    let begin = ClusterAction::BeginEpoch { epoch: Epoch(term), server: first };
    leader.propose(Proposal::new(begin, Principal::system("leader"))).await.unwrap();
    let of_actor = |name| Proposal { epoch: Some(Epoch(term)), ..create(name) };
    leader.propose(of_actor("early")).await.unwrap();
    leader.transfer_leadership(second).await.unwrap();
    let proposals = [create("a"), of_actor("late"), create("b"), of_actor("later"), create("c")];
    let answers = join_all(proposals.map(|proposal| leader.propose(proposal))).await;
    let is_fenced = answers
        .iter()
        .map(|answer| matches!(answer, Err(ProposeError::Rejected(Rejection::StaleEpoch { .. }))));
    assert!(is_fenced.eq([false, true, false, true, false]), "{answers:?}");
    assert_eq!(names(&leader.view()), ["a", "b", "c", "early", "once"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_whose_clock_is_ahead_of_the_others_gives_their_time() {
    const HOUR: u64 = 3_600_000;
    let cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    let readings = cluster.others(first).map(|other| {
        let (count, counted) = tokio::sync::watch::channel(0);
        cluster.nodes[&other].peers().unwrap().answer(&CLOCK, move |reader, ()| {
            count.send_modify(|count| *count += u32::from(reader == first));
            std::future::ready(Timestamp(unix_ms() - HOUR))
        });
        counted
    });

    eventually("the leader has read both clocks", || {
        readings.iter().all(|count| *count.borrow() >= 2)
    })
    .await;
    applied(&leader, "one").await;

    let at = leader.events().range(EventSeq::default(), 1).unwrap()[0].at;
    assert!(at.0.abs_diff(unix_ms() - HOUR) < HOUR / 10, "{at:?}");
    cluster.stop().await;
}
