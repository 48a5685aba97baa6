//! Tests with three servers: they elect a leader, replicate, survive the loss of the leader, and
//! use a snapshot to bring a lagging server up to date.

use std::{collections::BTreeMap, future::ready, path::PathBuf};

use swell_peers::{Channel, Method, PeerError, testing::Network};
use tempfile::TempDir;

use super::*;
use crate::{
    MembersChange,
    clocks::CLOCK,
    event_backfill::{EVENTS, answer_of},
    history::CHAIN_HEAD,
};
use swell_records::event::Event;
use swell_storage::{
    EventsError,
    log::{RaftLog, gate::Passage},
};

/// Long enough that a busy machine causes no election.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(1500);

pub struct Cluster {
    pub network: Network,
    pub nodes: BTreeMap<u64, Node>,
    pub path: PathBuf,
    tune: fn(Options) -> Options,
    _dir: Option<TempDir>,
}

fn often_purged(options: Options) -> Options {
    Options { snapshot_every_entries: 30, keep_entries: 5, ..options }
}

impl Cluster {
    pub async fn start() -> Self {
        Self::tuned(often_purged).await
    }

    pub async fn tuned(tune: fn(Options) -> Options) -> Self {
        let dir = TempDir::new().unwrap();
        let cluster = Self::open(dir.path(), tune).await;
        Self { _dir: Some(dir), ..cluster }
    }

    /// Starts the cluster whose servers have their data in `dir`, which may be empty.
    pub async fn at(dir: &Path) -> Self {
        Self::open(dir, often_purged).await
    }

    async fn open(dir: &Path, tune: fn(Options) -> Options) -> Self {
        let mut cluster = Self {
            network: Network::new(4),
            nodes: BTreeMap::new(),
            path: dir.to_owned(),
            tune,
            _dir: None,
        };
        let addresses = cluster.network.addresses();
        let is_new = !dir.join("1").exists();
        if is_new {
            Node::found(&cluster.options(1), addresses[&1].as_str()).await.unwrap();
        }

        for id in 1..=3 {
            cluster.restart(id).await;
            if is_new {
                cluster.add(id).await;
            } else {
                // The membership in the log has the ports that an earlier process used.
                let peers = cluster.nodes[&id].peers().unwrap();
                addresses
                    .iter()
                    .for_each(|(server, address)| peers.redirect(*server, address.clone()));
            }
        }
        cluster
    }

    pub fn options(&self, id: u64) -> Options {
        let options = Options::new(self.path.join(id.to_string()), id);
        (self.tune)(Options {
            election_timeout_min: ELECTION_TIMEOUT,
            propose_timeout: WAIT_MAX,
            ..options
        })
    }

    /// Makes a running server a voter.
    pub async fn add(&self, server: u64) {
        self.change(MembersChange::AddLearner {
            server,
            address: self.network.addresses()[&server].clone(),
        })
        .await;
        let has_log = |node: &Node| {
            node.local_members().servers.get(&server).is_some_and(|member| member.matched.is_some())
        };
        eventually("the learner has the log", || self.nodes.values().any(has_log)).await;
        self.change(MembersChange::Promote(server)).await;
    }

    pub async fn change(&self, change: MembersChange) {
        let node = self.nodes.values().next().unwrap();
        node.change_members(node.members().await.unwrap().version, change).await.unwrap();
    }

