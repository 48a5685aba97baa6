//! Limits how much of an instance's queue one address can fill. Its further requests wait in the
//! gateway, where other addresses pass them, and where a request that is abandoned costs nothing.
//!
//! The limit is on requests that may be *queued* in the instance, and not on those that it works
//! on. Waiting here instead of there delays nobody, so the limit can apply even while an address is
//! alone. It must, because a flood has filled the queue before anybody else arrives.
//!
//! The gateway does not know how many workers an instance has. So each address has a *window*, like
//! a TCP sender: the number of its unanswered requests that the instance is not known to have taken
//! up. Two things show that an instance keeps up, and widen the window:
//!
//! - **A probe overtakes requests.** While requests wait here, `transport::turn` sends probes
//!   through the instance's queue. Requests that were sent before a probe, and are still unanswered
//!   after it, are being served side by side: long polls, uploads or slow pages. They leave the
//!   window. An instance with one worker never lets a probe overtake.
//! - **Answers are quick.** Then the queue is short, however many requests are in it.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::capacity::ledger::Client;

/// The window for each worker that an instance has shown. Other addresses wait for at most this
/// many of one address's requests in a row.
const WINDOW_PER_WORKER: usize = 4;

/// An answer is quick if it takes no longer than this, besides its time in the network.
const QUICK_US: u64 = 20_000;

/// A connection that takes longer than this was delayed by something other than distance.
const ROUND_TRIP_US_MAX: u64 = 200_000;

/// A request is abandoned hastily if its client leaves this soon. Long polls are left much later.
const HASTY_US: u64 = 1_000_000;

/// The most hastily abandoned requests that an address may have at an instance, even if the
/// instance has taken them up. They may be queued behind its workers, as for a database connection.
const HASTY_MAX: usize = 32;

/// The shares of the addresses that have requests at one instance, or waiting for it.
#[derive(Debug, Default)]
pub struct FairShares(Mutex<HashMap<Client, Share>>);

/// The requests of one address. It is forgotten with the last of them.
#[derive(Debug, Default)]
struct Share {
    /// The number of [`Turn`]s and [`Prober`]s that refer to this share.
    references: usize,
    /// How far the window has grown beyond [`WINDOW_PER_WORKER`].
    growth: usize,
    /// The requests that wait, oldest first. Their connections and streams count in the gateway's
    /// budgets, which therefore bound this queue.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
    next_place: u64,
    /// Requests that were woken, and are about to be sent.
    woken: usize,
    /// Requests that were sent since the latest probe began.
    behind_probe: usize,
    /// Requests that were sent before the latest probe began, and that no probe has overtaken.
    ahead_of_probe: usize,
    probes_begun: u64,
    /// The number of the latest probe that came back.
    probe_returned: u64,
    has_prober: bool,
    hasty: usize,
    round_trip_us: u64,
}

impl Share {
    fn has_room(&self) -> bool {
        let in_window = self.woken + self.behind_probe + self.ahead_of_probe;
        in_window < WINDOW_PER_WORKER + self.growth && self.hasty < HASTY_MAX
    }

    fn wake_waiting(&mut self) {
        while self.has_room()
            && let Some((_, wake)) = self.waiting.pop_first()
        {
            self.woken += 1;
            // If the request has just gone, its turn gives the place back.
            wake.send(()).ok();
        }
    }

    fn enter(&mut self, now_us: u64) -> Stage {
        self.behind_probe += 1;
        Stage::Sent { after_probe: self.probes_begun, at_us: now_us }
    }

    fn leave(&mut self, stage: Stage) {
        match stage {
            Stage::Waiting { place } => {
                if self.waiting.remove(&place).is_none() {
                    self.woken -= 1;
                }
            }
            Stage::Sent { after_probe, .. } => {
                if after_probe == self.probes_begun {
                    self.behind_probe -= 1;
                } else if after_probe >= self.probe_returned {
                    self.ahead_of_probe -= 1;
                }
            }
        }
    }
}

impl FairShares {
    /// Asks for a turn. If the request must wait for it, also returns the signal to go on.
    pub fn ask(
        self: &Arc<Self>,
        client: Client,
        now_us: u64,
    ) -> (Turn, Option<oneshot::Receiver<()>>) {
        let mut shares = self.0.lock();
        let share = shares.entry(client).or_default();
        share.references += 1;
        if share.has_room() {
            return (Turn::new(self, client, share.enter(now_us)), None);
        }

        let (wake, woken) = oneshot::channel();
        let place = share.next_place;
        share.next_place += 1;
        share.waiting.insert(place, wake);
        (Turn::new(self, client, Stage::Waiting { place }), Some(woken))
    }

