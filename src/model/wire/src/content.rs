//! Rules for replicating content across servers: how many copies exist, which servers hold them,
//! when the store counts as full, and when it is swept.

use std::{cmp::Reverse, collections::BTreeSet};

use swell_records::cluster::Level;
use swell_values::{digest::Digest, units::Millis};

/// Number of copies of each object, if the cluster has that many servers.
pub const COPIES: usize = 3;

/// Time for which a server protects an object from deletion after the object was stored or leased.
pub const LEASE: Millis = Millis::from_secs(3600);

/// Normal interval between sweeps. Each sweep lists the whole store and reads all of state.
const SWEEP_EVERY: Millis = Millis::from_secs(24 * 3600);

/// Minimum interval between sweeps while the store has space.
const SWEEP_EARLY_AFTER: Millis = Millis::from_secs(3600);

/// Minimum interval between sweeps once the store has reached a water mark.
const SWEEP_AT_WATER_MARK_EVERY: Millis = Millis::from_secs(600);

/// A sweep runs early once the forgotten caches add up to this many bytes, and are also at least as
/// large as the remaining caches.
const FORGOTTEN_BYTES_MIN: u64 = 1 << 30;

/// Returns the interval between sweeps of unreferenced content. `forgotten_bytes` is the size of
/// the caches forgotten since the last sweep, and `kept_bytes` is the size of the remaining caches.
pub fn sweep_interval(level: Level, forgotten_bytes: u64, kept_bytes: u64) -> Millis {
    match level {
        Level::Normal if forgotten_bytes < FORGOTTEN_BYTES_MIN.max(kept_bytes) => SWEEP_EVERY,
        Level::Low | Level::High if forgotten_bytes > 0 => SWEEP_AT_WATER_MARK_EVERY,
        // At a water mark this frees the chunks that were still leased at the last sweep.
        Level::Normal | Level::Low | Level::High => SWEEP_EARLY_AFTER,
    }
}

/// Whether a server answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Answering,
    /// The server does not answer. It may only be restarting, so its copies are not replaced yet.
    Silent,
    /// The server has not answered for so long that its copies are recreated on other servers.
    Lost,
}

/// A server that may keep copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Candidate {
    pub server: u64,
    pub is_voter: bool,
    pub level: Level,
    pub reach: Reach,
}

/// The servers that keep copies, as one server sees them. Servers need not agree on this view,
/// because readers ask all servers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Placement(Vec<Candidate>);

impl Placement {
    /// Creates a placement from the members that are not leaving. Learners keep copies only while
    /// there are too few voters.
    pub fn new(mut members: Vec<Candidate>) -> Self {
        if members.iter().filter(|member| member.is_voter).count() >= COPIES {
            members.retain(|member| member.is_voter);
        }
        Self(members)
    }

    fn voters(&self) -> impl Iterator<Item = &Candidate> {
        self.0.iter().filter(|candidate| candidate.is_voter)
    }

    /// Number of copies on voters that an upload needs to be acknowledged. It never exceeds the
    /// Raft quorum, so content can be stored whenever state can change.
    pub fn quorum(&self) -> usize {
        self.voters().count().min(COPIES) / 2 + 1
    }

    /// Counts the voters among `servers`.
    pub fn voters_among(&self, servers: &BTreeSet<u64>) -> usize {
        self.voters().filter(|voter| servers.contains(&voter.server)).count()
    }

    /// The servers in the order in which they get a copy. Servers with more space come first, and
    /// rendezvous hashing breaks ties.
    pub fn ranked(&self, digest: Digest) -> Vec<Candidate> {
        let mut ranked = self.0.clone();
        ranked.sort_by_cached_key(|one| {
            (one.reach == Reach::Lost, !one.is_voter, one.level, Reverse(score(digest, one.server)))
        });
        ranked
    }

    /// Counts the missing copies of an object that is stored on `holders`.
    pub fn missing(&self, holders: &BTreeSet<u64>) -> usize {
        self.0
            .len()
            .min(COPIES)
            .saturating_sub(self.0.iter().filter(|one| holders.contains(&one.server)).count())
    }

