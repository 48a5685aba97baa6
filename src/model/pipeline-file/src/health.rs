//! The table `health = { … }`, which configures the probe of a service.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use swell_values::{ids::PortName, service::ServiceKey, units::Millis};

use crate::{Variable, command::read_command, expand, read::Value, written_forms};

/// Maximum number of statuses in `accept`.
const STATUSES_MAX: usize = 32;

/// A first start often fills a database or a cache, which later ones find ready.
const FIRST_START_MAX: Millis = Millis::from_secs(300);

/// `min_healthy` of a service whose users are watched, and whose old release can take them back.
pub(crate) const JUDGED_MIN_HEALTHY: Millis = Millis::from_secs(1);

/// The health check of a service. An instance is healthy once its probe has passed for
/// `min_healthy` without a restart. The probe must pass for the first time within `start_timeout`.
/// A service without a probe is healthy while it runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct Health {
    /// Name of the port to probe. The probe is an HTTP request if `http` is set, and a TCP
    /// connection otherwise. With `http`, you can omit `port` if the service has only one port.
    #[schemars(with = "String")]
    pub port: Option<PortName>,
    /// The path of an HTTP probe. A GET request for it must return a status from 200 to 299.
    /// Redirects within the same host are followed.
    #[schemars(with = "String")]
    pub http: Option<String>,
    /// Further statuses with which the HTTP probe passes (300 to 499), such as `[401, 404]` for an
    /// application without a public page. A listed redirect passes if it leads to another host.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accept: Vec<u16>,
    /// The `Host` header that HTTP probes and gates send. It may contain `${service}`,
    /// `${pipeline}` and `${environment}`. Default: the service's `${domain}`.
    #[schemars(with = "String")]
    pub host: Option<String>,
    /// A command to use as the probe. It must exit with status 0, and runs with the service's user,
    /// limits and variables.
    pub command: Vec<String>,
    /// Time between the starts of two probes, such as "2s" (50ms to 10m).
    #[schemars(with = "written_forms::DurationText")]
    pub interval: Millis,
    /// Time after which a probe that has not finished fails, such as "1s" (50ms to 10m).
    #[schemars(with = "written_forms::DurationText")]
    pub timeout: Millis,
    /// Time within which the probe must pass for the first time, such as "90s" (100ms to 1h). With
    /// the default, a first deploy gets up to 5m while it keeps printing and does not listen yet.
    #[schemars(with = "written_forms::DurationText")]
    pub start_timeout: Millis,
    /// How long probes must keep passing before the service is healthy, such as "10s" (0s to 1h).
    /// With the default, an HTTP service whose release is judged beside the old one needs only 1s.
    #[schemars(with = "written_forms::DurationText")]
    pub min_healthy: Millis,
    /// How long an instance may stay unhealthy before it is replaced, such as "30s" (0s to 1d).
    /// With "0s", an unhealthy instance is never replaced.
    #[schemars(with = "written_forms::DurationText")]
    pub restart_after: Millis,
}

impl Default for Health {
    fn default() -> Self {
        Self {
            port: None,
            http: None,
            accept: Vec::new(),
            host: None,
            command: Vec::new(),
            interval: Millis::from_secs(2),
            timeout: Millis::from_secs(1),
            start_timeout: Millis::from_secs(90),
            min_healthy: Millis::from_secs(10),
            restart_after: Millis::from_secs(30),
        }
    }
}

