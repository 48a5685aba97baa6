//! Decides the priorities of competing fetches, and which artifact a full cache evicts.

use std::time::Duration;

/// The maximum number of early requests that are served at once while there are no urgent ones.
const EARLY_MAX: usize = 32;

/// The maximum number of early requests that are served at once beside urgent ones. It is not zero,
/// so that a busy cluster still fetches early.
const EARLY_BESIDE_URGENT_MAX: usize = 2;

/// An artifact that was used within this time is not evicted, so that two rollouts do not keep
/// evicting and refetching each other's artifacts.
const IN_USE_FOR: Duration = Duration::from_secs(30);

/// How much a target needs one of the artifacts that it fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// A pipeline is waiting for this artifact.
    Needed,
    /// A later wave will need this artifact.
    Early,
    /// A pipeline waits for another artifact, which gets the whole link.
    Yielding,
}

impl Urgency {
    /// The urgency of `artifact` on a target whose pipelines wait for `needed`.
    pub fn of<T: PartialEq>(artifact: T, needed: impl IntoIterator<Item = T>) -> Self {
        needed.into_iter().fold(Self::Early, |urgency, other| match urgency {
            Self::Needed => urgency,
            _ if other == artifact => Self::Needed,
            _ => Self::Yielding,
        })
    }
}

/// The maximum number of early requests that a server or a cache serves at once while it serves
/// `urgent` urgent requests.
pub fn early_requests_max(urgent: usize) -> usize {
    if urgent > 0 { EARLY_BESIDE_URGENT_MAX } else { EARLY_MAX }
}

/// The artifact that a full cache removes, given the time since each was last used. None if all are
/// in use.
pub fn evicted<T>(idle_times: impl IntoIterator<Item = (T, Duration)>) -> Option<T> {
    let (artifact, idle) = idle_times.into_iter().max_by_key(|(_, idle)| *idle)?;
    (idle >= IN_USE_FOR).then_some(artifact)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn early_fetch_yields_only_while_another_artifact_is_needed() {
        let of = |needed: &str| Urgency::of('a', needed.chars());
        assert_eq!(
            ["", "b", "ab", "ba"].map(of),
            [Urgency::Early, Urgency::Yielding, Urgency::Needed, Urgency::Needed]
        );
    }

    #[test]
    fn cache_gives_up_the_artifact_that_was_idle_longest_but_none_in_use() {
        let of = |seconds: [u64; 3]| evicted("abc".chars().zip(seconds.map(Duration::from_secs)));
        assert_eq!([[40, 90, 0], [29, 1, 0]].map(of), [Some('b'), None]);
    }
}
