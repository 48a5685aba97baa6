//! Keeps the turn of an abandoned request until its instance is done with it.
//!
//! Most servers work off a request even if its connection was closed while it was queued. So the
//! gateway closes only its own direction. To the instance that looks like any client that leaves,
//! but the gateway still sees when the instance answers or closes.

use std::{net::Shutdown, sync::Arc, time::Duration};

use tokio::{
    io::AsyncReadExt,
    net::TcpStream,
    runtime::Handle,
    sync::Semaphore,
    time::{sleep, timeout},
};

use crate::{clock::now_us, instances::fair_share::Turn, protocol::closing::Handover};

/// The most connections that a gateway keeps open for abandoned requests.
pub const WATCHED_MAX: usize = 512;

/// The longest that an abandoned request keeps its turn.
const WATCH_TIMEOUT: Duration = Duration::from_secs(10);

/// How long it keeps its turn if no more connections can be kept open.
const UNWATCHED_TIME: Duration = Duration::from_secs(1);

/// A request that was sent. It is abandoned if this is dropped before [`Unanswered::end`].
#[derive(Debug)]
pub struct Unanswered<'a> {
    pub turn: Option<Turn>,
    pub handover: &'a Handover,
    /// The places for connections that are kept open.
    pub places: &'a Arc<Semaphore>,
}

impl Unanswered<'_> {
    /// Returns the turn of a request that was answered, or whose connection broke.
    pub fn end(mut self) -> Option<Turn> {
        self.turn.take()
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        let Some(mut turn) = self.turn.take() else { return };
        let Ok(runtime) = Handle::try_current() else { return };
        turn.abandon(now_us());

        let place = Arc::clone(self.places).try_acquire_owned().ok();
        let watched = place.map(|place| (place, self.handover.ask()));
        runtime.spawn(async move {
            match watched {
                Some((_place, socket)) => {
                    let done = async { until_done(socket.await.ok()?).await };
                    timeout(WATCH_TIMEOUT, done).await.ok();
                }
                None => sleep(UNWATCHED_TIME).await,
            }
            drop(turn);
        });
    }
}

/// Returns once the instance answers or closes.
async fn until_done(socket: std::net::TcpStream) -> Option<u8> {
    socket.shutdown(Shutdown::Write).ok();
    TcpStream::from_std(socket).ok()?.read_u8().await.ok()
}
