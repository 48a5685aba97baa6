//! Keeps a request in the gateway until its address has room at the instance, and probes the
//! instance's queue meanwhile. `instances::fair_share` has the rules.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::oneshot,
    time::{Instant, sleep, timeout, timeout_at},
};

use crate::{
    capacity::ledger::Client,
    clock::{now_ms, now_us},
    instances::{
        endpoint::Endpoint,
        fair_share::{Prober, Turn},
    },
    split::tally::{FIRST_CHECK, Tally},
};

/// The pause before and after a probe. It lets the requests that were just woken reach the instance
/// first, and the answers that came just before the probe's return end their turns.
const SETTLE: Duration = Duration::from_millis(2);

/// The further pause after a probe that did not widen the window.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// A probe that has not returned by then is replaced.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a request has stopped waiting without a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NoTurn {
    /// The instance may be the wrong choice by now.
    ChooseAgain,
    TimedOut,
}

/// A request that has to wait for its turn.
#[derive(Debug)]
pub struct Queued<'a> {
    endpoint: &'a Endpoint,
    turn: Turn,
    woken: oneshot::Receiver<()>,
}

/// Takes a turn at `endpoint` for a request of `client`.
///
/// # Errors
/// The request's place in the queue, if the address has no room now.
pub fn take(endpoint: &Endpoint, client: Client) -> Result<Turn, Queued<'_>> {
    let (turn, woken) = endpoint.fair_shares.ask(client, now_us());
    let Some(woken) = woken else { return Ok(turn) };
    if let Some(prober) = turn.claim_prober() {
        tokio::spawn(keep_probing(prober, endpoint.address));
    }
    Err(Queued { endpoint, turn, woken })
}

impl Queued<'_> {
    /// Waits for the turn until `due`. `is_rerouted` says whether the routes have changed since the
    /// instance was chosen.
    ///
    /// # Errors
    /// The reason why the request must not be sent to this instance now.
    pub async fn wait(
        mut self,
        due: Instant,
        tally: &mut Tally,
        is_rerouted: impl Fn() -> bool,
    ) -> Result<Turn, NoTurn> {
        // An instance that was chosen although it was ejected would only be chosen again.
        let was_ejected = self.endpoint.is_ejected(now_ms());
        loop {
            let next_check = due.min(Instant::now() + FIRST_CHECK);
            let is_woken = timeout_at(next_check, &mut self.woken).await.is_ok();
            if Instant::now() >= due {
                return Err(NoTurn::TimedOut);
            }
            if is_rerouted() || !was_ejected && self.endpoint.is_ejected(now_ms()) {
                return Err(NoTurn::ChooseAgain);
            }
            if is_woken {
                self.turn.begin(now_us());
                return Ok(self.turn);
            }
            self.endpoint.holders.note_waiter();
            tally.check();
        }
    }
}

/// Probes the instance for as long as requests of the prober's address wait.
async fn keep_probing(mut prober: Prober, address: SocketAddr) {
    loop {
        sleep(SETTLE).await;
        if !prober.begin() {
            return;
        }

        let returned = timeout(PROBE_TIMEOUT, pass_through_queue(address)).await;
        sleep(SETTLE).await;
        let has_widened = match returned {
            Ok(Ok(round_trip_us)) => prober.returned(round_trip_us),
            Ok(Err(_)) | Err(_) => false,
        };
        if !has_widened {
            sleep(PROBE_PAUSE).await;
        }
    }
}

/// Opens a connection, ends it without a request, and waits until the instance closes it too.
/// Returns how long connecting took.
///
/// The kernel accepts the connection, but only a worker closes it. A request would also tell that,
/// but it would fill the application's log, and could be as slow as any page.
async fn pass_through_queue(address: SocketAddr) -> io::Result<u64> {
    let began_us = now_us();
    let mut stream = TcpStream::connect(address).await?;
    let round_trip_us = now_us() - began_us;

    // A reset is a reaction too.
    if stream.shutdown().await.is_ok() {
        stream.read_u8().await.ok();
    }
    Ok(round_trip_us)
}
