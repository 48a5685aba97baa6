//! Tells sessions when every gateway obeys routes that take their reports into account. There is no queue: each session is noted once and
//! keeps what it waits for in its outbox, so that slow gateways do not delay any session. Knows nothing of gateways but the
//! log index that they obey.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::watch;

use super::outbox::Outbox;

/// The sessions that wait for gateways. Cheap to clone.
#[derive(Clone)]
pub(super) struct AwaitedRoutes {
    /// By the log index that they wait for; each session at most once.
    sessions: Arc<Mutex<BTreeMap<u64, Vec<Arc<Outbox>>>>>,
    obeyed: watch::Receiver<Option<u64>>,
}

impl AwaitedRoutes {
    /// Without a session that waits. `obeyed` is the log index that all gateways obey; `None`: there is none to wait for.
    pub fn new(obeyed: watch::Receiver<Option<u64>>) -> Self {
        Self { sessions: Arc::default(), obeyed }
    }

    /// Tells these sessions that their messages are applied at `index`, and once gateways obey that, which may be now, that too.
    pub fn applied(&self, index: u64, messages: impl IntoIterator<Item = (Arc<Outbox>, u64)>) {
        let is_obeyed = self.obeyed.borrow().is_none_or(|obeyed| index <= obeyed);
        let waiting = messages.into_iter().filter(|(outbox, sequence)| outbox.applied(*sequence, index, is_obeyed));
        let waiting: Vec<_> = waiting.map(|(outbox, _)| outbox).collect();
        if !waiting.is_empty() {
            self.lock().entry(index).or_default().extend(waiting);
        }
        // Gateways may have obeyed it before it was noted.
        let obeyed = *self.obeyed.borrow();
        self.notify(obeyed);
    }

    /// Tells sessions as gateways obey, until the server stops.
    pub async fn run(self) -> Result<(), Infallible> {
        let mut obeyed = self.obeyed.clone();
        obeyed.mark_changed();
        while obeyed.changed().await.is_ok() {
            let obeyed = *obeyed.borrow_and_update();
            self.notify(obeyed);
        }
        Ok(())
    }

    fn notify(&self, obeyed: Option<u64>) {
        let mut waiting = self.lock();
        let covers = |index: u64| obeyed.is_none_or(|obeyed| index <= obeyed);
        while let Some(first) = waiting.first_entry().filter(|first| covers(*first.key())) {
            for outbox in first.remove() {
                if let Some(next) = outbox.routes_obeyed(obeyed) {
                    waiting.entry(next).or_default().push(outbox);
                }
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, BTreeMap<u64, Vec<Arc<Outbox>>>> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn session_is_notified_of_routes_once_every_gateway_obeys_them() {
        let (obeyed, watched) = watch::channel(Some(4));
        let awaited = AwaitedRoutes::new(watched);
        let task = tokio::spawn(awaited.clone().run());
        let outbox = Arc::new(Outbox::new(0));
        awaited.applied(5, [(Arc::clone(&outbox), 9)]);
        let applied = outbox.take().await;
        assert_eq!((applied.acknowledged, applied.routed), (Some(9), None));
        tokio::task::yield_now().await;
        assert_eq!(outbox.take().now_or_never(), None);
        obeyed.send_replace(Some(5));
        assert_eq!(outbox.take().await.routed, Some(9));
        awaited.applied(5, [(Arc::clone(&outbox), 10)]);
        let applied = outbox.take().await;
        assert_eq!(
            (applied.acknowledged, applied.routed),
            (Some(10), Some(10)),
            "gateways obey it already: one answer says both"
        );
        drop(obeyed);
        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn session_that_goes_on_reporting_is_noted_once_and_notified_of_its_first_and_its_newest_report() {
        let (obeyed, watched) = watch::channel(Some(0));
        let awaited = AwaitedRoutes::new(watched);
        let outbox = Arc::new(Outbox::new(0));
        for index in 1..=10_000 {
            awaited.applied(index, [(Arc::clone(&outbox), index)]);
        }
        assert_eq!(awaited.lock().values().map(Vec::len).sum::<usize>(), 1);
        obeyed.send_replace(Some(1));
        awaited.notify(Some(1));
        assert_eq!(outbox.take().await.routed, Some(1));
        obeyed.send_replace(Some(9_999));
        awaited.notify(Some(9_999));
        assert_eq!(outbox.take().now_or_never(), None);
        awaited.notify(Some(10_000));
        assert_eq!(outbox.take().await.routed, Some(10_000));
        assert!(awaited.lock().is_empty());
    }
}
