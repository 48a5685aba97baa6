//! Orders the targets of a rollout randomly from a seed, and spreads them over zones. Of the waves,
//! only the size of the first affects the order.

use std::collections::BTreeMap;

use roaring::RoaringBitmap;

use super::{PlanInput, PlanTarget};

/// The class of a target whose agent is not connected.
const DISCONNECTED: u8 = 2;

/// A target to be ordered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub index: u32,
    /// 0 for a connected target that serves, 1 for another connected one, 2 for the others.
    class: u8,
    /// The number of its zone.
    zone: usize,
}

/// A region and a zone of it.
type ZoneName<'t> = (&'t str, &'t str);

/// The targets of each zone, sorted by region and zone.
pub(crate) fn zones(targets: &[PlanTarget]) -> Vec<(ZoneName<'_>, RoaringBitmap)> {
    let mut zones: BTreeMap<ZoneName<'_>, RoaringBitmap> = BTreeMap::new();
    for target in targets {
        zones.entry((&target.region, &target.zone)).or_default().insert(target.index);
    }
    zones.into_iter().collect()
}

/// Groups the targets that go through the waves together, and returns the groups in rollout order.
/// There is either one group of all targets, or one group for each region.
///
/// The order in the pipeline file takes precedence. Within it, regions without a connected target
/// come last, because a first wave there could not be judged. Otherwise smaller regions come first,
/// and ties are sorted by name.
pub(crate) fn regions(
    input: &PlanInput,
    zones: &[(ZoneName<'_>, RoaringBitmap)],
) -> Vec<(Option<String>, Vec<Candidate>)> {
    let zone_numbers: BTreeMap<ZoneName<'_>, usize> =
        zones.iter().enumerate().map(|(number, (name, _))| (*name, number)).collect();
    let mut regions: BTreeMap<Option<&str>, Vec<Candidate>> = BTreeMap::new();
    for target in &input.targets {
        let class = match (target.connected, target.serves_healthy) {
            (true, true) => 0,
            (true, false) => 1,
            (false, _) => DISCONNECTED,
        };
        let zone = zone_numbers
            .get(&(target.region.as_str(), target.zone.as_str()))
            .copied()
            .unwrap_or_default();
        let region = input.by_region.then_some(target.region.as_str());
        regions.entry(region).or_default().push(Candidate { index: target.index, class, zone });
    }

    let mut regions: Vec<_> = regions.into_iter().collect();
    regions.sort_by_key(|(region, candidates)| {
        (
            input.rank(*region),
            candidates.iter().all(|candidate| candidate.class == DISCONNECTED),
            candidates.len(),
        )
    });

    regions
        .into_iter()
        .map(|(region, candidates)| (region.map(str::to_owned), candidates))
        .collect()
}

/// Orders `candidates`. The first `first_len(count)` candidates cover as many zones as possible and
/// have the lowest available class. The rest take from each zone in proportion, with lower classes
/// first within a zone.
pub(crate) fn draw(
    mut candidates: Vec<Candidate>,
    seed: u64,
    first_len: impl Fn(usize) -> usize,
) -> Vec<Candidate> {
    candidates.sort_by_key(|candidate| candidate.index);
    let mut random = SplitMix64(seed);
    shuffle(&mut candidates, &mut random);
    // The sort is stable, so the shuffled order remains within each zone and class.
    candidates.sort_by_key(|candidate| (candidate.zone, candidate.class));
    let mut zone_turns: Vec<usize> = candidates.iter().map(|candidate| candidate.zone).collect();
    zone_turns.dedup();
    shuffle(&mut zone_turns, &mut random);
    let turns: BTreeMap<usize, usize> =
        zone_turns.into_iter().enumerate().map(|(turn, zone)| (zone, turn)).collect();
    let turn = |candidate: &Candidate| turns.get(&candidate.zone).copied().unwrap_or_default();

    let rounds = ranks(&candidates, |candidate| (candidate.zone, candidate.class));
    let mut by_round: Vec<(u8, u64, usize, Candidate)> = candidates
        .into_iter()
        .zip(rounds)
        .map(|(candidate, rank)| (candidate.class, rank, turn(&candidate), candidate))
        .collect();
    by_round.sort_by_key(|(class, rank, turn, _)| (*class, *rank, *turn));
    let rest = by_round.split_off(first_len(by_round.len()).min(by_round.len()));
    let first = by_round.into_iter().map(|(.., candidate)| candidate);

    let mut rest: Vec<Candidate> = rest.into_iter().map(|(.., candidate)| candidate).collect();
    rest.sort_by_key(|candidate| (candidate.zone, candidate.class));
    let ranks = ranks(&rest, |candidate| candidate.zone);
    let mut zone_len: BTreeMap<usize, u64> = BTreeMap::new();
    for candidate in rest.iter() {
        *zone_len.entry(candidate.zone).or_default() += 1;
    }
    // A target's relative position within its zone, taken at the midpoint of its slot and scaled to
    // 2^32. Sorting by this position makes all zones advance at the same rate.
    let share = |candidate: &Candidate, rank: u64| {
        (2 * rank + 1) * (1 << 31) / zone_len.get(&candidate.zone).copied().unwrap_or(1)
    };
    let mut rest: Vec<(u64, usize, Candidate)> = rest
        .into_iter()
        .zip(ranks)
        .map(|(candidate, rank)| (share(&candidate, rank), turn(&candidate), candidate))
        .collect();
    rest.sort_by_key(|(share, turn, _)| (*share, *turn));
    first.chain(rest.into_iter().map(|(.., candidate)| candidate)).collect()
}

/// The position of each candidate among the adjacent ones of the same group, from 0.
fn ranks<G: PartialEq>(candidates: &[Candidate], group: impl Fn(&Candidate) -> G) -> Vec<u64> {
    let mut ranks = Vec::with_capacity(candidates.len());
    for (at, candidate) in candidates.iter().enumerate() {
        let goes_on = at > 0 && group(&candidates[at - 1]) == group(candidate);
        ranks.push(if goes_on { ranks[at - 1] + 1 } else { 0 });
    }
    ranks
}

/// SplitMix64 by Steele, Lea and Flood (OOPSLA 2014), with Vigna's constants. Written here because
/// its sequence must never change, which no library promises. Not for secrets.
struct SplitMix64(u64);

impl SplitMix64 {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `bound` (multiply-shift, Lemire 2019; its bias is below 2^-40 for the sizes
    /// here).
    fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.next()) * bound as u128) >> 64) as usize
    }
}

/// The Fisher-Yates shuffle, in Durstenfeld's form.
fn shuffle<T>(items: &mut [T], random: &mut SplitMix64) {
    for at in (1..items.len()).rev() {
        items.swap(at, random.below(at + 1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_is_the_published_one() {
        // From Vigna's reference implementation, seed 1234567.
        let mut random = SplitMix64(1_234_567);
        assert_eq!(
            [random.next(), random.next()],
            [6_457_827_717_110_365_317, 3_203_168_211_198_807_973]
        );
    }
}
