//! The fuse: a gateway's own defense against a release that fails every request. It works without a
//! server and without the judge.

use std::collections::BTreeSet;

use crate::split::User;

const FAILURES_MIN: u64 = 20;
const USERS_MIN: usize = 5;

/// Minimum number of distinct users that the old release must have answered during the new
/// release's streak of failures. If requests were counted instead, one client could reach the
/// number alone.
const OLD_USERS_MIN: usize = 10;

/// The old release must have answered this many users for each user whose request it failed.
const OLD_USERS_PER_FAILED: usize = 4;

/// Maximum size of each set of users. This many users answered by the old release are always
/// enough.
const USERS_MAX: usize = 256;

/// Blows after 20 consecutive failures of the new release, from at least five users, while the old
/// release answers.
///
/// An outage that hits both releases does not blow the fuse. Neither does a flood of requests that
/// fail in both.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fuse {
    is_blown: bool,
    /// Failures of the new release since its last success. The other fields cover the same streak.
    failures: u64,
    failed_by_new: BTreeSet<User>,
    failed_by_old: BTreeSet<User>,
    answered_by_old: BTreeSet<User>,
}

impl Fuse {
    /// Counts a request to the new release or to the old one.
    pub fn record(&mut self, user: User, is_new: bool, failed: bool) {
        if self.is_blown || (self.failures == 0 && !(is_new && failed)) {
            return;
        }
        let users = match (is_new, failed) {
            (true, false) => return *self = Self::default(),
            (true, true) => &mut self.failed_by_new,
            (false, true) => &mut self.failed_by_old,
            (false, false) => &mut self.answered_by_old,
        };

        if users.len() < USERS_MAX {
            users.insert(user);
        }
        // Only a failure of the new release blows the fuse. After an outage of both releases, the
        // old one may simply be the first to get a request again.
        if is_new {
            self.failures += 1;
            let needed =
                (self.failed_by_old.len() * OLD_USERS_PER_FAILED).clamp(OLD_USERS_MIN, USERS_MAX);
            self.is_blown = self.failures >= FAILURES_MIN
                && self.failed_by_new.len() >= USERS_MIN
                && self.answered_by_old.len() >= needed;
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
    fn one_client_cannot_make_the_old_release_look_healthy_during_a_flood() {
        let mut fuse = Fuse::default();
        for n in 0..1000 {
            fuse.record(User(n), n % 2 == 0, true);
            (0..10).for_each(|_| fuse.record(User(5000), false, false));
        }
        assert!(!fuse.is_blown());
    }

    #[test]
    fn flood_that_fails_in_both_releases_does_not_blow_the_fuse() {
        let mut random = fastrand::Rng::with_seed(1);
        for flood in [0.3, 0.5, 0.7, 0.9, 0.99] {
            let mut fuse = Fuse::default();
            (0..200_000)
                .for_each(|n| fuse.record(User(n), random.f64() < 0.25, random.f64() < flood));
            assert!(!fuse.is_blown(), "{flood}");
        }
    }
}
