//! The progress and problems of artifact distribution, for `swell status` and `swell doctor`.

use serde_json::Value;

use crate::{check::Check, human};
use swell_api::fleet::distribution::{PeerPortsView, SpreadView};
use swell_client::{Answer, Client, api};

/// How far a rollout's artifact has been distributed, as JSON and as text. Returns `None` if the
/// request fails, because the rest of the status is still useful.
pub async fn spread(client: &Client, rollout: &str) -> Option<(Value, String)> {
    let Answer { view, value } = client.send_once(api::get_rollout_spread(rollout)).await.ok()?;
    let SpreadView { summary, ports, .. } = view;
    let mut text = summary.map(|summary| format!("artifact: {summary}\n")).unwrap_or_default();
    text.extend(
        ports
            .warnings
            .iter()
            .map(|warning| format!("warning: {}\n  hint: {}\n", warning.text, warning.hint)),
    );
    Some((value, text))
}

/// One warning for each problem with the agents' peer ports, or a single passed check if there is
/// none.
pub async fn checks(client: &Client) -> Vec<Check> {
    const NAME: &str = "peer ports";
    match client.send_once(api::get_peer_ports()).await.map(|answer| answer.view) {
        Err(failure) => vec![Check::from_failure(NAME, &failure.into())],
        Ok(PeerPortsView { warnings, .. }) if !warnings.is_empty() => warnings
            .into_iter()
            .map(|warning| Check::warned(NAME, warning.text, warning.hint))
            .collect(),
        Ok(PeerPortsView { open: 0, .. }) => {
            vec![Check::passed(NAME, "not tried yet; agents try them during a rollout")]
        }
        Ok(PeerPortsView { open, .. }) => {
            vec![Check::passed(
                NAME,
                format!("open on {}, blocked on none", human::count(open, "target")),
            )]
        }
    }
}
