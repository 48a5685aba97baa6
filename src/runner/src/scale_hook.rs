//! Calls the operator's scale hook when this runner's pool should grow, or when this runner should
//! leave the pool.

use std::{io, path::PathBuf, process::Stdio, time::Duration};

use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tokio::{
    process::Command,
    time::{Instant, sleep, timeout},
};

use super::session::Connection;
use swell_wire::build::messages::PoolAdvice;

/// Time after which the program is killed with its children.
const ENDS_WITHIN: Duration = Duration::from_secs(300);

/// Delay before a pool size that has not been reached is requested again. A larger size is
/// requested at once.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// Time for the scheduler to learn that this runner accepts no work, and for its last assignments
/// to arrive.
const SETTLES_WITHIN: Duration = Duration::from_secs(2);

/// Time after which a runner accepts work again if the hook was to stop it but has not.
const STOPPED_WITHIN: Duration = Duration::from_secs(600);

/// The program that adds and removes the machines of a pool.
#[derive(Debug, Clone)]
pub struct ScaleHook {
    /// Called with `grow N` or with `shrink`.
    pub program: PathBuf,
    /// Time without a build after which this runner leaves.
    pub idle: Duration,
    /// Whether this runner takes no builds, and the program starts a machine for each.
    pub is_launcher: bool,
}

/// Acts on the pool advice that the server returns for each heartbeat. Never returns.
pub(super) async fn follow_advice(hook: Option<ScaleHook>, connection: &Connection) {
    let Some(hook) = hook else { return std::future::pending().await };
    let mut advised = connection.advice.subscribe();
    let mut needed_at = Instant::now();
    let mut asked_size = 0;
    let mut asked_at = Instant::now();
    while advised.changed().await.is_ok() {
        let advice = *advised.borrow_and_update();
        match advice {
            // A launcher's machines shut down on their own, so even an unchanged size may need a
            // new machine at any time.
            PoolAdvice::Grow(size)
                if hook.is_launcher || size > asked_size || asked_at.elapsed() >= REPEAT_AFTER =>
            {
                hook.call(&["grow", &size.to_string()]).await;
                asked_size = size;
                asked_at = Instant::now();
            }
            PoolAdvice::MayLeave if is_idle(connection) && needed_at.elapsed() < hook.idle => {
                continue;
            }
            PoolAdvice::MayLeave if is_idle(connection) => leave(&hook, connection).await,
            _ => {}
        }
        needed_at = Instant::now();
    }
}

fn is_idle(connection: &Connection) -> bool {
    connection.assignments.borrow().as_ref().is_some_and(Vec::is_empty)
}

async fn leave(hook: &ScaleHook, connection: &Connection) {
    connection.is_leaving.send_replace(true);
    sleep(SETTLES_WITHIN).await;
    if is_idle(connection) && hook.call(&["shrink"]).await {
        sleep(STOPPED_WITHIN).await;
    }
    connection.is_leaving.send_replace(false);
}

impl ScaleHook {
    /// Runs the program, and says whether it succeeded.
    async fn call(&self, arguments: &[&str]) -> bool {
        tracing::info!(?arguments, "calling the scale hook");
        let ended = self.run(arguments).await;
        ended.inspect_err(|error| tracing::warn!(program = %self.program.display(), %error, "scale hook failed")).is_ok()
    }

    async fn run(&self, arguments: &[&str]) -> io::Result<()> {
        // Use a separate process group, so that the program outlives the runner that it may be
        // stopping.
        let mut child = Command::new(&self.program)
            .args(arguments)
            .stdin(Stdio::null())
            .process_group(0)
            .spawn()?;
        let Ok(status) = timeout(ENDS_WITHIN, child.wait()).await else {
            if let Some(group) = child.id() {
                killpg(Pid::from_raw(group.cast_signed()), Signal::SIGKILL)?;
            }
            return Err(io::ErrorKind::TimedOut.into());
        };
        let status = status?;
        if status.success() { Ok(()) } else { Err(io::Error::other(status.to_string())) }
    }
}
