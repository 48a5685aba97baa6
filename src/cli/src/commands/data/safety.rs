//! What `swell status` and `swell doctor` say about data: how old its newest safe copy is.

use super::list::{age, in_progress, tested};
use crate::{
    check::Check,
    commands::{choose, or_dash},
    context::Context,
    human,
    output::table,
};
use swell_api::{data::DataSafetyView, fleet::DeploymentView};
use swell_client::{Answer, Client};

fn with_data(deployments: &[DeploymentView]) -> Vec<(&DeploymentView, &DataSafetyView)> {
    deployments.iter().filter_map(|one| Some((one, one.data.as_ref()?))).collect()
}

/// The paragraph of `swell status` about data. Empty if none of the deployments has any.
pub fn status(context: &Context, deployments: &[DeploymentView]) -> String {
    let all = with_data(deployments);
    if all.is_empty() {
        return String::new();
    }
    let now = context.now_ms();
    let rows = all.iter().map(|(deployment, data)| {
        [
            format!("{}/{}", deployment.pipeline, deployment.environment),
            age(data.saved_until, now),
            age(data.safe_until, now),
            or_dash(data.transfer.as_ref().map(in_progress)),
        ]
    });
    let mut text = format!("\n{}", table(["DATA", "SNAPSHOT", "SAFE COPY", "TRANSFER"], rows, ""));
    for (DeploymentView { pipeline, environment, .. }, data) in all {
        let line = |test| format!("backup of {pipeline}/{environment}: {}\n", tested(test, now));
        text.extend(data.test.as_ref().map(line));
    }
    text
}

/// The check of `swell doctor` on the destination's copies. None if there is no data to copy, or no
/// destination, which the server reports as a condition.
pub async fn check(context: &Context, client: &Client) -> Option<Check> {
    let deployments = match choose::deployments(client, None).await {
        Ok(answers) => Answer::unzip(answers).0,
        Err(failure) => return Some(Check::from_failure("data", &failure)),
    };
    let mut all = with_data(&deployments);
    all.retain(|(_, data)| data.volumes > 0 && data.has_destination);

    let (oldest, data) = all.into_iter().min_by_key(|(_, data)| data.safe_until)?;
    Some(match data.safe_until {
        Some(at) => {
            let age = human::ago(at, context.now_ms());
            Check::passed("data", format!("the destination has all data as of {age}, or newer"))
        }
        None => {
            let name = format!("{} in {}", oldest.pipeline, oldest.environment);
            let detail = format!("the destination has no copy of the data of {name} yet");
            Check::warned("data", detail, "see `swell data ls`")
        }
    })
}
