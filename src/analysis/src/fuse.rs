//! A gateway's own defense against a release that fails every request. It needs no server, and knows nothing of the judge.

use crate::split::User;

const FAILURES_MIN: u64 = 20;
const USERS_MIN: usize = 5;

/// Requests that the old release must have answered during the streak.
const OLD_ANSWERS_MIN: u64 = 3;

/// The old release must have answered so many requests for each one that it failed.
const OLD_ANSWERS_PER_FAILURE: u64 = 4;

/// Blows after 20 failures in a row of the new release, from at least five users, while the old release answers.
///
/// An outage that hits both releases does not blow it. Neither does a flood of requests that fail in both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fuse {
    is_blown: bool,
    /// Failures of the new release since its last success. The other fields cover the same streak.
    failures: u64,
    users: Vec<User>,
    old_answers: u64,
    old_failures: u64,
}

impl Fuse {
    /// Counts a request to the new release or to the old one.
    pub fn record(&mut self, user: User, is_new: bool, failed: bool) {
        if self.is_blown || (self.failures == 0 && !(is_new && failed)) {
            return;
        }
        match (is_new, failed) {
            (true, false) => *self = Self::default(),
            (true, true) => {
                self.failures += 1;
                if self.users.len() < USERS_MIN && !self.users.contains(&user) {
                    self.users.push(user);
                }
                // Only a failure blows the fuse. After a shared outage, the old release may just be the first to be asked again.
                self.is_blown = self.failures >= FAILURES_MIN
                    && self.users.len() >= USERS_MIN
                    && self.old_answers >= OLD_ANSWERS_MIN.max(self.old_failures.saturating_mul(OLD_ANSWERS_PER_FAILURE));
            }
            (false, false) => self.old_answers += 1,
            (false, true) => self.old_failures += 1,
        }
    }

    /// Whether everyone should be sent to the old release. Once true, it stays true.
    pub fn is_blown(&self) -> bool {
        self.is_blown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(failures: u64, users: u64, old_fails: impl Fn(u64) -> bool) -> Fuse {
        let mut fuse = Fuse::default();
        for n in 0..failures {
            fuse.record(User(n % users), true, true);
            fuse.record(User(1000 + n), false, old_fails(n));
        }
        fuse
    }

    #[test]
    fn twenty_failures_of_five_users_blow_the_fuse_for_good() {
        let mut fuse = after(20, 5, |n| n == 7);
        fuse.record(User(1), true, false);
        assert!(fuse.is_blown());
    }

    #[test]
    fn success_of_the_new_release_ends_the_streak() {
        let mut fuse = after(19, 5, |_| false);
        fuse.record(User(1), true, false);
        fuse.record(User(1), true, true);
        assert!(!fuse.is_blown());
    }

    #[test]
    fn few_users_or_a_shared_outage_do_not_blow_the_fuse() {
        assert!(!after(500, 4, |_| false).is_blown());
        assert!(!after(500, 500, |n| n > 3).is_blown());
    }

    #[test]
    fn flood_that_fails_in_both_releases_does_not_blow_the_fuse() {
        let mut random = fastrand::Rng::with_seed(1);
        for flood in [0.3, 0.5, 0.7, 0.9, 0.99] {
            let mut fuse = Fuse::default();
            (0..200_000).for_each(|n| fuse.record(User(n), random.f64() < 0.25, random.f64() < flood));
            assert!(!fuse.is_blown(), "{flood}");
        }
    }
}
