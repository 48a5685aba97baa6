//! Chooses the one server that converts its state, which all others then copy. Servers stop at
//! different entries of the log, so they would not reach the same state by themselves. This module
//! does not know how the servers reach each other.
//!
//! A server converts once a majority of the voters backs it. As in Raft, a server backs only one
//! whose log is at least as new as its own, so the winner has every committed entry. A server that
//! backs another has given up for good, and only then do its own backers move on. Two servers can
//! therefore never both win.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// What a server with the state of the previous release tells the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Term and index of its newest log entry.
    pub last: (u64, u64),
    /// Index of the last entry that it has applied.
    pub applied: u64,
    /// The latest term that it knows of.
    pub term: u64,
    /// Whether it may lead, according to its own log.
    pub is_voter: bool,
    /// The other server that it backs. This is on its disk.
    pub backs: Option<u64>,
}

/// The next step of a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Wait,
    /// Back this other server.
    Back(u64),
    /// Convert the state, and continue the log in a term later than this one.
    Convert {
        after_term: u64,
    },
}

/// Decides for the server `own`. `standings` has its own standing and those of the servers that
/// answered. `voters` has the voters according to its log: one set, or two during a change.
pub fn decide(own: u64, standings: &BTreeMap<u64, Standing>, voters: &[BTreeSet<u64>]) -> Decision {
    let Some(standing) = standings.get(&own) else { return Decision::Wait };
    if let Some(backed) = standing.backs {
        let successor = standings.get(&backed).and_then(|backed| backed.backs);
        return successor.map_or(Decision::Wait, Decision::Back);
    }

    let is_backer = |server: &u64| {
        *server == own || standings.get(server).is_some_and(|other| other.backs == Some(own))
    };
    if standing.is_voter && is_majority(voters, is_backer) {
        let after_term = standings.values().map(|other| other.term).max().unwrap_or_default();
        return Decision::Convert { after_term };
    }

    // Among equal logs, the server that has applied most leaves least to the new rules.
    let best = standings
        .iter()
        .filter(|(_, other)| other.is_voter && other.last >= standing.last)
        .max_by_key(|(server, other)| (other.last, other.applied, **server));
    match best {
        Some((server, _)) if *server != own => Decision::Back(*server),
        _ => Decision::Wait,
    }
}

fn is_majority(voters: &[BTreeSet<u64>], counts: impl Fn(&u64) -> bool) -> bool {
    voters.iter().all(|set| 2 * set.iter().filter(|server| counts(server)).count() > set.len())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    proptest! {
        /// In each turn, one of five servers hears some of the others. In the end all hear all.
        #[test]
        fn exactly_one_server_converts_and_it_has_all_that_a_majority_has(
            logs in vec((1..3_u64, 0..4_u64, 0..3_u64), 5),
            turns in vec((0..5_u64, 0..32_u64), 0..40),
        ) {
            let mut all = BTreeMap::new();
            for (server, (term, index, applied)) in (0_u64..).zip(logs) {
                let last = (term, index);
                all.insert(server, Standing { last, applied, term, is_voter: true, backs: None });
            }
            let voters = [BTreeSet::from_iter(0..5)];

            let mut winners = BTreeSet::new();
            for (own, reached) in turns.into_iter().chain((0..30).map(|turn| (turn % 5, 31))) {
                if winners.contains(&own) {
                    continue;
                }
                let mut standings = all.clone();
                standings.retain(|server, _| *server == own || reached & (1 << *server) != 0);
                match decide(own, &standings, &voters) {
                    Decision::Wait => {}
                    Decision::Back(other) => {
                        all.entry(own).and_modify(|standing| standing.backs = Some(other));
                    }
                    Decision::Convert { .. } => winners.extend([own]),
                }
            }

            prop_assert_eq!(winners.len(), 1);
            for winner in winners {
                prop_assert!(is_majority(&voters, |server| all[server].last <= all[&winner].last));
            }
        }
    }
}
