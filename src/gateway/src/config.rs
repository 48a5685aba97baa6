//! Configuration of a gateway: listeners, servers, and every bound with the reason for its value.
//! Knows nothing of the command line or of files.

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::hosts::Hosts;
use swell_model::{
    routing::{messages::ServedServices, table::ServiceKey},
    units::{ByteSize, Millis},
};
use swell_session::Servers;

/// Configuration of a gateway. Every part has a default, but by default nothing is served.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GatewayConfig {
    /// Shown to people; need not be unique.
    pub name: String,
    /// Instances of the same region are preferred, and the region's share of a split applies. Empty
    /// for none.
    pub region: String,
    /// Instances of the same zone are preferred.
    pub zone: String,
    /// Where it accepts requests; at least one. The default is `127.0.0.1:7480`, routed by host.
    #[serde(rename = "listener")]
    pub listeners: Vec<Listener>,
    /// The services of listeners that route by host.
    #[serde(skip)]
    pub hosts: Hosts,
    /// Address of the admin endpoints; `None` for none. Loopback unless set.
    pub admin: Option<SocketAddr>,
    /// File of the last table, so that the gateway serves after a restart without any server;
    /// `None` to keep it in memory only.
    pub table_file: Option<PathBuf>,
    /// Servers that send routes; `None` when tables are applied by the caller
    /// ([`super::TableHandle::apply`]).
    #[serde(skip)]
    pub servers: Option<Servers>,
    /// Keep the `X-Forwarded-For`, `X-Forwarded-Proto`, `X-Forwarded-Host` and `Forwarded` of
    /// requests, for a gateway behind a load balancer that sets them. Otherwise they are replaced,
    /// since any client could have written them.
    pub trust_forwarded: bool,
    /// PEM files of certificates, each with that of its key.
    #[serde(skip)]
    pub certificate_files: Vec<(PathBuf, PathBuf)>,
    /// Folder in which the certificates in use are kept, sealed, for a restart. `None` to keep them
    /// in memory only.
    #[serde(skip)]
    pub data_dir: Option<PathBuf>,
    /// Whether plain requests for a host that has a certificate are redirected to the first
    /// listener with TLS.
    #[serde(skip)]
    pub redirects: bool,
    /// File of the access log, or `-` for standard output.
    #[serde(skip)]
    pub access_log: Option<PathBuf>,
    /// Sockets that listen already. Each takes the place of the listener with its address.
    #[serde(skip)]
    pub inherited: Arc<[TcpListener]>,
    pub limits: Limits,
}

impl Default for GatewayConfig {
    fn default() -> Self {
        Self {
            name: "gateway".into(),
            region: String::new(),
            zone: String::new(),
            listeners: vec![Listener {
                address: (Ipv4Addr::LOCALHOST, 7480).into(),
                service: None,
                tls: false,
            }],
            hosts: Hosts::default(),
            admin: Some((Ipv4Addr::LOCALHOST, 7481).into()),
            table_file: None,
            servers: None,
            trust_forwarded: false,
            certificate_files: Vec::new(),
            data_dir: None,
            redirects: true,
            access_log: None,
            inherited: Arc::default(),
            limits: Limits::default(),
        }
    }
}

impl GatewayConfig {
    /// Services whose routes it asks the servers for: at least those that requests can come for.
    pub fn serves(&self) -> ServedServices {
        if self.hosts.all_environments {
            return ServedServices::All;
        }
        let pinned = self.listeners.iter().filter_map(|listener| listener.service.as_ref());
        let services = pinned.chain(self.hosts.named.values().flat_map(|paths| paths.values()));
        if self.hosts.environments.is_empty() {
            return ServedServices::Only(services.cloned().collect());
        }
        ServedServices::Environments(
            services.map(|key| &key.environment).chain(&self.hosts.environments).cloned().collect(),
        )
    }

    /// Checks what the types cannot say.
    ///
    /// # Errors
    /// What is wrong, and what to write.
    pub fn check(&self) -> Result<(), String> {
        if self.listeners.is_empty() {
            return Err("there is no listener; add a [[listener]] with an address".into());
        }
        let by_host = self.listeners.iter().find(|listener| listener.service.is_none());
        match (by_host, self.hosts == Hosts::default()) {
            (Some(Listener { address, .. }), true) => {
                return Err(format!(
                    "nothing would be served on {address}; name a host with --host shop.example.com=shop/production/web, or a \
                     whole environment with --env production (`host` and `env` in the file)"
                ));
            }
            (None, false) => {
                return Err(
                    "hosts are named, but `service` takes every request; remove one of them".into(),
                );
            }
            _ => {}
        }
        if !self.certificate_files.is_empty() && !self.listeners.iter().any(|listener| listener.tls)
        {
            return Err(
                "certificates are named, but no address serves HTTPS; add --https 0.0.0.0:443 (`https` in the file)".into()
            );
        }
        if self.limits.header_bytes_max.0 < 8 << 10 {
            return Err("`header_bytes_max` is below 8 KiB, the least".into());
        }
        Ok(())
    }
}

