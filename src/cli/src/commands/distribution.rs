//! The progress and problems of artifact distribution, for `swell status` and `swell doctor`.

use serde_json::Value;

use crate::{check::Check, client::Client, human, views};
use swell_api::distribution::{PeerPortsView, SpreadView};

/// How far a rollout's artifact has been distributed, as JSON and as text. Returns `None` if the
/// request fails, because the rest of the status is still useful.
pub async fn spread(client: &Client, rollout: &str) -> Option<(Value, String)> {
    let value = client.get_once(&["v1", "rollouts", rollout, "spread"]).await.ok()?;
    let SpreadView { summary, ports, .. } = views::read(&value).ok()?;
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
    match client
        .get_once(&["v1", "peer-ports"])
        .await
        .and_then(|value| views::read::<PeerPortsView>(&value))
    {
        Err(failure) => vec![Check::from_failure(NAME, &failure)],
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