/// Probe of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe<'h> {
    /// No probe: the service is healthy while it runs.
    Alive,
    /// Connects to a port.
    Tcp { port: &'h PortName },
    /// Requests a path over HTTP/1.1.
    Http {
        port: &'h PortName,
        /// Begins with `/`.
        path: &'h str,
    },
    /// Runs a command, which may contain `${…}`.
    Command(&'h [String]),
}

impl Health {
    /// How much longer than `start_timeout` a first start may take while it makes progress.
    pub fn first_start_grace(&self) -> Millis {
        let is_default = self.start_timeout == Self::default().start_timeout;
        Millis(if is_default { FIRST_START_MAX.0 - self.start_timeout.0 } else { 0 })
    }

    /// Returns the probe that these settings ask for.
    pub fn probe(&self) -> Probe<'_> {
        match (&self.port, &self.http, &self.command[..]) {
            (Some(port), Some(path), _) => Probe::Http { port, path },
            (Some(port), None, _) => Probe::Tcp { port },
            (None, _, []) => Probe::Alive,
            (None, _, command) => Probe::Command(command),
        }
    }

    /// The `Host` that probes and gates send to `service`.
    pub fn host_of(&self, service: &ServiceKey) -> String {
        // An accessory's full name is not valid in a host name.
        let service = ServiceKey { pipeline: service.pipeline.owner(), ..service.clone() };
        let names =
            [service.service.as_str(), service.pipeline.as_str(), service.environment.as_str()];
        self.host
            .as_deref()
            .and_then(|host| fill_host(host, names))
            .unwrap_or_else(|| service.host_prefix())
    }

    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let default = Self::default();
        let least = Millis(50);
        let most = Millis::from_secs(600);
        let hour = Millis::from_secs(3600);
        let health = Self {
            port: section.opt("port", |value| value.parsed(r#""http""#)),
            http: section.opt("http", read_path),
            accept: section.or("accept", Vec::new(), read_statuses),
            host: section.opt("host", read_host),
            command: section.or("command", Vec::new(), |value| read_command(&value)),
            interval: section.or("interval", default.interval, |value| value.duration(least, most)),
            timeout: section.or("timeout", default.timeout, |value| value.duration(least, most)),
            start_timeout: section.or("start_timeout", default.start_timeout, |value| {
                value.duration(Millis(100), hour)
            }),
            restart_after: section.or("restart_after", default.restart_after, |value| {
                value.duration(Millis(0), Millis(24 * hour.0))
            }),
            min_healthy: section
                .or("min_healthy", default.min_healthy, |value| value.duration(Millis(0), hour)),
        };

        if !health.command.is_empty() && (health.port.is_some() || health.http.is_some()) {
            let message =
                format!("`{}` has a command and a port: only one of them can probe", section.path);
            section.report(
                "contradiction",
                message,
                Some("keep `command`, or `port` with or without `http`".to_owned()),
            );
        }
        if !health.accept.is_empty() && health.http.is_none() {
            let message = format!("`{}.accept` has no effect without `http`", section.path);
            section.report("contradiction", message, Some("add `http = \"/\"`".to_owned()));
        }
        section.finish();
        Some(health)
    }
}

fn fill_host(host: &str, [service, pipeline, environment]: [&str; 3]) -> Option<String> {
    let lookup = |variable: &Variable| match variable {
        Variable::Service => Some(service.to_owned()),
        Variable::Pipeline => Some(pipeline.to_owned()),
        Variable::Environment => Some(environment.to_owned()),
        _ => None,
    };
    expand(host, lookup).ok()
}

fn read_statuses(value: Value<'_>) -> Option<Vec<u16>> {
    let items = value.items("a list of statuses such as [401, 404]", STATUSES_MAX)?;
    items.iter().map(|item| item.integer(300, 499).map(|status| status as u16)).collect()
}

fn read_host(value: Value<'_>) -> Option<String> {
    let host = value.text(r#""shop.example.com""#)?;
    let is_name = |name: String| {
        name.len() <= 253 && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:".contains(c))
    };
    if fill_host(&host, ["a"; 3]).is_some_and(is_name) {
        return Some(host);
    }
    let help = "write one such as \"shop.example.com\" or \"${environment}.example.com\"";
    value.report("bad_value", format!("`{host}` is not a host name"), Some(help.to_owned()));
    None
}

/// Reads the path of an HTTP request.
pub(super) fn read_path(value: Value<'_>) -> Option<String> {
    let path = value.text(r#""/healthz""#)?;
    if path.starts_with('/') && path.chars().all(|c| c.is_ascii_graphic()) {
        return Some(path);
    }
    value.report(
        "bad_value",
        format!("`{path}` is not the path of a request"),
        Some("write one such as \"/healthz\"".to_owned()),
    );
    None
}
