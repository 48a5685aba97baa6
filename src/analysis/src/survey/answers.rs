//! Samples the answers of both releases, and finds the names that only the old one gives.
//!
//! A key may be somebody's data, as in a map of user names. So an answer is kept only as hashes,
//! until many addresses have got the same name. Users do not count for this, because one client can
//! be any number of them. For the same reason, each address has only one answer in a sample.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    ending::Ending,
    observation::Observation,
    outline::{Digests, Name, Outline},
    report::survey::{Loss, Losses},
    route::Route,
    source::Source,
    split::Arm,
};

/// The most pairs of a route and a status that are followed, and the most names of each.
const KINDS_MAX: usize = 64;
const NAMES_MAX: usize = 192;

/// The most addresses in one sample.
const ADDRESSES_MAX: usize = 32;

/// A name is nobody's data once the old release has given it to this many addresses.
const COMMON_ADDRESSES_MIN: usize = 8;

/// The old release always gives a name if at most one address in this many lacked it. Without that
/// slack, one client could hide a loss by asking the old release for fewer fields.
const ADDRESSES_PER_EXCEPTION: u32 = 12;

/// The most answers of one release that are sampled in a second, and the most for one address.
const PER_SECOND_MAX: usize = 8;
const PER_SOURCE_MAX: usize = 4;

/// The time after which an address, or a full sample, takes another answer.
const REFRESH_SECONDS: u64 = 10;

/// The permission to record one answer.
#[derive(Debug, Clone, Copy)]
pub struct Ticket {
    route: Route,
    status: u16,
    is_new: bool,
    source: Source,
    second: u64,
}

/// The samples of one service.
#[derive(Debug, Default)]
pub(super) struct Answers {
    kinds: BTreeMap<(Route, u16), Kind>,
    /// The tickets of the latest second, each with whether it was for the new release.
    issued: Vec<(bool, Source)>,
    issued_at: u64,
}

impl Answers {
    pub(super) fn ticket(
        &mut self,
        arm: Arm,
        route: Route,
        seen: &Observation<'_>,
        second: u64,
    ) -> Option<Ticket> {
        // Errors have other signals. The other statuses have no content of their own.
        let Ending::Status(status @ (200..=204 | 302 | 303)) = seen.ending else { return None };
        let ticket = Ticket { route, status, is_new: arm == Arm::New, source: seen.source, second };
        let has_room = self.kinds.len() < KINDS_MAX || self.kinds.contains_key(&(route, status));
        if route.is_file() || !has_room || !self.has_budget(ticket) {
            return None;
        }

        let sample = self.kinds.entry((route, status)).or_default().sample_mut(ticket.is_new);
        if !sample.wants(ticket) {
            return None;
        }
        sample.asked_at = second;
        self.issued.push((ticket.is_new, ticket.source));
        Some(ticket)
    }

    fn has_budget(&mut self, Ticket { is_new, source, second, .. }: Ticket) -> bool {
        // Threads may ask slightly out of order.
        if second != self.issued_at && second.saturating_add(1) != self.issued_at {
            self.issued_at = second;
            self.issued.clear();
        }
        let of_release = || self.issued.iter().filter(|(other, _)| *other == is_new);
        of_release().count() < PER_SECOND_MAX
            && of_release().filter(|(_, other)| *other == source).count() < PER_SOURCE_MAX
    }

    pub(super) fn record(&mut self, ticket: Ticket, outline: &Outline) {
        let Some(kind) = self.kinds.get_mut(&(ticket.route, ticket.status)) else { return };
        let digests = outline.digests();
        if ticket.is_new {
            kind.note_given(&digests);
            kind.new.add(ticket, digests);
        } else {
            kind.old.add(ticket, digests);
            kind.learn_names(outline);
        }
    }

    pub(super) fn names(&self) -> u32 {
        self.kinds.values().map(|kind| kind.common.len() as u32).sum()
    }

    pub(super) fn losses(&self) -> Losses {
        let losses = self.kinds.iter().flat_map(|((route, _), kind)| kind.losses(*route));
        Vec::from_iter(losses).into()
    }
}

/// The answers of one route with one status.
#[derive(Debug, Default)]
struct Kind {
    old: Sample,
    new: Sample,
    /// The names that many addresses have got from the old release, by their digests.
    common: BTreeMap<u64, Common>,
}

#[derive(Debug)]
struct Common {
    name: Name,
    /// Whether the new release has given it too. A single answer proves that it is not lost.
    is_given: bool,
}

impl Kind {
    fn sample_mut(&mut self, is_new: bool) -> &mut Sample {
        if is_new { &mut self.new } else { &mut self.old }
    }

    fn note_given(&mut self, answer: &Digests) {
        for (digest, common) in &mut self.common {
            common.is_given |= answer.contains(*digest);
        }
    }

    fn learn_names(&mut self, outline: &Outline) {
        for name in outline.names() {
            let digest = name.digest();
            if self.common.len() < NAMES_MAX
                && !self.common.contains_key(&digest)
                && self.old.having(digest) >= COMMON_ADDRESSES_MIN
            {
                self.common.insert(digest, Common { name, is_given: self.new.having(digest) > 0 });
            }
        }
    }

    /// The lost names, without the keys inside a lost key.
    fn losses(&self, route: Route) -> Vec<Loss> {
        let missing = self.common.values().filter(|common| !common.is_given);
        let all = Vec::from_iter(missing.filter_map(|common| self.loss(route, &common.name)));
        let is_outermost = |loss: &&Loss| !all.iter().any(|outer| loss.name.is_inside(&outer.name));
        all.iter().filter(is_outermost).cloned().collect()
    }

    fn loss(&self, route: Route, name: &Name) -> Option<Loss> {
        let new_lacking = Some(self.new.lacking(name)).filter(|count| *count > 0)?;
        let old_lacking = self.old.lacking(name);
        let old_having = self.old.having(name.digest()) as u32;
        let is_always_given = old_having >= COMMON_ADDRESSES_MIN as u32
            && old_lacking * ADDRESSES_PER_EXCEPTION <= old_having + old_lacking;
        is_always_given.then(|| Loss {
            route,
            name: name.clone(),
            new_lacking,
            old_lacking,
            old_having,
        })
    }
}

/// The latest answer of one release to each of the latest addresses, oldest first.
#[derive(Debug, Default)]
struct Sample {
    answers: VecDeque<Sampled>,
    /// The second of the latest ticket.
    asked_at: u64,
}

#[derive(Debug)]
struct Sampled {
    source: Source,
    second: u64,
    digests: Digests,
}

impl Sample {
    /// Busy routes and busy addresses wait, which leaves the tickets to rare ones.
    fn wants(&self, ticket: Ticket) -> bool {
        let is_due = |since: u64| ticket.second.abs_diff(since) >= REFRESH_SECONDS;
        let earlier = || self.answers.iter().find(|answer| answer.source == ticket.source);
        (self.answers.len() < ADDRESSES_MAX || is_due(self.asked_at))
            && earlier().is_none_or(|earlier| is_due(earlier.second))
    }

    fn add(&mut self, Ticket { source, second, .. }: Ticket, digests: Digests) {
        self.answers.retain(|answer| answer.source != source);
        if self.answers.len() == ADDRESSES_MAX {
            self.answers.pop_front();
        }
        self.answers.push_back(Sampled { source, second, digests });
    }

    fn having(&self, digest: u64) -> usize {
        self.answers.iter().filter(|answer| answer.digests.contains(digest)).count()
    }

    fn lacking(&self, name: &Name) -> u32 {
        self.answers.iter().filter(|answer| answer.digests.lacks(name)).count() as u32
    }
}
