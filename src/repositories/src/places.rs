//! Fair limits on the git processes that serve requests, so that no kind of request and no
//! principal can starve the others. Each request needs a slot, called a place. A request never
//! waits for one, because a waiting request would occupy one of the server's own slots.

use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use swell_values::principal::{Principal, Role};

/// Slots in each pool. One pool is smaller than a server's lowest limit on transfers, and all three
/// together are smaller than its usual limit.
const POOL_SIZE: usize = 40;

/// A group of requests that compete for slots only with each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Pool {
    Pushes,
    Fetches,
    /// Fetches that builds wait for.
    Runners,
}

type Holder = (Pool, Role, String);

/// The slots that are in use. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Places(Arc<Mutex<Vec<Holder>>>);

/// The slot of one request. It is released when dropped.
pub(super) struct Place {
    places: Places,
    holder: Holder,
}

impl Places {
    /// Grants a slot if the principal holds fewer slots than are free. One principal can therefore
    /// take at most half of a pool, and the next at most half of the rest.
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
        self.0.lock()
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
