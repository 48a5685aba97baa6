//! One exchange with its place in the comparison, and the quotas that decide whether it counts.

use crate::{
    ending::Class,
    observation::Observation,
    report::Failures,
    source::{PLACES_PER_SOURCE, Quota, Source},
    split::{Side, User},
};

/// An exchange that is ready to be counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sample<'a> {
    pub(super) seen: Observation<'a>,
    pub(super) class: Class,
    pub(super) user: User,
    pub(super) side: Option<Side>,
    pub(super) second: u32,
    /// Set if the weight of each source is bounded.
    pub(super) source: Option<Source>,
}

impl Sample<'_> {
    pub(super) fn mark(&self) -> Failures {
        Failures { first: self.second, span: 0, count: 1, source: self.source }
    }

    /// The key in a sample of users. The users of one source are pooled, since they may be
    /// invented.
    pub(super) fn sampled_user(&self) -> User {
        let Some(source) = self.source else { return self.user };
        let place = self.user.0 % PLACES_PER_SOURCE;
        User((place << u8::BITS) | u64::from(source.0))
    }
}

/// A quota for each release and kind of event, so that a source cannot spend on failures of one
/// release what others have earned with anything else.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Quotas {
    new: QuotasOfRelease,
    old: QuotasOfRelease,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct QuotasOfRelease {
    by_class: [Quota; 3],
    slow: Quota,
}

impl Quotas {
    /// Whether the exchange is within the weight of its source.
    pub(super) fn admit(&mut self, sample: &Sample<'_>, is_slow: bool) -> bool {
        let Some(source) = sample.source else { return true };
        let quotas = if sample.side == Some(Side::New) { &mut self.new } else { &mut self.old };
        if is_slow && !quotas.slow.admit(source, Class::Unusual) {
            return false;
        }
        quotas.by_class[sample.class as usize].admit(source, sample.class)
    }
}
