//! The configuration of a gateway: its listeners, its servers, and its limits with the reasons for
//! their values. The caller parses the command line and reads the file.

pub mod trust;

use std::{
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use swell_records::domain::{Hosts, INTERNAL_PORTS, internal_address};
use swell_session::Servers;
use swell_values::{
    service::{ServedServices, ServiceKey},
    units::{ByteSize, Millis},
};
use trust::{Network, Trust};

/// File descriptors that are set aside for listeners, logs and idle connections to instances.
const OTHER_FILES: u64 = 2048;

/// Configuration of a gateway. Every field has a default.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct GatewayConfig {
    /// Display name of the gateway. It need not be unique.
    pub name: String,
    /// The gateway's region, or empty for none. Instances in this region are preferred, and this
    /// region's share of a split applies.
    pub region: String,
    /// The gateway's zone. Instances in this zone are preferred.
    pub zone: String,
    /// Where the gateway accepts requests. At least one listener is required. The default is
    /// `127.0.0.1:7480`, routed by host.
    #[serde(rename = "listener")]
    pub listeners: Vec<Listener>,
    /// Maps hosts to services, for the listeners that route by host.
    #[serde(skip)]
    pub hosts: Hosts,
    /// Address of the admin endpoints, or `None` to disable them. The default is on loopback.
    pub admin: Option<SocketAddr>,
    /// File in which the last routing table is saved, so that a restarted gateway can serve without
    /// any server. `None` keeps the table in memory only.
    pub table_file: Option<PathBuf>,
    /// Servers that send routes; `None` when tables are applied by the caller
    /// ([`crate::TableHandle::apply`]).
    #[serde(skip)]
    pub servers: Option<Servers>,
    /// The networks whose `X-Forwarded-For` or PROXY protocol header is believed.
    pub trusted_proxies: Vec<Network>,
    /// Whether connections from `trusted_proxies` begin with a PROXY protocol header.
    pub proxy_protocol: bool,
    /// Deprecated. Believes the forwarding fields of every peer, and passes them on unchanged.
    pub trust_forwarded: bool,
    /// Directory for bodies that do not fit into memory. The default is `data_dir`.
    pub buffer_dir: Option<PathBuf>,
    /// Pairs of PEM files: a certificate chain and its private key.
    #[serde(skip)]
    pub certificate_files: Vec<(PathBuf, PathBuf)>,
    /// Directory in which the certificates in use are saved, encrypted, for a restart. `None` keeps
    /// them in memory only.
    #[serde(skip)]
    pub data_dir: Option<PathBuf>,
    /// Whether plain HTTP requests for a host that has a certificate are redirected to the first
    /// TLS listener.
    #[serde(skip)]
    pub redirects: bool,
    /// The port at which a load balancer serves this gateway over HTTPS, for printed addresses.
    #[serde(skip)]
    pub public_https_port: Option<u16>,
    /// The first address of the range in which services call each other, or `None` for no calls.
    #[serde(skip)]
    pub internal: Option<SocketAddr>,
    /// File of the access log, or `-` for standard output.
    #[serde(skip)]
    pub access_log: Option<PathBuf>,
    /// Inherited sockets that are already listening. Each is used for the listener with the same
    /// address.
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
            trusted_proxies: Vec::new(),
            proxy_protocol: false,
            trust_forwarded: false,
            buffer_dir: None,
            certificate_files: Vec::new(),
            data_dir: None,
            redirects: true,
            public_https_port: None,
            internal: None,
            access_log: None,
            inherited: Arc::default(),
            limits: Limits::default(),
        }
    }
}

impl GatewayConfig {
    /// The services whose routes the gateway requests from the servers. They include every service
    /// that a request can reach.
    pub fn serves(&self) -> ServedServices {
        if self.routes_by_host() && self.hosts.takes_any_environment() {
            return ServedServices::All;
        }
        let pinned = self.listeners.iter().filter_map(|listener| listener.service.as_ref());
        let services = pinned.chain(self.hosts.named.values());
        if self.hosts.environments.is_empty() {
            return ServedServices::Only(services.cloned().collect());
        }
        ServedServices::Environments(
            services.map(|key| &key.environment).chain(&self.hosts.environments).cloned().collect(),
        )
    }

    pub(crate) fn trust(&self) -> Trust {
        Trust {
            networks: self.trusted_proxies.clone(),
            any_peer: self.trust_forwarded,
            proxy_protocol: self.proxy_protocol,
        }
    }

    fn routes_by_host(&self) -> bool {
        self.listeners.iter().any(|listener| listener.service.is_none())
    }

