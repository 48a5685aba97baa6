//! Decides which jobs run at once on a target, so that no application can hold up the others.
//!
//! An application, with its accessories, runs one job in each lane. Snapshots that copy data which
//! is in use also share a few places with all applications. A dump takes none of those, because
//! its command decides how long it lasts, and neither does a job of a restore or a move.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use swell_records::data::{Cause, Work};
use swell_values::ids::PipelineName;

/// The places that all applications share in a lane of snapshots.
const SHARED_PLACES: usize = 2;

/// Jobs queue only behind those of the same lane.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    /// What a restore or a move does while its service may be stopped.
    Transfer,
    Prefetch,
    /// Snapshots that a deploy waits for.
    Urgent,
    /// All other snapshots.
    Patient,
}

impl Lane {
    /// None for work that copies no data.
    fn of(work: &Work) -> Option<Self> {
        match work {
            Work::Mark | Work::Inspect | Work::Install { .. } => None,
            Work::Snapshot { is_stopped: true, .. } | Work::Stage(_) => Some(Self::Transfer),
            Work::Prefetch { .. } => Some(Self::Prefetch),
            Work::Snapshot { cause: Cause::Deploy(_), .. } => Some(Self::Urgent),
            Work::Snapshot { .. } => Some(Self::Patient),
        }
    }
}

/// The places of a target.
pub(super) struct Lanes {
    /// The one place of each application in a lane, for as long as a job holds or awaits it.
    own: Mutex<BTreeMap<(PipelineName, Lane), Weak<Semaphore>>>,
    urgent: Semaphore,
    patient: Semaphore,
}

/// The places that a job holds.
#[derive(Default)]
pub(super) struct Turn<'l> {
    _own: Option<OwnedSemaphorePermit>,
    _shared: Option<SemaphorePermit<'l>>,
}

impl Lanes {
    pub fn new() -> Self {
        Self {
            own: Mutex::default(),
            urgent: Semaphore::new(SHARED_PLACES),
            patient: Semaphore::new(SHARED_PLACES),
        }
    }

    /// Waits until `work` may begin on a volume of `pipeline`, whose snapshots may be dumps.
    pub async fn turn(&self, pipeline: &PipelineName, work: &Work, has_dumps: bool) -> Turn<'_> {
        let Some(lane) = Lane::of(work) else { return Turn::default() };
        let _own = self.own_place(pipeline.owner(), lane).acquire_owned().await.ok();
        let _shared = match lane {
            Lane::Urgent if !has_dumps => self.urgent.acquire().await.ok(),
            Lane::Patient if !has_dumps => self.patient.acquire().await.ok(),
            _ => None,
        };
        Turn { _own, _shared }
    }

    fn own_place(&self, application: PipelineName, lane: Lane) -> Arc<Semaphore> {
        let mut own = self.own.lock();
        own.retain(|_, place| place.strong_count() > 0);
        let known = own.entry((application, lane)).or_default();
        let place = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(1)));
        *known = Arc::downgrade(&place);
        place
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::{
        pin::pin,
        task::{Context, Poll, Waker},
    };

    use super::*;

    const SNAPSHOT: Work = Work::Snapshot { cause: Cause::Schedule, is_stopped: false };

    /// None if the job would have to wait.
    fn begin<'l>(lanes: &'l Lanes, pipeline: &str, work: &Work, dumps: bool) -> Option<Turn<'l>> {
        let pipeline = pipeline.parse().unwrap();
        let turn = pin!(lanes.turn(&pipeline, work, dumps));
        match turn.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(turn) => Some(turn),
            Poll::Pending => None,
        }
    }

    #[test]
    fn application_holds_one_place_and_its_dumps_hold_no_shared_one() {
        let lanes = Lanes::new();
        let _dumps = ["a", "b", "c"].map(|name| begin(&lanes, name, &SNAPSHOT, true).unwrap());
        let shop = begin(&lanes, "shop", &SNAPSHOT, false).unwrap();
        assert!(begin(&lanes, "shop+db", &SNAPSHOT, false).is_none());

        let _bank = begin(&lanes, "bank", &SNAPSHOT, false).unwrap();
        assert!(begin(&lanes, "blog", &SNAPSHOT, false).is_none());
        drop(shop);
        assert!(begin(&lanes, "shop+db", &SNAPSHOT, false).is_some());
    }

    #[test]
    fn transfer_waits_neither_for_snapshots_nor_for_other_applications() {
        let lanes = Lanes::new();
        let _snapshots = ["a", "b"].map(|name| begin(&lanes, name, &SNAPSHOT, false).unwrap());
        let stopped = Work::Snapshot { cause: Cause::Restore, is_stopped: true };
        for work in [stopped, Work::Prefetch { root: Default::default(), bytes: 1 }] {
            let turns = ["a", "b", "c"].map(|name| begin(&lanes, name, &work, false));
            assert!(turns.iter().all(Option::is_some), "{work:?}");
        }
    }
}
