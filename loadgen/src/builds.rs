//! A simulated developer who requests builds at a steady rate. Each build is canceled when the next one is requested, so that none needs a
//! runner or a repository.

use std::time::Duration;

use hyper::Method;
use serde_json::json;
use tokio::{sync::watch, time::interval};

use crate::{Error, api::Api};

/// Requests a build of `pipeline` once in `every`, which is not zero, and counts them in `requested`.
///
/// # Errors
/// Always: why a request failed.
pub async fn run(api: &Api, pipeline: &str, every: Duration, requested: &watch::Sender<u64>) -> Result<(), Error> {
    let mut connection = api.connect().await?;
    let mut ticks = interval(every);
    loop {
        let request = json!({ "pipeline": pipeline, "commit": format!("{:040x}", fastrand::u128(..)) });
        let build = connection.json(Method::POST, "/v1/builds", Some(&request)).await?;
        requested.send_modify(|requested| *requested += 1);
        ticks.tick().await;
        let cancel = format!("/v1/builds/{}/cancel", build["id"].as_str().unwrap_or_default());
        connection.json(Method::POST, &cancel, Some(&json!({}))).await?;
    }
}