    /// Cuts a server off, and waits until no message of consensus passes.
    pub async fn cut(&self, id: u64) {
        let pairs: Vec<_> =
            self.others(id).into_iter().flat_map(|other| [(id, other), (other, id)]).collect();
        pairs.iter().for_each(|(from, to)| self.network.refuse(*from, *to));
        for (from, to) in pairs {
            let peers = self.nodes[&from].peers().unwrap();
            let refused = async {
                while !peers.call(to, &CLOCK, &()).await.is_err_and(|error| {
                    matches!(
                        error,
                        PeerError::Unreachable { .. }
                            | PeerError::Refused { .. }
                            | PeerError::Unsupported { .. }
                    )
                }) {
                    sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(WAIT_MAX, refused).await.unwrap();
        }
    }

    /// Stops a server as a kill would: entries that its log has not written yet are lost.
    pub async fn kill(&mut self, id: u64) {
        self.network.stop(id);
        let node = self.nodes.remove(&id).unwrap();
        node.writer_gate().set(Passage::Dead);
        // The shutdown may report that the log failed, since that is how the kill is simulated.
        node.shutdown().await.ok();
    }

    pub async fn restart(&mut self, id: u64) {
        let node = Node::start_with_peers(self.options(id), self.network.start(id)).await.unwrap();
        self.nodes.insert(id, node);
    }

    /// The servers other than `id`.
    pub fn others(&self, id: u64) -> [u64; 2] {
        let others: Vec<u64> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        others.try_into().unwrap()
    }

    /// Waits until all servers have the repository `name`, and the same set of repositories.
    pub async fn agrees_on(&self, name: &str) {
        self.all_have(name).await;
        let all: Vec<_> = self.nodes.values().map(|node| names(&node.view())).collect();
        assert!(
            all.windows(2).all(|pair| pair[0] == pair[1]),
            "the servers' states differ: {all:?}"
        );
    }

    /// The leader that the nodes other than `without` agree on.
    pub async fn leader(&self, without: Option<u64>) -> (u64, Node) {
        let mut found = None;
        eventually("a leader", || {
            let others = self.nodes.iter().filter(|(id, _)| Some(**id) != without);
            let leaders: Vec<_> =
                others.map(|(_, node)| node.leadership().borrow().leader).collect();
            found = leaders[0].filter(|leader| {
                Some(*leader) != without && leaders.iter().all(|other| *other == Some(*leader))
            });
            found.is_some_and(|leader| self.nodes[&leader].leadership().borrow().is_leader)
        })
        .await;
        let id = found.unwrap();
        (id, self.nodes[&id].clone())
    }

    /// Cuts one server off while repositories up to `r99` are created, until the others have purged
    /// entries that it lacks.
    async fn leave_one_behind(&self) -> u64 {
        let (id, leader) = self.leader(None).await;
        applied(&leader, "before").await;
        self.all_have("before").await;
        let away = *self.nodes.keys().find(|other| **other != id).unwrap();
        self.cut(away).await;
        let was = self.nodes[&away].view().applied();
        for number in 0..100 {
            applied(&leader, &format!("r{number}")).await;
        }
        eventually("the log is purged", || leader.purged() > Some(was)).await;
        assert_eq!(self.nodes[&away].status().snapshot, None);
        away
    }

    /// Lets a server that was cut off come back and receive a snapshot.
    pub async fn bring_one_forward(&self) {
        self.leave_one_behind().await;
        self.network.heal();
        self.all_have("r99").await;
    }

    pub async fn all_have(&self, name: &str) {
        for (id, node) in &self.nodes {
            eventually(&format!("{name} on {id}"), || {
                names(&node.view()).contains(&name.to_owned())
            })
            .await;
        }
    }

    pub async fn stop(self) {
        for node in self.nodes.values() {
            node.shutdown().await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_leader_that_was_cut_off_deposes_nobody() {
    let cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    applied(&leader, "one").await;
    cluster.all_have("one").await;

    cluster.cut(first).await;
    let (second, leader) = cluster.leader(Some(first)).await;
    applied(&leader, "two").await;
    let cut_off = &cluster.nodes[&first];
    let reader = cut_off.clone();
    let read = tokio::spawn(async move { names(&reader.linearizable_view().await.unwrap()) });
    let minority =
        tokio::time::timeout(Duration::from_secs(3), cut_off.propose(create("minority"))).await;
    assert!(!matches!(minority, Ok(Ok(_))), "the minority agrees on nothing");
    eventually("it knows that it is cut off", || !*cut_off.in_touch().borrow()).await;
    assert!(*leader.in_touch().borrow() && !read.is_finished());
    assert!(!names(&cut_off.view()).contains(&"two".to_owned()));

    let term = leader.leadership().borrow().term;
    cluster.network.heal();
    assert_eq!(read.await.unwrap(), ["one", "two"]);
    assert!(*cut_off.in_touch().borrow());
    cluster.all_have("two").await;
    applied(&leader, "three").await;
    cluster.all_have("three").await;
    let (now, _) = cluster.leader(None).await;
    assert_eq!(now, second, "its return deposes nobody");
    assert_eq!(leader.leadership().borrow().term, term, "its return deposes nobody");
    assert!(
        cluster.nodes.values().all(|node| !names(&node.view()).contains(&"minority".to_owned()))
    );

    leader.transfer_leadership(first).await.unwrap();
    eventually("the leadership is handed over", || {
        cluster.nodes[&first].leadership().borrow().is_leader
    })
    .await;
    applied(&cluster.nodes[&first], "four").await;
    cluster.all_have("four").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_that_was_away_for_long_catches_up_with_a_snapshot() {
    let cluster = Cluster::start().await;
    let away = cluster.leave_one_behind().await;
    let was = cluster.nodes[&away].view();
    let (_, leader) = cluster.leader(Some(away)).await;
    cluster.network.heal();
    cluster.all_have("r99").await;
    assert_eq!(names(&cluster.nodes[&away].view()), names(&leader.view()));

    // Views show an event before subscribers are notified of it.
    let published = cluster.nodes[&away].last_event();
    let expected = leader.last_event();
    eventually("followers are told of the newest event", || {
        *published.borrow() == *expected.borrow()
    })
    .await;
    assert_eq!(names(&was), ["before"], "who read the former state still does");

    drop(was);
    applied(&leader, "after").await;
    cluster.all_have("after").await;
    let all = leader.events().range(EventSeq::default(), 1000).unwrap();
    let ours = cluster.nodes[&away].events();
    eventually("the events of its absence are fetched", || {
        let known = ours.range(EventSeq::default(), 1000).unwrap();
        assert!(all.starts_with(&known), "a gap was passed over");
        assert!(!matches!(ours.range(known.last().unwrap().seq, 1), Err(EventsError::Gone { .. })));
        known == all
    })
    .await;
    assert_eq!(ours.by_subject(&all[20].subject, None, false, 9).unwrap(), all[20..21]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_of_a_server_that_has_diverged_are_not_fetched() {
    let cluster = Cluster::start().await;
    let away = cluster.leave_one_behind().await;
    let (_, leader) = cluster.leader(Some(away)).await;
    let all = leader.events().range(EventSeq::default(), 1000).unwrap();
    let mut other = all.clone();
    let mut head = all[10].previous;
    for event in &mut other[10..] {
        *event = Event { why: Some("another history".to_owned()), previous: head, ..event.clone() };
        head = event.chain_hash();
    }

    // One server has diverged. The other does not know the hash of its chain, and is asked for
    // events anyway.
    let [diverged, unsure] =
        cluster.others(away).map(|server| cluster.nodes[&server].peers().unwrap());
    unsure.answer(&CHAIN_HEAD, |_, _| ready(None));
    diverged.answer(&CHAIN_HEAD, move |_, _| ready(Some(head)));
    diverged.answer(&EVENTS, move |_, after| {
        ready(Some(other.iter().filter(|event| event.seq > after).cloned().collect()))
    });
    cluster.network.heal();
    cluster.all_have("r99").await;

    let ours = || cluster.nodes[&away].events().range(EventSeq::default(), 1000).unwrap();
    eventually("the events of its absence are fetched", || ours().len() == all.len()).await;
    assert_eq!(ours(), all);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_after_a_gap_of_the_other_servers_are_fetched() {
    let cluster = Cluster::start().await;
    let away = cluster.leave_one_behind().await;
    let (_, leader) = cluster.leader(Some(away)).await;
    let all = leader.events().range(EventSeq::default(), 1000).unwrap();
    for server in cluster.others(away) {
        cluster.nodes[&server].events().forget_up_to(all[20].seq, || true).unwrap();
    }

    cluster.network.heal();
    cluster.all_have("r99").await;
    let ours = cluster.nodes[&away].events();
    eventually("they are fetched", || {
        ours.range(all[20].seq, 1000).is_ok_and(|later| later.starts_with(&all[21..]))
    })
    .await;
    assert_eq!(Vec::from_iter(ours.missing().iter().map(|gap| gap.up_to)), [all[20].seq]);
    drop(ours);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_that_nobody_has_are_not_waited_for_when_a_server_falls_silent() {
    let mut cluster = Cluster::start().await;
    let away = cluster.leave_one_behind().await;
    let [silent, last] = cluster.others(away);
    let asked = tokio::sync::watch::Sender::new(0);
    for server in [silent, last] {
        let asked = asked.clone();
        cluster.nodes[&server].peers().unwrap().answer(&EVENTS, move |_, _| {
            asked.send_modify(|count| *count += 1);
            ready(Some(Vec::new()))
        });
    }

    cluster.network.heal();
    cluster.all_have("r99").await;
    eventually("it misses events", || !cluster.nodes[&away].events().missing().is_empty()).await;
    let is_waited_for =
        |cluster: &Cluster| cluster.nodes[&away].events().is_fetching_after(EventSeq::default());
    eventually("readers go on without them", || !is_waited_for(&cluster)).await;
    cluster.kill(silent).await;

    let before = *asked.borrow();
    eventually("the others are asked again", || *asked.borrow() >= before + 3).await;
    assert!(!is_waited_for(&cluster));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_reports_that_it_fetches_events_until_nobody_has_them() {
    #[derive(serde::Deserialize)]
    struct Report {
        is_fetching_events: bool,
    }
    const REPORT: Method<(), Report> = Method::new("servers/report", Channel::Calls);

    let cluster = Cluster::start().await;
    let away = cluster.leave_one_behind().await;
    let others = cluster.others(away).map(|server| cluster.nodes[&server].peers().unwrap());
    cluster.nodes[&away].answer_surveys(false);
    others.iter().for_each(|peers| peers.answer(&EVENTS, |_, _| ready(None)));
    cluster.network.heal();
    let is_waited_for = || cluster.nodes[&away].events().is_fetching_after(EventSeq::default());
    eventually("the snapshot leaves a gap", is_waited_for).await;
    assert!(others[0].call(away, &REPORT, &()).await.unwrap().is_fetching_events);
    others.iter().for_each(|peers| peers.answer(&EVENTS, |_, _| ready(Some(Vec::new()))));
    eventually("the gap is given up", || !is_waited_for()).await;
    assert!(!others[0].call(away, &REPORT, &()).await.unwrap().is_fetching_events);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_that_the_others_fail_to_read_are_not_given_up() {
    let failure = crate::EventStore::open("/dev/null/events".as_ref()).err().unwrap();
    assert_events_are_waited_for(|_| answer_of(Err(failure.into()))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn events_around_one_that_was_altered_are_not_given_up() {
    assert_events_are_waited_for(|mut events| {
        events[20].why = Some("altered".to_owned());
        Some(events)
    })
    .await;
}

/// Lets a server return, and asserts that it keeps waiting for its missing events. The other
/// servers answer its requests only with the result of `answer` on all events.
async fn assert_events_are_waited_for(answer: impl FnOnce(Vec<Event>) -> Option<Vec<Event>>) {
    let cluster = Cluster::start().await;
    let away = cluster.leave_one_behind().await;
    let asked = tokio::sync::watch::Sender::new(0);
    let answer = answer(
        cluster.leader(Some(away)).await.1.events().range(EventSeq::default(), 1000).unwrap(),
    );
    for server in cluster.others(away) {
        let asked = asked.clone();
        let answer = answer.clone();
        cluster.nodes[&server].peers().unwrap().answer(&EVENTS, move |_, _| {
            asked.send_modify(|count| *count += 1);
            ready(answer.clone())
        });
    }

    cluster.network.heal();
    cluster.all_have("r99").await;
    eventually("both are asked three times", || *asked.borrow() >= 6).await;
    assert!(cluster.nodes[&away].events().is_fetching_after(EventSeq::default()));
    cluster.stop().await;
}

/// If a restarted leader resumed its term, the follower would keep `unsynced` at the index where
/// the others have `next`. Their states would diverge unnoticed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_killed_before_its_own_sync_does_not_reuse_a_term_and_index() {
    let mut cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    applied(&leader, "before").await;
    cluster.all_have("before").await;
    let [holder, away] = cluster.others(first);
    cluster.cut(away).await;
    leader.writer_gate().set(Passage::Held);
    let last = cluster.nodes[&holder].status().last_log;
    let proposing = tokio::spawn(async move { leader.propose(create("unsynced")).await.map(drop) });
    eventually("a follower holds the entry", || cluster.nodes[&holder].status().last_log > last)
        .await;
    cluster.kill(first).await;
    assert!(proposing.await.unwrap().is_err(), "nobody was told that it is safe");

    let log = RaftLog::open(&cluster.path.join(first.to_string()).join("raft")).unwrap();
    assert_eq!(log.bounds().0.last(), last, "the leader lost what it had not synced");
    drop(log);
    cluster.restart(first).await;
    cluster.network.heal();
    let (_, leader) = cluster.leader(None).await;
    applied(&leader, "next").await;
    cluster.agrees_on("next").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_killed_with_state_ahead_of_its_log_starts_again() {
    let mut cluster = Cluster::start().await;
    let (first, leader) = cluster.leader(None).await;
    applied(&leader, "before").await;
    cluster.all_have("before").await;

    let [slow, _] = cluster.others(first);
    for number in 0..35 {
        applied(&leader, &format!("r{number}")).await;
    }

    eventually("it has a snapshot, and the whole log", || {
        let members = leader.local_members();
        cluster.nodes[&slow].status().snapshot.is_some()
            && members.servers[&slow].matched == Some(members.last_index)
    })
    .await;
    cluster.nodes[&slow].writer_gate().set(Passage::Held);
    applied(&leader, "quorum").await;

    let node = cluster.nodes[&slow].clone();
    eventually("it applies what the others made safe", || {
        names(&node.view()).contains(&"quorum".to_owned())
    })
    .await;
    drop(node);
    cluster.kill(slow).await;
    cluster.restart(slow).await;
    assert!(
        cluster.nodes[&slow].status().snapshot >= cluster.nodes[&slow].purged(),
        "it could not bring another forward"
    );

    applied(&leader, "after").await;
    cluster.agrees_on("after").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_whose_port_refuses_is_replaced_before_the_election_timeout() {
    let mut cluster =
        Cluster::tuned(|options| Options { election_timeout_min: 2 * WAIT_MAX, ..options }).await;
    let (first, _) = cluster.leader(None).await;
    let [leaving, successor] = cluster.others(first);
    applied(&cluster.nodes[&first], "before").await;
    cluster.all_have("before").await;
    cluster.nodes[&leaving].stop_campaigning();
    cluster.kill(first).await;
    cluster.network.close(first);
    cluster.nodes[&leaving].propose(create("after")).await.unwrap();
    assert_eq!(cluster.leader(None).await.0, successor);
    cluster.stop().await;
}
