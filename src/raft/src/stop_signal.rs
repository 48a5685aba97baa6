//! Records whether the node is running, or why it stopped. Only the first reason is kept, since
//! later ones are its consequences.

use std::{fmt, io};

use tokio::sync::watch;

use swell_storage::StorageError;

/// Shared by everything that can stop the node.
#[derive(Debug)]
pub struct StopSignal {
    stopped: watch::Sender<Option<String>>,
}

impl StopSignal {
    pub fn new() -> Self {
        Self { stopped: watch::Sender::new(None) }
    }

    /// Stops the node because of an error. The operation that failed is not acknowledged.
    pub fn stop(&self, why: &impl fmt::Display) {
        self.stopped.send_if_modified(|stopped| {
            let first = stopped.is_none();
            if first {
                let why = why.to_string();
                tracing::error!(reason = %why, "server stopped taking part in the cluster");
                *stopped = Some(why);
            }
            first
        });
    }

    /// Stops the node deliberately, which is not an error. If the node had already stopped, returns
    /// that earlier reason.
    pub fn shut_down(&self) -> Option<String> {
        let mut before = None;
        self.stopped.send_modify(|stopped| {
            before.clone_from(stopped);
            stopped.get_or_insert_with(|| "it was shut down".to_owned());
        });
        before
    }

    /// Stops the node, and converts `error` to the type that openraft expects.
    pub fn stopped_by(&self, error: StorageError) -> io::Error {
        self.stop(&error);
        error.into()
    }

    /// Waits until the node stops, and returns why.
    pub async fn until_stopped(&self) -> String {
        let mut stopped = self.stopped.subscribe();
        let why = stopped.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        // The sender is our own field, so the wait does not fail.
        why.unwrap_or_default()
    }

    /// Why the node stopped, if it did.
    pub fn stopped(&self) -> Option<String> {
        self.stopped.borrow().clone()
    }
}
