//! Decides which bundles of a repository to merge into one. A server that lost its copy must import
//! all bundles, and each bundle costs one run of git.

use swell_records::repository::Bundle;

/// Small bundles are merged once there are more than this many.
const MERGE_BEYOND: usize = 64;

/// Maximum number of bundles that one command replaces.
pub(crate) const MERGED_MAX: usize = 4096;

/// Returns the bundles that should be merged into one, or `None` while merging is not worthwhile.
/// `bundles` must be all bundles of a repository, in order.
///
/// A bundle is rewritten only if the later bundles add up to at least half its size. This keeps the
/// bytes written proportional to the bytes pushed. Few bundles are left unmerged, because each of
/// them is more than twice as large as all later ones together.
pub fn bundles_to_merge(bundles: &[Bundle]) -> Option<&[Bundle]> {
    let mut first = bundles.len();
    let mut later_bytes = 0;
    for (at, bundle) in bundles.iter().enumerate().rev() {
        if bundle.size.0 / 2 <= later_bytes {
            first = at;
        }
        later_bytes += bundle.size.0;
    }
    let merged = &bundles[first..];
    (merged.len() > MERGE_BEYOND).then(|| &merged[..merged.len().min(MERGED_MAX)])
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use swell_records::repository::BundleRange;
    use swell_values::{digest::Digest, units::ByteSize};

    use super::*;

    fn bundle(number: u64, size: u64) -> Bundle {
        Bundle {
            repository: "shop".parse().unwrap(),
            number,
            digest: Digest([0; 32]),
            size: ByteSize(size),
        }
    }

    #[test]
    fn bundles_are_merged_when_they_are_many_and_large_ones_only_with_as_much() {
        let merged = |count: u64, first: u64| {
            let bundles: Vec<Bundle> = (0..count)
                .map(|number| bundle(number, if number == 0 { first } else { 10 }))
                .collect();
            bundles_to_merge(&bundles)
                .and_then(BundleRange::of)
                .map(|range| (range.first, range.last))
        };

        assert_eq!(merged(0, 0), None);
        assert_eq!(merged(64, 10), None);
        assert_eq!(merged(65, 1_280), Some((0, 64)));
        assert_eq!(merged(65, 1_300), None);
        assert_eq!(
            merged(66, 1_400),
            Some((1, 65)),
            "the first is large and would be written again"
        );
        assert_eq!(merged(9_000, 10), Some((0, 4_095)), "the others next time");
    }

    /// Simulates a year of a 5 GB repository with one push per minute and a merge check every hour.
    #[test]
    fn merging_writes_a_few_times_what_is_pushed_and_leaves_few_bundles() {
        let large = 5 << 30;
        let small = 10 << 10;
        let mut bundles = vec![bundle(0, large)];
        let mut pushed = 0;
        let mut written = 0;
        let mut most = 0;
        for number in 1..365 * 24 * 60 {
            bundles.push(bundle(number, small));
            pushed += small;
            while number % 60 == 0
                && let Some(merged) = bundles_to_merge(&bundles)
            {
                let range = BundleRange::of(merged).unwrap();
                let size = merged.iter().map(|bundle| bundle.size.0).sum();
                written += size;
                bundles.retain(|bundle| !(range.first..=range.last).contains(&bundle.number));
                bundles.push(bundle(range.last, size));
                bundles.sort_by_key(|bundle| bundle.number);
            }
            most = most.max(bundles.len());
        }
        assert!(written < 12 * pushed, "{written} bytes written for {pushed}");
        assert!(most < 150, "{most} bundles");
    }
}