    /// The servers that should get the missing copies and can take them now.
    pub fn repairs(&self, digest: Digest, holders: &BTreeSet<u64>) -> Vec<u64> {
        let next = self
            .ranked(digest)
            .into_iter()
            .filter(|one| !holders.contains(&one.server))
            .take(self.missing(holders));
        next.filter(|one| one.reach == Reach::Answering && one.level < Level::High)
            .map(|one| one.server)
            .collect()
    }

    /// Whether `server` may drop its copy. Only the rendezvous hash decides, because all servers
    /// agree on it. The three holders with the highest scores never drop their copies.
    pub fn is_surplus(&self, digest: Digest, holders: &BTreeSet<u64>, server: u64) -> bool {
        let is_better = |voter: &&Candidate| {
            holders.contains(&voter.server) && score(digest, voter.server) > score(digest, server)
        };
        self.voters().filter(is_better).count() >= COPIES
    }

    /// The level of the quorum of voters with the most space, so that one full disk does not stop
    /// builds. `None` while too few voters answer.
    pub fn level(&self) -> Option<Level> {
        let mut levels: Vec<Level> = self
            .voters()
            .filter(|voter| voter.reach == Reach::Answering)
            .map(|voter| voter.level)
            .collect();
        levels.sort_unstable();
        levels.get(self.quorum() - 1).copied()
    }
}

