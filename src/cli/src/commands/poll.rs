//! The requests of a command that waits: they outlast a restart of the server. Knows nothing of
//! what is waited for.

use tokio::time::{Instant, sleep};

use crate::{context::Context, failure::Result};

/// The answer to `request`, which is repeated while no server answers or the fault is the server's,
/// for at most `away_max`.
pub async fn answer<T, F: Future<Output = Result<T>>>(
    context: &Context,
    request: impl Fn() -> F,
) -> Result<T> {
    let (began, mut is_lost) = (Instant::now(), false);
    loop {
        match request().await {
            Err(failure) if failure.is_transient() && began.elapsed() < context.pace.away_max => {}
            answered => return answered,
        }
        if !std::mem::replace(&mut is_lost, true) {
            context.output.progress("lost the server, reconnecting");
        }
        sleep(context.pace.retry_every).await;
    }
}
