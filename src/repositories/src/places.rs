//! Shares out the git processes that serve requests, so that neither a kind of request nor a
//! principal keeps the others out. Nobody waits for a place: who waits would hold one of the
//! server's. Knows nothing of git.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use swell_model::principal::{Principal, Role};

/// Places of each pool. One is smaller than the fewest transfers that a server takes, and all three
/// than the usual number.
const POOL_SIZE: usize = 40;

/// Requests that compete with each other, and with no others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pool {
    Pushes,
    Fetches,
    /// Fetches that builds wait for.
    Runners,
}

type Holder = (Pool, Role, String);

/// The places that are taken. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Places(Arc<Mutex<Vec<Holder>>>);

/// The place of one request; free when it is dropped.
pub(super) struct Place {
    places: Places,
    holder: Holder,
}

impl Places {
    /// Gives a place to a principal who holds fewer than are free. So one takes half a pool at
    /// most, and the next half of the rest.
    pub fn take(&self, principal: &Principal, is_push: bool) -> Option<Place> {
        let pool = match principal.role {
            _ if is_push => Pool::Pushes,
            Role::Runner => Pool::Runners,
            _ => Pool::Fetches,
        };
        let holder = (pool, principal.role, principal.name.clone());
        let mut taken = self.taken();
        let free = POOL_SIZE - taken.iter().filter(|(other, ..)| *other == pool).count();
        if taken.iter().filter(|other| **other == holder).count() >= free {
            return None;
        }
        taken.push(holder.clone());
        Some(Place { places: self.clone(), holder })
    }

    #[cfg(test)]
    pub fn are_all_free(&self) -> bool {
        self.taken().is_empty()
    }

    fn taken(&self) -> MutexGuard<'_, Vec<Holder>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut taken = self.places.taken();
        if let Some(index) = taken.iter().position(|holder| *holder == self.holder) {
            taken.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_principal_leaves_half_of_what_is_free_and_other_pools_whole() {
        let places = Places::default();
        let all = |role, name, is_push| {
            std::iter::from_fn(|| places.take(&Principal::new(role, name), is_push))
                .collect::<Vec<_>>()
        };
        let held = ["a", "b", "c", "d", "e", "f", "g"].map(|name| all(Role::Viewer, name, false));
        assert_eq!(held.each_ref().map(Vec::len), [20, 10, 5, 3, 1, 1, 0]);
        assert_eq!(
            [all(Role::Developer, "ada", true).len(), all(Role::Runner, "r1", false).len()],
            [20, 20]
        );
        drop(held);
        assert!(places.are_all_free());
    }
}
