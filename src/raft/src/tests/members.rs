//! Tests servers that are added, change their address and are removed. A server that has lost its
//! log must stay out.

use std::{fs, process::Command};

use openraft::{async_runtime::watch::WatchReceiver as _, raft::AppendEntriesRequest};
use tokio::time::timeout;

use super::{cluster::Cluster, *};
use crate::{
    MembersChange, MembersError,
    messages::{Candidacy, VOTE},
    types::Vote,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_change_at_any_server_only_as_they_were_judged() {
    let mut cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    let follower = cluster.nodes[&cluster.others(first)[0]].clone();
    for number in 0..40 {
        applied(&follower, &format!("r{number}")).await;
    }
    eventually("the log is purged", || leader.purged().is_some()).await;
    cluster.restart(4).await;
    let before = follower.members().await.unwrap();
    assert!(before.servers.values().all(|member| member.is_voter
        && member.matched.is_some()
        && member.last_contact.is_some()));

    // Another server answers at this address.
    let add = MembersChange::AddLearner { server: 4, address: before.servers[&1].address.clone() };
    follower.change_members(before.version, add.clone()).await.unwrap();
    follower.change_members(before.version, add).await.unwrap();
    assert!(matches!(
        follower.change_members(before.version, MembersChange::Remove(3)).await,
        Err(MembersError::Changed)
    ));
    let version = follower.members().await.unwrap().version;
    assert!(matches!(
        follower.change_members(version, MembersChange::Promote(4)).await,
        Err(MembersError::Invalid(_))
    ));
    assert!(matches!(follower.transfer_leadership(4).await, Err(MembersError::Invalid(_))));
    assert!(
        cluster.nodes[&4].local_members().servers.is_empty()
            && !*cluster.nodes[&4].in_touch().borrow()
    );

    cluster
        .change(MembersChange::SetAddress {
            server: 4,
            address: cluster.network.addresses()[&4].clone(),
        })
        .await;
    cluster.add(4).await;
    cluster.change(MembersChange::Remove(first)).await;
    cluster.leader(Some(first)).await;
    cluster.kill(first).await;
    applied(&cluster.nodes[&4], "after").await;
    cluster.agrees_on("after").await;
    assert_eq!(cluster.nodes[&4].peers().unwrap().others(), cluster.others(4));
    let events = |node: &Node| node.events().range(EventSeq::default(), 99).ok();
    eventually("the late joiner has all events", || {
        events(&cluster.nodes[&4]) == events(&follower)
    })
    .await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_returns_empty_or_older_neither_votes_nor_follows() {
    let mut cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    let [lost, _] = cluster.others(first);
    let folder = cluster.options(lost).data_dir;
    let older = cluster.path.join("older");
    let empty = cluster.path.join("empty");
    cluster.kill(lost).await;
    fs::create_dir(&empty).unwrap();
    assert!(Command::new("cp").arg("-a").arg(&folder).arg(&older).status().unwrap().success());
    cluster.restart(lost).await;
    let index = applied(&leader, "acknowledged").await.index;
    eventually("it has the entry", || leader.local_members().servers[&lost].matched >= Some(index))
        .await;
    cluster.kill(lost).await;

    for (name, replacement) in [("older", older), ("empty", empty)] {
        fs::remove_dir_all(&folder).unwrap();
        fs::rename(replacement, &folder).unwrap();
        cluster.restart(lost).await;
        let why = tokio::time::timeout(WAIT_MAX, cluster.nodes[&lost].stopped()).await.unwrap();
        assert!(why.contains(&format!("swell cluster remove {lost}")), "{why}");
        applied(&leader, name).await;
        assert!(names(&cluster.nodes[&lost].view()).is_empty());
        cluster.kill(lost).await;
        assert!(matches!(refused(&folder).await, Error::Outdated { .. }));
    }

    // A server with an empty log must not vote before a leader has reached it.
    cluster.restart(4).await;
    let candidacy = Candidacy { term: 99, last: None, is_pre_vote: false, is_transfer: false };
    assert!(cluster.network.start(lost).call(4, &VOTE, &candidacy).await.unwrap().is_none());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_leads_alone_sleeps_and_is_elected_again_when_deposed() {
    let mut cluster = Cluster::start().await;
    let (id, leader) = cluster.leader(None).await;
    for other in cluster.others(id) {
        leader
            .change_members(leader.members().await.unwrap().version, MembersChange::Remove(other))
            .await
            .unwrap();
        cluster.kill(other).await;
    }
    // openraft publishes its metrics whenever it wakes up, and its timer fires several times in an
    // election timeout.
    let raft = &leader.consensus().raft;
    let quiet = cluster.options(id).election_timeout_min;
    let mut metrics = raft.metrics();
    let asleep = async { while let Ok(Ok(())) = timeout(quiet, metrics.changed()).await {} };
    timeout(WAIT_MAX, asleep).await.expect("consensus never sleeps");

    // A delayed message from a later term deposes the leader. Without other members, only
    // openraft's timer starts a new election.
    let term = leader.status().term + 1;
    let late = AppendEntriesRequest {
        vote: Vote::new_committed(term, 4),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    };
    raft.append_entries(late).await.unwrap();
    eventually("it is elected again", || leader.status().term > term).await;
    applied(&leader, "after").await;
    cluster.stop().await;
}