/// An address that accepts requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// Port 0 takes any free one.
    pub address: SocketAddr,
    /// Service of every request to this address, whatever its host; `None` to route by host.
    #[serde(default)]
    pub service: Option<ServiceKey>,
    /// Whether it speaks HTTPS.
    #[serde(default)]
    pub tls: bool,
}

/// Bounds of a gateway.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Connections of clients at once, over all listeners. At the bound none is accepted until one
    /// ends; the others wait in the kernel's backlog.
    pub connections_max: usize,
    /// Time for a client to send a request's head, and time that a kept-alive connection may be
    /// idle.
    pub header_read_timeout: Millis,
    /// Header fields of a request; more are answered with 431.
    pub headers_max: usize,
    /// Size of a request's head; more is answered with 431. At least 8 KiB.
    pub header_bytes_max: ByteSize,
    /// Size of a request's body, streamed; more is answered with 413.
    pub request_body_max: ByteSize,
    /// Bodies of idempotent requests up to this size are buffered, so that the request can be
    /// retried.
    pub replay_body_max: ByteSize,
    /// Time to connect to an instance. Within a network a connection takes a millisecond; a second
    /// means that it is gone.
    pub connect_timeout: Millis,
    /// Time until an instance's answer begins, from the last byte of the request that was sent;
    /// then 504.
    pub response_timeout: Millis,
    /// Time that a body (either way) or a tunnel may stall.
    pub idle_timeout: Millis,
    /// Idle connections kept open to each instance. Each thread gets an equal share, rounded up.
    pub upstream_idle_max: usize,
    /// Time that they are kept: less than the 2 s after which gunicorn closes them (Node.js and
    /// uvicorn: 5 s), so that no request meets a connection that is being closed.
    pub upstream_idle_timeout: Millis,
    /// Attempts of one request, the first included.
    pub attempts_max: usize,
    /// Concurrent requests on one HTTP/2 connection.
    pub http2_streams_max: u32,
    /// Time for requests in flight to finish when the gateway stops.
    pub drain_timeout: Millis,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 16_384,
            header_read_timeout: Millis::from_secs(30),
            headers_max: 100,
            header_bytes_max: ByteSize(64 << 10),
            request_body_max: ByteSize(1 << 30),
            replay_body_max: ByteSize(64 << 10),
            connect_timeout: Millis::from_secs(1),
            response_timeout: Millis::from_secs(60),
            idle_timeout: Millis::from_secs(300),
            upstream_idle_max: 256,
            upstream_idle_timeout: Millis::from_secs(1),
            attempts_max: 3,
            http2_streams_max: 256,
            drain_timeout: Millis::from_secs(30),
        }
    }
}

impl Limits {
    /// [`Self::idle_timeout`], as the standard library's type.
    pub fn idle(&self) -> Duration {
        self.idle_timeout.as_duration()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn configuration_is_read_from_toml() {
        let config: GatewayConfig = toml::from_str(
            r#"
            zone = "eu-1a"
            table_file = "/var/lib/swell/routes"

            [[listener]]
            address = "0.0.0.0:8080"
            service = "shop/production/web"

            [[listener]]
            address = "0.0.0.0:80"

            [limits]
            request_body_max = "10MiB"
            drain_timeout = "1m"
            "#,
        )
        .unwrap();
        assert_eq!(
            config.listeners[0].service.as_ref().unwrap().to_string(),
            "shop/production/web"
        );
        assert_eq!(
            (config.listeners.len(), config.limits.request_body_max),
            (2, ByteSize(10 << 20))
        );
        assert_eq!(config.limits.drain_timeout, Millis::from_secs(60));
        let default: GatewayConfig = toml::from_str("").unwrap();
        assert_eq!(default.listeners[0].address.to_string(), "127.0.0.1:7480");
        assert!(toml::from_str::<GatewayConfig>("listen = 1").is_err());
    }

    #[test]
    fn gateway_needs_something_to_serve_and_asks_for_those_routes() {
        let mut config = GatewayConfig::default();
        assert!(
            config.check().unwrap_err().starts_with("nothing would be served on 127.0.0.1:7480")
        );
        let [shop, blog]: [ServiceKey; 2] =
            ["shop/prod/web", "blog/test/web"].map(|key| key.parse().unwrap());
        config.listeners.push(Listener {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            service: Some(shop.clone()),
            tls: false,
        });
        config.hosts.name("blog.example", "blog/test/web").unwrap();
        assert_eq!(
            (config.check(), config.serves()),
            (Ok(()), ServedServices::Only([shop, blog].into()))
        );
        config.hosts.environments.insert("prod".parse().unwrap());
        assert!(
            ["other/prod/web", "blog/test/web"]
                .iter()
                .all(|key| config.serves().contains(&key.parse().unwrap()))
        );
        config.listeners.remove(0);
        assert!(config.check().unwrap_err().contains("takes every request"));
    }
}
