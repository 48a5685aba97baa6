//! Tells sessions when every gateway has applied routes that reflect their reports. There is no
//! queue. Each session is registered once, and its outbox keeps what it waits for, so slow gateways
//! do not block any session.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::outbox::Outbox;

/// The sessions that wait for gateways. Cheap to clone.
#[derive(Clone)]
pub(super) struct AwaitedRoutes {
    /// The sessions by the log index that they wait for. Each session appears at most once.
    sessions: Arc<Mutex<BTreeMap<u64, Vec<Arc<Outbox>>>>>,
    applied_routes: watch::Receiver<Option<u64>>,
}

impl AwaitedRoutes {
    /// Creates an empty set. `applied_routes` is the log index that all gateways have applied, or
    /// `None` if there is no gateway to wait for.
    pub fn new(applied_routes: watch::Receiver<Option<u64>>) -> Self {
        Self { sessions: Arc::default(), applied_routes }
    }

    /// Tells these sessions that their messages are applied at `index`. They are told again once
    /// the gateways have applied that index, which may be immediately.
    pub fn applied(&self, index: u64, messages: impl IntoIterator<Item = (Arc<Outbox>, u64)>) {
        let are_routes_applied =
            self.applied_routes.borrow().is_none_or(|applied_routes| index <= applied_routes);
        let waiting = messages
            .into_iter()
            .filter(|(outbox, sequence)| outbox.applied(*sequence, index, are_routes_applied));
        let waiting: Vec<_> = waiting.map(|(outbox, _)| outbox).collect();
        if !waiting.is_empty() {
            self.lock().entry(index).or_default().extend(waiting);
        }
        // Check again, because the gateways may have applied the index before the sessions were
        // registered.
        let applied_routes = *self.applied_routes.borrow();
        self.notify(applied_routes);
    }

    /// Notifies sessions as the gateways apply routes, until the server stops.
    pub async fn run(self) -> Result<(), Infallible> {
        let mut applied_routes = self.applied_routes.clone();
        applied_routes.mark_changed();
        while applied_routes.changed().await.is_ok() {
            let applied_routes = *applied_routes.borrow_and_update();
            self.notify(applied_routes);
        }
        Ok(())
    }

    fn notify(&self, applied_routes: Option<u64>) {
        let mut waiting = self.lock();
        let covers =
            |index: u64| applied_routes.is_none_or(|applied_routes| index <= applied_routes);
        while let Some(first) = waiting.first_entry().filter(|first| covers(*first.key())) {
            for outbox in first.remove() {
                if let Some(next) = outbox.routes_applied(applied_routes) {
                    waiting.entry(next).or_default().push(outbox);
                }
            }
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, BTreeMap<u64, Vec<Arc<Outbox>>>> {
        self.sessions.lock()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn session_is_notified_of_routes_once_every_gateway_applies_them() {
        let (applied_routes, watched) = watch::channel(Some(4));
        let awaited = AwaitedRoutes::new(watched);
        let task = tokio::spawn(awaited.clone().run());
        let outbox = Arc::new(Outbox::new(0));
        awaited.applied(5, [(Arc::clone(&outbox), 9)]);

        let applied = outbox.take().await;
        assert_eq!((applied.acknowledged, applied.routed), (Some(9), None));
        tokio::task::yield_now().await;
        assert_eq!(outbox.take().now_or_never(), None);

        applied_routes.send_replace(Some(5));
        assert_eq!(outbox.take().await.routed, Some(9));
        awaited.applied(5, [(Arc::clone(&outbox), 10)]);
        let applied = outbox.take().await;
        assert_eq!(
            (applied.acknowledged, applied.routed),
            (Some(10), Some(10)),
            "gateways obey it already: one answer says both"
        );
        drop(applied_routes);
        task.await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn session_that_goes_on_reporting_is_noted_once_and_notified_of_its_first_and_its_newest_report()
     {
        let (applied_routes, watched) = watch::channel(Some(0));
        let awaited = AwaitedRoutes::new(watched);
        let outbox = Arc::new(Outbox::new(0));
        for index in 1..=10_000 {
            awaited.applied(index, [(Arc::clone(&outbox), index)]);
        }

        assert_eq!(awaited.lock().values().map(Vec::len).sum::<usize>(), 1);
        applied_routes.send_replace(Some(1));
        awaited.notify(Some(1));
        assert_eq!(outbox.take().await.routed, Some(1));

        applied_routes.send_replace(Some(9_999));
        awaited.notify(Some(9_999));
        assert_eq!(outbox.take().now_or_never(), None);
        awaited.notify(Some(10_000));
        assert_eq!(outbox.take().await.routed, Some(10_000));
        assert!(awaited.lock().is_empty());
    }
}
