//! Handles Ctrl-C with one listener for the whole process, so that no signal is lost between two
//! waits.

use std::sync::{Arc, Once};

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::failure::{Exit, Failure, Result};

/// Reports Ctrl-C. Until the first call of [`Interrupt::pressed`], Ctrl-C ends the process as
/// usual.
#[derive(Debug, Clone)]
pub struct Interrupt {
    pressed: CancellationToken,
    listening: Arc<Once>,
}

impl Default for Interrupt {
    fn default() -> Self {
        Self { pressed: CancellationToken::new(), listening: Arc::new(Once::new()) }
    }
}

impl Interrupt {
    /// Waits for Ctrl-C; returns at once when it was pressed before.
    pub async fn pressed(&self) {
        self.listening.call_once(|| {
            // Without a handler, Ctrl-C still ends the process.
            let Ok(mut ctrl_c) = signal(SignalKind::interrupt()) else { return };
            let pressed = self.pressed.clone();
            tokio::spawn(async move {
                ctrl_c.recv().await;
                pressed.cancel();
            });
        });
        self.pressed.cancelled().await;
    }

    /// Runs `work` until it finishes, or until Ctrl-C or SIGTERM arrives. On a signal, `work` is
    /// dropped so that it cleans up its partial results.
    ///
    /// Use this only for the last step of a command, because neither signal ends the process
    /// afterward.
    pub async fn cancelable<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            // Poll in order, so that the Ctrl-C handler is installed before the work begins.
            biased;
            () = self.pressed() => {}
            _ = terminate.recv() => {}
            done = work => return done,
        }
        Err(Failure::new(
            Exit::Failed,
            "interrupted",
            "the command was interrupted before it finished",
        ))
    }

    /// Acts as if the user had pressed Ctrl-C.
    #[cfg(test)]
    pub fn press(&self) {
        self.pressed.cancel();
    }
}
