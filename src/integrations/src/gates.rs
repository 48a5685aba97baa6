//! Sends the requests of HTTP and Prometheus gates. The caller decides whether a gate passes.

use std::{net::SocketAddr, sync::Arc};

use futures::future::BoxFuture;
use reqwest::Client;

use crate::{
    client::{self, Destination},
    prometheus::{Prometheus, PrometheusError, PrometheusSettings},
};
use swell_records::rollout::QueryError;
use swell_values::units::Millis;
use swell_wire::interfaces::GateClient;

/// Timeout of a request to an instance. Only the head of the answer is read.
const CHECK_TIMEOUT: Millis = Millis::from_secs(5);

/// Failure to set up the clients of gates.
#[derive(Debug, thiserror::Error)]
pub enum GatesError {
    #[error(transparent)]
    Prometheus(#[from] PrometheusError),
    #[error("failed to set up the HTTP client of gates")]
    Client(#[from] reqwest::Error),
}

/// The clients of gates: one for instances, and one for Prometheus if this server has that setting.
pub struct Gates {
    instances: Client,
    prometheus: Option<Arc<Prometheus>>,
}

impl Gates {
    /// Validates the settings without sending a request. Blocking.
    ///
    /// # Errors
    /// The first mistake in the settings.
    pub fn open(prometheus: Option<&PrometheusSettings>) -> Result<Self, GatesError> {
        let prometheus = prometheus.map(Prometheus::open).transpose()?;
        Ok(Self {
            instances: client::build(Destination::Http, CHECK_TIMEOUT.as_duration())?,
            prometheus: prometheus.map(Arc::new),
        })
    }
}

impl GateClient for Gates {
    fn check(
        &self,
        instance: SocketAddr,
        host: &str,
        path: &str,
    ) -> BoxFuture<'static, Result<(), String>> {
        // The slash ends the host, so that a path such as `@other/` cannot name another one.
        let request = self
            .instances
            .get(format!("http://{instance}/{}", path.strip_prefix('/').unwrap_or(path)))
            .header("host", host);
        Box::pin(async move {
            match request
                .send()
                .await
                .map_err(|error| client::describe(error, CHECK_TIMEOUT))?
                .status()
                .as_u16()
            {
                200..400 => Ok(()),
                status => Err(format!("status {status}")),
            }
        })
    }

    fn query(&self, query: &str, ago: Millis) -> BoxFuture<'static, Result<f64, QueryError>> {
        let prometheus = self.prometheus.clone();
        let query = query.to_owned();
        Box::pin(
            async move { prometheus.ok_or(QueryError::NotConfigured)?.query(&query, ago).await },
        )
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests;
