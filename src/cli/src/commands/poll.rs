//! Retries the requests of a waiting command, so that the command survives a restart of the server.

use tokio::time::{Instant, sleep};

use crate::{
    context::Context,
    failure::{Failure, Result},
};

/// Returns the response to `request`. Retries for at most `away_max` while no server answers or the
/// server reports a fault of its own.
pub async fn answer<T, E: Into<Failure>, F: Future<Output = Result<T, E>>>(
    context: &Context,
    request: impl Fn() -> F,
) -> Result<T> {
    let began = Instant::now();
    let mut is_lost = false;
    loop {
        let answered: Result<T> = request().await.map_err(Into::into);
        match answered {
            Err(failure) if failure.is_transient() && began.elapsed() < context.pace.away_max => {}
            answered => return answered,
        }
        if !std::mem::replace(&mut is_lost, true) {
            context.output.progress("lost the server, reconnecting");
        }
        sleep(context.pace.retry_every).await;
    }
}
