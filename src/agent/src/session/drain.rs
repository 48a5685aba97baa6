//! Lets an agent drain its own target. The agent asks the servers for the drain and then converges
//! on their desired state as usual, because only the servers know when gateways have stopped
//! sending requests.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::{config::options::AgentError, context::Context, state::data_folder::names_in};

/// Timeout for opening a session and getting the server's answer.
const ASKED_WITHIN: Duration = Duration::from_secs(120);

/// Timeout for all instances to drain and stop.
const STOPPED_WITHIN: Duration = Duration::from_secs(3600);

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Requests the drain. Returns when all pipelines are gone and the servers have acknowledged that.
pub(crate) async fn drain(context: &Context) -> Result<(), AgentError> {
    let asked = timeout(ASKED_WITHIN, ask(context))
        .await
        .unwrap_or_else(|_| Err("no server accepted this agent's connection".to_owned()));
    asked.map_err(AgentError::Drain)?;
    tracing::info!("target left its environments, stopping instances");

    let folder = context.data_dir.join("pipelines");
    let stopped = async {
        while !(names_in(&folder).is_ok_and(|left| left.is_empty())
            && context.reports.are_stopped())
        {
            sleep(POLL_INTERVAL).await;
        }
    };

    timeout(STOPPED_WITHIN, stopped)
        .await
        .map_err(|_| AgentError::Drain("instances did not stop within an hour".to_owned()))?;
    tracing::info!(
        hint = "`swell fleet rm` removes it, `swell fleet uncordon` brings it back",
        "target drained"
    );
    Ok(())
}

/// Waits for a session and asks its server for the drain. Without a session, the servers may not
/// know the target yet.
async fn ask(context: &Context) -> Result<(), String> {
    let mut servers = context.server.subscribe();
    let server = servers
        .wait_for(Option::is_some)
        .await
        .map_err(|error| error.to_string())?
        .clone()
        .unwrap_or_default();
    let request = context
        .servers
        .http()
        .post(format!("{server}/v1/targets/{}/drain", context.host.info.name));
    let answer = request.send().await.map_err(|error| error.to_string())?;
    if answer.status() == reqwest::StatusCode::CONFLICT {
        let name = &context.host.info.name;
        return Err(format!(
            "a service depends on this target; `swell fleet drain {name}` shows which"
        ));
    }
    answer.error_for_status().map(drop).map_err(|error| error.to_string())
}