    /// The number of requests that wait in the gateway.
    pub fn waiting(&self) -> usize {
        self.0.lock().values().map(|share| share.waiting.len()).sum()
    }

    /// Changes the share of `client`, and wakes the requests for which that makes room.
    fn change<T>(&self, client: Client, change: impl FnOnce(&mut Share) -> T) -> T {
        let mut shares = self.0.lock();
        let share = shares.entry(client).or_default();
        let result = change(share);
        share.wake_waiting();
        if share.references == 0 {
            shares.remove(&client);
        }
        result
    }
}

/// One request's place in the share of its address. Drop it once the instance is done with it.
#[derive(Debug)]
pub struct Turn {
    shares: Arc<FairShares>,
    client: Client,
    stage: Stage,
    is_hasty: bool,
    latency_us: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Waiting { place: u64 },
    Sent { after_probe: u64, at_us: u64 },
}

impl Turn {
    fn new(shares: &Arc<FairShares>, client: Client, stage: Stage) -> Self {
        Self { shares: Arc::clone(shares), client, stage, is_hasty: false, latency_us: None }
    }

    /// Notes that a request which was woken is sent now. Until then, no probe counts as behind it.
    pub fn begin(&mut self, now_us: u64) {
        self.stage = self.shares.change(self.client, |share| {
            share.leave(self.stage);
            share.enter(now_us)
        });
    }

    /// Ends the turn of a request whose response has begun.
    pub fn answered(mut self, now_us: u64) {
        self.latency_us = self.sent_for_us(now_us);
    }

    /// Notes that nobody waits for the answer any more. The turn keeps its place.
    pub fn abandon(&mut self, now_us: u64) {
        if !self.is_hasty && self.sent_for_us(now_us).is_some_and(|sent_us| sent_us < HASTY_US) {
            self.is_hasty = true;
            self.shares.change(self.client, |share| share.hasty += 1);
        }
    }

    /// The right to send probes for this turn's address, unless somebody has it already.
    pub fn claim_prober(&self) -> Option<Prober> {
        self.shares.change(self.client, |share| {
            if share.has_prober {
                return None;
            }
            share.has_prober = true;
            share.references += 1;
            Some(Prober { shares: Arc::clone(&self.shares), client: self.client, is_done: false })
        })
    }

    fn sent_for_us(&self, now_us: u64) -> Option<u64> {
        match self.stage {
            Stage::Waiting { .. } => None,
            Stage::Sent { at_us, .. } => Some(now_us.saturating_sub(at_us)),
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.shares.change(self.client, |share| {
            share.leave(self.stage);
            share.references -= 1;
            share.hasty -= usize::from(self.is_hasty);

            // A new connection takes one round trip, and the request another.
            let quick_us = QUICK_US + 2 * share.round_trip_us;
            let is_quick = self.latency_us.is_some_and(|latency_us| latency_us <= quick_us);
            share.growth += usize::from(is_quick && !share.waiting.is_empty());
        });
    }
}

/// Records the probes for one address, of which one runs at a time.
#[derive(Debug)]
pub struct Prober {
    shares: Arc<FairShares>,
    client: Client,
    is_done: bool,
}

impl Prober {
    /// Notes that a probe begins. Returns `false` if nobody waits any more, which ends this prober.
    pub fn begin(&mut self) -> bool {
        self.is_done = self.shares.change(self.client, |share| {
            share.ahead_of_probe += std::mem::take(&mut share.behind_probe);
            share.probes_begun += 1;
            // This happens under the same lock, so that the next request to wait starts a prober.
            share.has_prober = !share.waiting.is_empty();
            !share.has_prober
        });
        !self.is_done
    }

