//! Decides which release serves a user. The decision does not depend on requests or their outcomes.

use std::fmt;

use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;

const MILLION: u32 = 1_000_000;

/// A share of the users, in millionths. A value above a million means all users.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Weight(pub u32);

impl Weight {
    /// No user at all.
    pub const ZERO: Self = Self(0);
    /// Every user, which leaves no control group.
    pub const ALL: Self = Self(MILLION);

    /// The share `part / whole`, rounded down. A part above zero gets at least one millionth,
    /// unless `whole` is zero.
    pub fn of(part: u64, whole: u64) -> Self {
        if part == 0 || whole == 0 {
            return Self::ZERO;
        }
        let millionths = u128::from(part) * u128::from(MILLION) / u128::from(whole);
        Self(millionths.clamp(1, MILLION.into()) as u32)
    }

    /// The share as a number from 0 to 1.
    pub fn as_f64(self) -> f64 {
        f64::from(self.millionths()) / f64::from(MILLION)
    }

    fn millionths(self) -> u32 {
        self.0.min(MILLION)
    }
}

/// Shows one decimal, or two significant digits below 1 %. Rounds down, so only [`Weight::ALL`] is
/// shown as "100%".
impl fmt::Display for Weight {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let millionths = self.millionths();
        let step = 10_u32.pow(millionths.max(10).ilog10().min(4) - 1);
        let shown = millionths - millionths % step;
        let number = format!("{}.{:04}", shown / 10_000, shown % 10_000);
        f.pad(&format!("{}%", number.trim_end_matches('0').trim_end_matches('.')))
    }
}

/// The salted hash of a user's id. A request without an id gets a random number, and so counts as a
/// user of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct User(pub u64);

impl User {
    /// Hashes an id with the salt of the split. Without the salt, nobody can compute which arm an
    /// id falls into.
    pub fn of(salt: &[u8; 16], id: &[u8]) -> Self {
        Self(SipHasher24::new_with_key(salt).hash(id))
    }

    /// The position that determines the user's arm. It is a remainder of the hash, so sampling the
    /// users with the lowest hashes favors no arm.
    fn position(self) -> u32 {
        (self.0 % u64::from(MILLION)) as u32
    }
}

/// The group of users that a request belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Arm {
    /// Served by the new release.
    New,
    /// Served by the old release, on the targets that also run the new one.
    Paired,
    /// Served by the old release, on unchanged targets.
    Rest,
}

/// How users are divided between the arms.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares {
    /// The share of users who get the new release.
    pub weight: Weight,
    /// The share of targets that run both releases. A value below `weight` counts as `weight`.
    pub paired: Weight,
}

impl Shares {
    /// The arm of a user. A rising weight never moves a user out of [`Arm::New`].
    pub fn arm(self, user: User) -> Arm {
        match user.position() {
            position if position < self.weight.0 => Arm::New,
            position if position < self.paired.0 => Arm::Paired,
            _ => Arm::Rest,
        }
    }

    pub(crate) fn has_control(self) -> bool {
        self.weight < Weight::ALL
    }

    /// Whether the paired arm is too small to be the control group by itself.
    pub(crate) fn control_includes_rest(self) -> bool {
        let paired = self.paired.millionths().saturating_sub(self.weight.millionths());
        // One millionth of slack, since both shares were rounded down.
        paired == 0 || 2 * (paired + 1) < self.weight.millionths()
    }

    /// The share of users in the control group. Their positions start directly above the new
    /// release's weight.
    pub(crate) fn control(self) -> Weight {
        let end = if self.control_includes_rest() { MILLION } else { self.paired.millionths() };
        Weight(end - self.weight.millionths())
    }

    /// The side of the comparison that a user is on, if any.
    pub(crate) fn side(self, user: User) -> Option<Side> {
        self.side_within(user, self.weight.millionths(), self.control().0)
    }

    /// Like `side`, but with both groups trimmed to the same size. A stall is then equally likely
    /// to appear in either group.
    pub(crate) fn equal_side(self, user: User) -> Option<Side> {
        let size = self.weight.min(self.control()).0;
        self.side_within(user, size, size)
    }

    fn side_within(self, user: User, new: u32, control: u32) -> Option<Side> {
        match user.position().checked_sub(self.weight.millionths()) {
            None => (user.position() < new).then_some(Side::New),
            Some(above) => (above < control).then_some(Side::Control),
        }
    }
}

/// One of the two groups that the judge compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    New,
    Control,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(weight: u32, paired: u32) -> Shares {
        Shares { weight: Weight(weight), paired: Weight(paired) }
    }

    #[test]
    fn weight_rounds_down_but_never_to_nothing() {
        let cases =
            [(1, 3, 333_333), (1, u64::MAX, 1), (0, 5, 0), (5, 0, 0), (u64::MAX, 2, MILLION)];
        for (part, whole, expected) in cases {
            assert_eq!(Weight::of(part, whole), Weight(expected));
        }
    }

    #[test]
    fn weight_is_shown_as_a_short_percentage() {
        let shown = [0, 1, 20, 1_250, 50_000, 83_333, 100_000, 999_999, MILLION, u32::MAX]
            .map(|w| Weight(w).to_string());
        assert_eq!(
            shown,
            ["0%", "0.0001%", "0.002%", "0.12%", "5%", "8.3%", "10%", "99.9%", "100%", "100%"]
        );
    }

    #[test]
    fn million_ids_split_by_the_weight_and_only_move_forward() {
        let sequential = |n: u64| n.to_string();
        let like_uuid = |n: u64| format!("{:08x}-7c1e-4b2a-9f00-{:012x}", n / 1000, n * 7919);
        for id in [sequential, like_uuid] {
            let weights = [10_000, 50_000, 250_000, 500_000];
            let mut counts = [0_u32; 4];
            for n in 0..MILLION {
                let user = User::of(b"0123456789abcdef", id(n.into()).as_bytes());
                let is_new = weights.map(|weight| shares(weight, 500_000).arm(user) == Arm::New);
                assert!(is_new.is_sorted());
                counts
                    .iter_mut()
                    .zip(is_new)
                    .for_each(|(count, is_new)| *count += u32::from(is_new));
            }
            assert!(
                counts.iter().zip(weights).all(|(count, weight)| count.abs_diff(weight) < 2_000),
                "{counts:?}"
            );
        }
    }

    #[test]
    fn arms_follow_one_another() {
        let arms = [0, 49_999, 50_000, 499_999, 500_000]
            .map(|position| shares(50_000, 500_000).arm(User(position)));
        assert_eq!(arms, [Arm::New, Arm::New, Arm::Paired, Arm::Paired, Arm::Rest]);
        assert_eq!(shares(50_000, 0).arm(User(50_000)), Arm::Rest);
    }

    #[test]
    fn control_takes_in_the_rest_when_the_paired_arm_is_small() {
        assert_eq!(shares(50_000, 500_000).control(), Weight(450_000));
        assert_eq!(shares(50_000, 75_000).control(), Weight(25_000));
        assert_eq!(shares(50_000, 60_000).control(), Weight(950_000));
        assert_eq!(shares(u32::MAX, 0).control(), Weight::ZERO);
    }
}
