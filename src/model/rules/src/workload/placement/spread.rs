//! Spreads a number of instances over targets and zones. This file reads no state.

use roaring::RoaringBitmap;
use swell_records::placement::Counts;
use swell_values::{
    digest::Digest,
    ids::{PipelineName, ServiceName},
};

/// Where a service begins in a list of targets, so that the single workers of all pipelines do not
/// end up on the same target.
pub(super) fn offset_of(pipeline: &PipelineName, service: &ServiceName) -> u32 {
    let digest = Digest::of(format!("{pipeline} {service}").as_bytes()).0;
    u32::from(u16::from_le_bytes([digest[0], digest[1]]))
}

/// The goal of one service.
pub(super) struct Spread<'a> {
    pub wanted: u64,
    pub per_target: u32,
    /// The targets of each zone.
    pub zones: &'a [RoaringBitmap],
    /// Decides among targets that are equally good. It comes from [`offset_of`].
    pub offset: u32,
}

impl Spread<'_> {
    /// Adds instances to `chosen` until there are enough, or until `offers` are used up.
    ///
    /// No target gets a second instance while another could get its first. Within that rule,
    /// earlier offers are taken first.
    pub fn fill(&self, chosen: &mut Counts, offers: &[Counts]) {
        for count in 1..=self.per_target {
            for offer in offers {
                let mut candidates = offer.more_than(count - 1) - chosen.more_than(count - 1);
                let missing = self.wanted.saturating_sub(chosen.total());
                if missing == 0 {
                    return;
                }
                if candidates.len() > missing {
                    candidates = self.across_zones(chosen, candidates, missing);
                }
                chosen.raise(&candidates, count);
            }
        }
    }

    /// Picks `number` of `candidates`, each from a zone that has the fewest instances so far.
    fn across_zones(
        &self,
        chosen: &Counts,
        mut candidates: RoaringBitmap,
        number: u64,
    ) -> RoaringBitmap {
        let mut loads: Vec<u64> =
            self.zones.iter().map(|zone| chosen.within(zone).total()).collect();
        let mut picked = RoaringBitmap::new();
        for _ in 0..number {
            let Some(target) = self.pick(&candidates, &loads) else { break };
            candidates.remove(target);
            picked.insert(target);
            if let Some(zone) = self.zones.iter().position(|zone| zone.contains(target)) {
                loads[zone] += 1;
            }
        }
        picked
    }

    fn pick(&self, candidates: &RoaringBitmap, loads: &[u64]) -> Option<u32> {
        let open = self.zones.iter().zip(loads).filter(|(zone, _)| !zone.is_disjoint(candidates));
        let lowest = open.clone().map(|(_, load)| *load).min()?;

        let mut best = RoaringBitmap::new();
        for (zone, _) in open.filter(|(_, load)| **load == lowest) {
            best |= zone & candidates;
        }
        best.select(self.offset % best.len() as u32)
    }
}
