//! A cache for expensive results that many clients request. Each result is computed once for all of
//! them. It is kept until state changes, and at least for a multiple of its computation time.

use std::{
    collections::HashMap,
    hash::Hash,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// A result is kept for this multiple of its computation time. Each key therefore uses at most a
/// tenth of one processor, however fast state changes and however many clients ask.
const KEPT_FOR_TIMES: u32 = 9;

/// Cached results by key. Only one thread at a time computes the result for a key.
#[derive(Debug)]
pub struct Memo<K, V> {
    kept_max: usize,
    answers: Mutex<HashMap<K, Slot<V>>>,
    decided: Condvar,
}

#[derive(Debug)]
struct Slot<V> {
    latest: Option<Decided<V>>,
    is_deciding: bool,
}

#[derive(Debug)]
struct Decided<V> {
    answer: Arc<V>,
    /// Log index of the state that the result was computed from.
    applied: u64,
    at: Instant,
    took: Duration,
}

impl<K: Clone + Eq + Hash, V> Memo<K, V> {
    /// Creates a cache that keeps the latest `kept_max` results.
    pub fn new(kept_max: usize) -> Self {
        Self { kept_max, answers: Mutex::default(), decided: Condvar::new() }
    }

    /// Returns the result as of the log index `applied`, and calls `decide` to compute it if
    /// necessary.
    ///
    /// An older result is returned instead if `is_enough` accepts it with its log index, and one of
    /// these holds: it is younger than `kept_for`, it was expensive to compute, or another thread
    /// is recomputing it.
    ///
    /// # Errors
    /// The errors of `decide`, which are not cached.
    pub fn get<E>(
        &self,
        key: K,
        applied: u64,
        kept_for: Duration,
        is_enough: impl Fn(&V, u64) -> bool,
        decide: impl FnOnce() -> Result<V, E>,
    ) -> Result<Arc<V>, E> {
        // When state changes, every open dashboard asks for the same result at once. Only the first
        // thread computes it. The others take the previous result if that is enough for them, and
        // otherwise wait.
        //
        // A thread that wakes must check everything again. The computation may have failed, or may
        // have used an older state than this thread needs, and the slot may have been evicted. It
        // then computes the result itself.
        let mut answers = self.lock();
        loop {
            let slot =
                answers.entry(key.clone()).or_insert(Slot { latest: None, is_deciding: false });
            let is_deciding = slot.is_deciding;
            if let Some(latest) = &slot.latest {
                let is_kept =
                    is_deciding || latest.at.elapsed() < kept_for.max(latest.took * KEPT_FOR_TIMES);
                if latest.applied >= applied || is_kept && is_enough(&latest.answer, latest.applied)
                {
                    return Ok(Arc::clone(&latest.answer));
                }
            }
            if !is_deciding {
                slot.is_deciding = true;
                break;
            }
            self.decided.wait(&mut answers);
        }

        // One lock covers all keys, so it is not held while computing. `is_deciding` stands in for
        // it, and the guard clears that flag on every way out. Otherwise an error or a panic in
        // `decide` would leave the others waiting forever.
        drop(answers);
        let deciding = Deciding { memo: self, key: key.clone() };
        let began = Instant::now();
        let answer = Arc::new(decide()?);
        let latest = Decided {
            answer: Arc::clone(&answer),
            applied,
            at: Instant::now(),
            took: began.elapsed(),
        };

        let mut answers = self.lock();
        if let Some(slot) = answers.get_mut(&key) {
            slot.latest = Some(latest);
        }

        // A slot whose result is being computed is never evicted. With its flag gone, a second
        // thread would begin the same work.
        while answers.len() > self.kept_max {
            let oldest = answers
                .iter()
                .filter(|(_, slot)| !slot.is_deciding)
                .min_by_key(|(_, slot)| slot.latest.as_ref().map(|latest| latest.at));
            let Some(oldest) = oldest.map(|(key, _)| key.clone()) else { break };
            answers.remove(&oldest);
        }

        drop(answers);
        drop(deciding);
        Ok(answer)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<K, Slot<V>>> {
        self.answers.lock()
    }
}

/// Guard for a running computation. Dropping it wakes the waiting threads, even after an error or a
/// panic.
struct Deciding<'m, K: Clone + Eq + Hash, V> {
    memo: &'m Memo<K, V>,
    key: K,
}

impl<K: Clone + Eq + Hash, V> Drop for Deciding<'_, K, V> {
    fn drop(&mut self) {
        if let Some(slot) = self.memo.lock().get_mut(&self.key) {
            slot.is_deciding = false;
        }
        self.memo.decided.notify_all();
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        convert::Infallible,
        sync::atomic::{AtomicU32, AtomicU64, Ordering},
        thread,
    };

    use super::*;

    #[test]
    fn decision_is_made_once_for_a_hundred_followers() {
        let memo = Memo::new(4);
        let made = AtomicU32::new(0);
        thread::scope(|scope| {
            for _ in 0..100 {
                scope.spawn(|| {
                    let decide = || {
                        made.fetch_add(1, Ordering::Relaxed);
                        thread::yield_now();
                        Ok::<_, Infallible>("a wait")
                    };
                    assert_eq!(
                        *memo.get(7, 5, Duration::ZERO, |_, _| true, decide).unwrap(),
                        "a wait"
                    );
                });
            }
        });
        assert_eq!(made.into_inner(), 1);
    }

    #[test]
    fn expensive_decision_takes_a_tenth_of_the_time_however_fast_state_changes() {
        let memo = Memo::new(4);
        let made = AtomicU32::new(0);
        let applied = AtomicU64::new(0);
        let took = Duration::from_millis(5);
        let began = Instant::now();
        thread::scope(|scope| {
            for _ in 0..20 {
                scope.spawn(|| {
                    while began.elapsed() < 40 * took {
                        let index = applied.fetch_add(1, Ordering::Relaxed);
                        let decide = || {
                            made.fetch_add(1, Ordering::Relaxed);
                            let began = Instant::now();
                            while began.elapsed() < took {
                                thread::yield_now();
                            }
                            Ok::<_, Infallible>(())
                        };
                        memo.get((), index, Duration::ZERO, |(), _| true, decide).unwrap();
                    }
                });
            }
        });

        let bound = 1 + began.elapsed().as_millis() / (took * (KEPT_FOR_TIMES + 1)).as_millis();
        assert!(
            u128::from(made.load(Ordering::Relaxed)) <= bound,
            "{made:?} decisions, at most {bound}"
        );
    }

    #[test]
    fn older_answer_that_lacks_what_is_asked_for_is_decided_again() {
        let memo = Memo::new(1);
        let decided = Ok::<u32, Infallible>;
        assert_eq!(*memo.get((), 1, Duration::MAX, |_, _| true, || decided(1)).unwrap(), 1);
        assert_eq!(
            *memo
                .get(
                    (),
                    2,
                    Duration::MAX,
                    |answer, applied| (*answer, applied) == (1, 1),
                    || decided(2)
                )
                .unwrap(),
            1
        );

        assert_eq!(
            *memo.get((), 2, Duration::MAX, |answer, _| *answer == 2, || decided(2)).unwrap(),
            2
        );
    }

    #[test]
    fn list_shows_an_older_answer_while_others_get_the_newest() {
        let memo = Memo::new(1);
        let decide = |answer: u32| move || Ok::<_, Infallible>(answer);
        let hour = Duration::from_secs(3600);
        let now = Duration::ZERO;
        assert_eq!(*memo.get((), 1, hour, |_, _| true, decide(1)).unwrap(), 1);
        assert_eq!(*memo.get((), 2, hour, |_, _| true, decide(2)).unwrap(), 1);
        assert_eq!(
            *memo.get((), 2, hour, |_, _| false, decide(3)).unwrap(),
            3,
            "the rollout is at another stage"
        );
        // The result is now kept only in proportion to its cost, which is almost zero.
        while *memo.get((), 3, now, |_, _| true, decide(4)).unwrap() != 4 {}
    }

    #[test]
    fn failed_decision_is_made_again_and_kept_answers_are_bounded() {
        let memo = Memo::new(3);
        assert_eq!(
            memo.get(1, 1, Duration::ZERO, |_: &u32, _| true, || Err("broken")).unwrap_err(),
            "broken"
        );

        for key in 0..10 {
            assert_eq!(
                *memo
                    .get(key, 1, Duration::ZERO, |_, _| true, || Ok::<_, Infallible>(key))
                    .unwrap(),
                key
            );
        }
        assert_eq!(memo.lock().len(), 3);
    }
}