    /// Validates the rules that the types cannot express.
    ///
    /// # Errors
    /// A message that says what is wrong and how to correct it.
    pub fn check(&self) -> Result<(), String> {
        if self.listeners.is_empty() {
            return Err("there is no listener; add a [[listener]] with an address".into());
        }
        if !self.routes_by_host() && self.hosts != Hosts::default() {
            return Err("`service` takes every request, so `domain`, `host` and `env` would have \
                        no effect; remove either `service` or those settings"
                .into());
        }

        if !self.certificate_files.is_empty() && !self.listeners.iter().any(|listener| listener.tls)
        {
            return Err("certificates are configured, but no address serves HTTPS; \
                 add --https 0.0.0.0:443 (`https` in the file)"
                .into());
        }
        self.check_internal()?;
        self.check_trust()?;
        self.limits.check()
    }

    fn check_internal(&self) -> Result<(), String> {
        let Some(first) = self.internal else { return Ok(()) };
        if first.port() < 1024 || internal_address(first, INTERNAL_PORTS - 1).is_none() {
            return Err(format!(
                "`internal` begins a range of {INTERNAL_PORTS} ports, which must lie between 1024 \
                 and 65535; choose another port"
            ));
        }
        Ok(())
    }

    fn check_trust(&self) -> Result<(), String> {
        if self.proxy_protocol && self.trusted_proxies.is_empty() {
            return Err("`proxy_protocol` needs `trusted_proxies`; list your load balancers".into());
        }
        if self.trust_forwarded && !self.trusted_proxies.is_empty() {
            return Err("`trusted_proxies` replaces `trust_forwarded`; remove the latter".into());
        }
        Ok(())
    }
}

/// An address that accepts requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listener {
    /// The address to listen on. Port 0 selects any free port.
    pub address: SocketAddr,
    /// The service that gets every request to this address, regardless of its host. `None` routes
    /// by host.
    #[serde(default)]
    pub service: Option<ServiceKey>,
    /// Whether the listener serves HTTPS.
    #[serde(default)]
    pub tls: bool,
}

/// The limits and timeouts of a gateway.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Maximum concurrent client connections across all listeners. At the limit, the client
    /// that holds the most loses its oldest.
    pub connections_max: usize,
    /// Maximum concurrent HTTP/2 requests across all connections.
    pub streams_max: usize,
    /// Timeout for a client to send a request's headers. It is also the idle timeout of a
    /// keep-alive connection.
    pub header_read_timeout: Millis,
    /// Maximum number of header fields in a request. A request with more gets a 431.
    pub headers_max: usize,
    /// Maximum size of a request's headers, at least 8 KiB. A larger request gets a 431.
    pub header_bytes_max: ByteSize,
    /// Maximum size of a request's body. A larger request gets a 413.
    pub request_body_max: ByteSize,
    /// How much of one body is buffered in memory. The rest goes to the disk.
    #[serde(alias = "replay_body_max")]
    pub body_memory_max: ByteSize,
    /// Memory for all buffered bodies together.
    pub buffer_memory_max: ByteSize,
    /// Disk space for all buffered bodies together.
    pub buffer_disk_max: ByteSize,
    /// How far a response is read ahead of its client.
    pub response_buffer_max: ByteSize,
    /// Minimum bytes per second of a buffered body. The default is low, because many uploads may
    /// share one slow link.
    pub body_rate_min: ByteSize,
    /// How far a request's body may fall behind `body_rate_min`. The client then gets a 408.
    pub body_read_timeout: Millis,
    /// Timeout for connecting to an instance. Connecting takes a millisecond within a network, so a
    /// second means that the instance is gone.
    pub connect_timeout: Millis,
    /// Timeout for the start of an instance's response, measured from the last request byte sent.
    /// The client then gets a 504.
    pub response_timeout: Millis,
    /// The longest `proxy.timeout` that a service gets. A waiting request holds a connection, so
    /// the default allows an export or a report, and no more.
    pub response_timeout_max: Millis,
    /// Idle timeout for request bodies, response bodies and tunnels.
    pub idle_timeout: Millis,
    /// Maximum idle connections kept open to each instance. Each thread gets an equal share,
    /// rounded up.
    pub upstream_idle_max: usize,
    /// How long an idle connection to an instance is kept. The default is below the 2 s after which
    /// gunicorn closes such connections (Node.js and uvicorn: 5 s). No request is then sent on a
    /// connection that is being closed.
    pub upstream_idle_timeout: Millis,
    /// Maximum attempts for one request, including the first.
    pub attempts_max: usize,
    /// How long requests wait for a new instance after a service's last one began to drain.
    pub restart_timeout: Millis,
    /// Maximum concurrent requests on one HTTP/2 connection.
    pub http2_streams_max: u32,
    /// Time for requests in flight to finish when the gateway stops.
    pub drain_timeout: Millis,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections_max: 16_384,
            streams_max: 16_384,
            header_read_timeout: Millis::from_secs(30),
            headers_max: 100,
            header_bytes_max: ByteSize(64 << 10),
            request_body_max: ByteSize(1 << 30),
            body_memory_max: ByteSize(64 << 10),
            buffer_memory_max: ByteSize(512 << 20),
            buffer_disk_max: ByteSize(4 << 30),
            response_buffer_max: ByteSize(64 << 20),
            body_rate_min: ByteSize(256),
            body_read_timeout: Millis::from_secs(30),
            connect_timeout: Millis::from_secs(1),
            response_timeout: Millis::from_secs(60),
            response_timeout_max: Millis::from_secs(15 * 60),
            idle_timeout: Millis::from_secs(300),
            upstream_idle_max: 256,
            upstream_idle_timeout: Millis::from_secs(1),
            attempts_max: 3,
            restart_timeout: Millis::from_secs(30),
            http2_streams_max: 256,
            drain_timeout: Millis::from_secs(30),
        }
    }
}