/// The score for rendezvous hashing. Servers of all versions must compute the same score.
fn score(digest: Digest, server: u64) -> Digest {
    Digest::of(&[&digest.0[..], &server.to_be_bytes()[..]].concat())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    fn voter(server: u64) -> Candidate {
        Candidate { server, is_voter: true, level: Level::Normal, reach: Reach::Answering }
    }

    fn voters(count: u64) -> Placement {
        Placement::new((0..count).map(voter).collect())
    }

    fn placements() -> impl Strategy<Value = Placement> {
        let levels = select(vec![Level::Normal, Level::Low, Level::High]);
        let reaches = select(vec![Reach::Answering, Reach::Silent, Reach::Lost]);
        vec((prop::bool::weighted(0.8), levels, reaches), 1..8).prop_map(|members| {
            let numbered = members.into_iter().zip(0..);
            Placement::new(
                numbered
                    .map(|((is_voter, level, reach), server)| Candidate {
                        server,
                        is_voter,
                        level,
                        reach,
                    })
                    .collect(),
            )
        })
    }

    #[test]
    fn quorum_is_a_majority_of_the_copies_on_voters() {
        assert_eq!([1, 2, 3, 5].map(|count| voters(count).quorum()), [1, 2, 2, 2]);
        let growing = Placement::new(vec![voter(0), Candidate { is_voter: false, ..voter(1) }]);
        assert_eq!((growing.quorum(), growing.voters_among(&[1].into())), (1, 0));
        assert_eq!(growing.voters_among(&[0, 1].into()), 1);
        assert_eq!(growing.repairs(Digest::of(b"a"), &[0].into()), [1]);
    }

    #[test]
    fn store_is_full_when_no_quorum_has_space() {
        let full = |server| Candidate { level: Level::High, ..voter(server) };
        let silent = |server| Candidate { reach: Reach::Silent, ..voter(server) };
        assert_eq!(Placement::new(vec![full(0), voter(1), voter(2)]).level(), Some(Level::Normal));
        assert_eq!(Placement::new(vec![full(0), silent(1), voter(2)]).level(), Some(Level::High));
        assert_eq!(Placement::new(vec![silent(0), silent(1), voter(2)]).level(), None);
    }

    #[test]
    fn place_of_a_server_is_taken_when_it_is_lost_or_short_of_space() {
        let digest = Digest::of(b"a");
        let ranked = voters(4).ranked(digest);
        let repairs = |first| {
            Placement::new(vec![first, ranked[1], ranked[2], ranked[3]])
                .repairs(digest, &[ranked[1].server, ranked[2].server].into())
        };
        assert_eq!(repairs(ranked[0]), [ranked[0].server]);
        assert!(repairs(Candidate { reach: Reach::Silent, ..ranked[0] }).is_empty());
        assert_eq!(repairs(Candidate { reach: Reach::Lost, ..ranked[0] }), [ranked[3].server]);
        assert_eq!(repairs(Candidate { level: Level::Low, ..ranked[0] }), [ranked[3].server]);
    }

    #[test]
    fn copies_go_to_voters_first_and_never_to_a_full_disk() {
        let digest = Digest::of(b"a");
        let learner = |server| Candidate { is_voter: false, ..voter(server) };
        assert_eq!(
            Placement::new(vec![learner(0), voter(1), learner(2)]).ranked(digest)[0],
            voter(1)
        );
        let full = Candidate { level: Level::High, ..voter(2) };
        assert_eq!(
            Placement::new(vec![voter(0), voter(1), full]).repairs(digest, &[0].into()),
            [1]
        );
    }

    #[test]
    fn surplus_copy_is_the_one_that_would_be_placed_last() {
        let digest = Digest::of(b"a");
        let placement = voters(4);
        let holders = BTreeSet::from([0, 1, 2, 3]);
        let surplus = placement
            .ranked(digest)
            .into_iter()
            .map(|one| placement.is_surplus(digest, &holders, one.server));
        assert_eq!(Vec::from_iter(surplus), [false, false, false, true]);
    }

    #[test]
    fn copies_spread_evenly() {
        let mut copies = [0; 5];
        for number in 0..1000_u32 {
            for server in voters(5).repairs(Digest::of(&number.to_be_bytes()), &BTreeSet::new()) {
                copies[server as usize] += 1;
            }
        }
        assert!(copies.iter().all(|count| (540..660).contains(count)), "{copies:?}");
    }

    proptest! {
        #[test]
        fn new_server_keeps_the_order_of_the_others(digest in any::<[u8; 32]>(), count in 1..8_u64) {
            let mut grown = voters(count + 1).ranked(Digest(digest));
            grown.retain(|one| one.server != count);
            prop_assert_eq!(grown, voters(count).ranked(Digest(digest)));
        }

        #[test]
        fn one_repair_is_enough_and_makes_no_surplus(placement in placements(), digest in any::<[u8; 32]>(), held in vec(0..7_u64, 1..3)) {
            let digest = Digest(digest);
            let mut holders = BTreeSet::from_iter(held);
            let missing = placement.missing(&holders);
            let repairs = placement.repairs(digest, &holders);
            holders.extend(&repairs);
            prop_assert_eq!(placement.missing(&holders) + repairs.len(), missing);
            prop_assert!(placement.repairs(digest, &holders).is_empty());
            prop_assert!(placement.0.iter().all(|one| !holders.contains(&one.server) || !placement.is_surplus(digest, &holders, one.server)));
        }

        #[test]
        fn three_copies_stay_whatever_each_holder_believes(views in vec(placements(), 7), digest in any::<[u8; 32]>(), held in vec(0..7_u64, 1..12)) {
            let digest = Digest(digest);
            let holders = BTreeSet::from_iter(held);
            let kept = holders.iter().filter(|server| !views[**server as usize].is_surplus(digest, &holders, **server));
            prop_assert!(kept.count() >= holders.len().min(COPIES));
            let agreed = holders.iter().filter(|server| !voters(7).is_surplus(digest, &holders, **server));
            prop_assert_eq!(agreed.count(), holders.len().min(COPIES));
        }
    }

    #[test]
    fn forgotten_caches_and_a_water_mark_bring_the_sweep_forward() {
        let minutes = |level, forgotten, kept| {
            sweep_interval(level, forgotten, kept).as_duration().as_secs() / 60
        };
        assert_eq!(minutes(Level::Normal, FORGOTTEN_BYTES_MIN - 1, 0), 24 * 60);
        assert_eq!(minutes(Level::Normal, FORGOTTEN_BYTES_MIN, FORGOTTEN_BYTES_MIN + 1), 24 * 60);
        assert_eq!(minutes(Level::Normal, FORGOTTEN_BYTES_MIN, 0), 60);
        for level in [Level::Low, Level::High] {
            assert_eq!(
                [0, 1].map(|forgotten| minutes(level, forgotten, FORGOTTEN_BYTES_MIN)),
                [60, 10]
            );
        }
    }
}
