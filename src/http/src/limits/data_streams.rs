//! Shares the few places for imports and exports of data, each of which holds dozens of MiB. No
//! application gets all of them, and a client that hardly moves any bytes loses its place.

use std::{
    io::{self, Read},
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use swell_values::ids::PipelineName;

/// Maximum number of concurrent imports and exports. Further ones are refused.
const STREAMS_MAX: usize = 8;
/// The same for one application with its accessories.
const APPLICATION_STREAMS_MAX: usize = 2;
/// The lowest rate that a client must keep up, in bytes per second.
const RATE_MIN: u32 = 32 << 10;
/// How far a client may fall behind that rate.
const LAG_MAX: Duration = Duration::from_secs(60);

/// The application of each running import and export.
#[derive(Clone, Default)]
pub struct DataStreams(Arc<Mutex<Vec<PipelineName>>>);

/// The place of one import or export, until it is dropped.
pub struct Place {
    streams: DataStreams,
    application: PipelineName,
}

impl DataStreams {
    /// Takes a place for a volume of `pipeline`, if there is one.
    pub fn take(&self, pipeline: &PipelineName) -> Option<Place> {
        let application = pipeline.owner();
        let mut running = self.0.lock();
        let own = running.iter().filter(|other| **other == application).count();
        if running.len() >= STREAMS_MAX || own >= APPLICATION_STREAMS_MAX {
            return None;
        }
        running.push(application.clone());
        Some(Place { streams: self.clone(), application })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut running = self.streams.0.lock();
        if let Some(index) = running.iter().position(|other| *other == self.application) {
            running.swap_remove(index);
        }
    }
}

/// How far a client is behind the lowest rate. A fast start earns it nothing for later.
#[derive(Default)]
pub struct Lag(Duration);

impl Lag {
    /// Notes that the server has `waited` for the client to move `bytes`. Fails if it is too slow.
    pub fn note(&mut self, waited: Duration, bytes: usize) -> io::Result<()> {
        let earned = Duration::from_secs(bytes as u64) / RATE_MIN;
        self.0 = (self.0 + waited).saturating_sub(earned);
        if self.0 > LAG_MAX {
            let why = format!("the connection is slower than {} KiB/s", RATE_MIN >> 10);
            return Err(io::Error::new(io::ErrorKind::TimedOut, why));
        }
        Ok(())
    }
}

/// An upload that fails if its client is too slow.
pub struct Paced<R>(pub R, pub Lag);

impl<R: Read> Read for Paced<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let began = Instant::now();
        let count = self.0.read(buffer)?;
        self.1.note(began.elapsed(), count)?;
        Ok(count)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn application_with_its_accessories_leaves_places_for_others() {
        let streams = DataStreams::default();
        let take = |pipeline: &str| streams.take(&pipeline.parse().unwrap());
        let held = ["shop", "shop+db"].map(|pipeline| take(pipeline).unwrap());
        assert!(take("shop+cache").is_none());

        let _others = ["a", "b", "c", "d", "e", "f"].map(|pipeline| take(pipeline).unwrap());
        assert!(take("g").is_none());
        drop(held);
        assert!(take("shop+cache").is_some());
    }

    #[test]
    fn trickle_is_ended_however_fast_it_began() {
        let mut lag = Lag::default();
        lag.note(Duration::ZERO, 1 << 30).unwrap();
        for _ in 0..100 {
            lag.note(Duration::from_secs(5), 1 << 20).unwrap();
        }
        assert_eq!((0..99).position(|_| lag.note(Duration::from_secs(5), 1).is_err()), Some(12));
    }
}