impl Limits {
    fn check(&self) -> Result<(), String> {
        if self.header_bytes_max.0 < 8 << 10 {
            return Err("`header_bytes_max` must be at least 8 KiB".into());
        }
        if self.buffer_memory_max.0 < 1 << 20 {
            return Err("`buffer_memory_max` must be at least 1 MiB".into());
        }
        if self.connections_max == 0 || self.streams_max == 0 {
            return Err("`connections_max` and `streams_max` must be at least 1".into());
        }
        Ok(())
    }

    /// Lowers the limits on connections and streams until `open_files` descriptors suffice, because
    /// running out of descriptors would hit all clients alike. Returns whether that was necessary.
    pub fn fit_open_files(&mut self, open_files: u64) -> bool {
        // Each request may need a connection to an instance, and a buffer file.
        let needed = 3 * self.connections_max as u128 + 2 * self.streams_max as u128;
        let available = u128::from(open_files - OTHER_FILES.min(open_files / 4));
        if needed <= available {
            return false;
        }

        for limit in [&mut self.connections_max, &mut self.streams_max] {
            *limit = (*limit as u128 * available / needed).max(1) as usize;
        }
        true
    }

    /// A service that asks for a timeout may always have as much as one that does not.
    pub fn longest_response_timeout(&self) -> Millis {
        self.response_timeout_max.max(self.response_timeout)
    }

    /// The response timeout of a service that asks for `wanted`.
    pub fn response_timeout_for(&self, wanted: Option<Millis>) -> Millis {
        wanted.map_or(self.response_timeout, |wanted| wanted.min(self.longest_response_timeout()))
    }

    /// How long the response of a service that asks for `wanted` may pause.
    pub fn response_pause_for(&self, wanted: Option<Millis>) -> Duration {
        let granted = wanted.map(|wanted| self.response_timeout_for(Some(wanted)).as_duration());
        self.idle().max(granted.unwrap_or_default())
    }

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
    fn settings_of_the_first_release_are_still_read() {
        let text = "trust_forwarded = true\nlimits.replay_body_max = '1KiB'";
        let config: GatewayConfig = toml::from_str(text).unwrap();
        assert_eq!(config.check_trust(), Ok(()));
        assert_eq!(config.limits.body_memory_max, ByteSize(1024));
    }

    #[test]
    fn contradictory_trust_is_refused() {
        for text in ["proxy_protocol = true", "trust_forwarded = true\ntrusted_proxies = ['::1']"] {
            assert!(toml::from_str::<GatewayConfig>(text).unwrap().check_trust().is_err());
        }
        assert!(toml::from_str::<GatewayConfig>("trusted_proxies = ['cdn']").is_err());
    }

    #[test]
    fn default_limits_fit_the_packaged_unit_and_shrink_with_fewer_files() {
        let unit = include_str!("../../../../config/systemd/swell-gateway.service");
        let (_, rest) = unit.split_once("LimitNOFILE=").unwrap();
        let (open_files, _) = rest.split_once(':').unwrap();

        let mut limits = Limits::default();
        assert!(!limits.fit_open_files(open_files.parse().unwrap()));
        assert!(limits.fit_open_files(1024));
        assert_eq!(limits.connections_max, 153);
    }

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
        assert_eq!(config.listeners.len(), 2);
        assert_eq!(config.limits.request_body_max, ByteSize(10 << 20));
        assert_eq!(config.limits.drain_timeout, Millis::from_secs(60));

        let default: GatewayConfig = toml::from_str("").unwrap();
        assert_eq!(default.listeners[0].address.to_string(), "127.0.0.1:7480");
        assert!(toml::from_str::<GatewayConfig>("listen = 1").is_err());
    }

    #[test]
    fn gateway_asks_for_the_routes_that_it_may_serve() {
        let mut config = GatewayConfig::default();
        assert_eq!(config.serves(), ServedServices::All, "a domain may lead to any service");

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