    /// Notes that the probe has passed through the instance's queue, and that connecting took
    /// `round_trip_us`. Returns whether that widened the window.
    pub fn returned(&self, round_trip_us: u64) -> bool {
        self.shares.change(self.client, |share| {
            let overtaken = std::mem::take(&mut share.ahead_of_probe);
            share.probe_returned = share.probes_begun;
            share.round_trip_us = round_trip_us.min(ROUND_TRIP_US_MAX);

            let before = share.growth;
            share.growth = (overtaken * WINDOW_PER_WORKER).max(before / 2);
            share.growth > before
        })
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.shares.change(self.client, |share| {
            share.has_prober &= self.is_done;
            share.references -= 1;
        });
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{collections::VecDeque, net::IpAddr};

    use super::*;

    const SLOW_US: u64 = 50_000;

    /// The requests of one address, which are all asked for and sent at time 0.
    #[derive(Default)]
    struct Burst {
        shares: Arc<FairShares>,
        sent: VecDeque<Turn>,
        waiting: VecDeque<(Turn, oneshot::Receiver<()>)>,
    }

    fn client(address: &str) -> Client {
        address.parse::<IpAddr>().unwrap().into()
    }

    impl Burst {
        fn of(count: usize) -> Self {
            let mut burst = Self::default();
            for _ in 0..count {
                match burst.shares.ask(client("2001:db8::1"), 0) {
                    (turn, None) => burst.sent.push_back(turn),
                    (turn, Some(woken)) => burst.waiting.push_back((turn, woken)),
                }
            }
            burst
        }

        fn prober(&self) -> Prober {
            self.waiting[0].0.claim_prober().unwrap()
        }

        fn send_woken(&mut self) {
            while self.waiting.front_mut().is_some_and(|(_, woken)| woken.try_recv().is_ok()) {
                let (mut turn, _) = self.waiting.pop_front().unwrap();
                turn.begin(0);
                self.sent.push_back(turn);
            }
        }

        fn answer(&mut self, count: usize, latency_us: u64) {
            self.sent.drain(..count).for_each(|turn| turn.answered(latency_us));
            self.send_woken();
        }

        fn overtake(&mut self, prober: &mut Prober) {
            assert!(prober.begin());
            prober.returned(0);
            self.send_woken();
        }
    }

    #[test]
    fn one_worker_never_gets_more_than_the_first_window() {
        let mut burst = Burst::of(100);
        let mut prober = burst.prober();
        for _ in 0..10 {
            assert!(prober.begin());
            burst.answer(WINDOW_PER_WORKER, SLOW_US);
            assert!(!prober.returned(0));
            burst.send_woken();
            assert_eq!(burst.sent.len(), WINDOW_PER_WORKER);
        }
    }

    #[test]
    fn other_network_passes_the_waiting_requests() {
        let burst = Burst::of(100);
        assert!(burst.shares.ask(client("2001:db8::2"), 0).1.is_some());
        assert!(burst.shares.ask(client("2001:db8:0:1::1"), 0).1.is_none());
    }

    #[test]
    fn four_probes_admit_a_thousand_long_polls() {
        let mut burst = Burst::of(1000);
        let mut prober = burst.prober();
        (0..4).for_each(|_| burst.overtake(&mut prober));
        assert_eq!(burst.sent.len(), 1000);
        assert!(!prober.begin());
    }

    #[test]
    fn quick_answers_double_the_window_and_a_queue_halves_its_growth() {
        let mut burst = Burst::of(1000);
        (0..4).for_each(|_| burst.answer(burst.sent.len(), QUICK_US));
        assert_eq!(burst.sent.len(), 64);

        let mut prober = burst.prober();
        assert!(prober.begin());
        burst.answer(64, SLOW_US);
        prober.returned(0);
        burst.answer(64, SLOW_US);
        assert_eq!(burst.sent.len(), 34);
    }

    #[test]
    fn distance_is_not_taken_for_a_queue() {
        let mut burst = Burst::of(100);
        let mut prober = burst.prober();
        assert!(prober.begin());
        burst.answer(WINDOW_PER_WORKER, SLOW_US);
        prober.returned(SLOW_US);
        burst.answer(WINDOW_PER_WORKER, SLOW_US);
        assert_eq!(burst.sent.len(), 2 * WINDOW_PER_WORKER);
    }

    #[test]
    fn overtaken_requests_count_only_if_they_were_abandoned_hastily() {
        for (left_at_us, must_wait) in [(HASTY_US - 1, true), (HASTY_US, false)] {
            let mut burst = Burst::of(HASTY_MAX);
            let mut prober = burst.prober();
            (0..2).for_each(|_| burst.overtake(&mut prober));
            burst.sent.iter_mut().for_each(|turn| turn.abandon(left_at_us));
            assert_eq!(burst.shares.ask(client("2001:db8::1"), 0).1.is_some(), must_wait);
        }
    }

    #[test]
    fn address_is_forgotten_with_its_last_request() {
        let burst = Burst::of(100);
        let prober = burst.prober();
        let shares = Arc::clone(&burst.shares);
        assert_eq!(shares.waiting(), 100 - WINDOW_PER_WORKER);
        drop((burst, prober));
        assert!(shares.0.lock().is_empty());
    }
}
