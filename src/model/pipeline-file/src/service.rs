//! The section `[service.NAME]`, which defines a long-running process of a release.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{PortName, TeamName},
    image::{HealthCheck, Image, ImageName},
    units::{ByteSize, Millis},
};

use crate::{
    Health, ImageBuild, Port, Probe, ProxySettings, Published, StaticFiles, Thousandths,
    backup::Backup,
    build::{SECRETS_MAX, VariableName, read_env, read_secret_name},
    command::{read_args, read_command},
    data::{Data, read_disposable, read_mounted_files, read_search_path},
    health::JUDGED_MIN_HEALTHY,
    ports::{is_exposed_name, read_ports},
    publish,
    quantities::exact_size_if_any,
    read::Value,
    static_files, written_forms,
};

/// Maximum number of labels in a service's `select`.
const LABELS_MAX: usize = 32;

/// Maximum value of `instances`.
pub const INSTANCES_MAX: u64 = 1000;

/// A long-running process of the release, which runs on the targets of an environment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct Service {
    /// The program and its arguments. The program's path is relative to the release's directory.
    /// `${…}` is expanded. In an image, it replaces both ENTRYPOINT and CMD, and you can omit it.
    pub command: Vec<String>,
    /// Arguments that replace the image's CMD, and follow its ENTRYPOINT or `command`. `${…}` is
    /// expanded.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>")]
    pub args: Option<Vec<String>>,
    /// An imported OCI image, by name or by `sha256:` digest, that the service uses as its root
    /// file system. Default: the image of `build.dockerfile`, or else the target's own system.
    #[schemars(with = "String")]
    pub image: Option<ImageName>,
    /// The service's own image, in place of `image`. Write a table, or only the directory that
    /// holds the Dockerfile, such as "api".
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "written_forms::DirectoryOr<ImageBuild>")]
    pub build: Option<ImageBuild>,
    /// Files and directories of the commit, each with the path at which the image gets it
    /// read-only, such as `{ "deploy/nginx.conf" = "/etc/nginx/nginx.conf" }`.
    #[serde(rename = "files", skip_serializing_if = "BTreeMap::is_empty")]
    pub mounted_files: BTreeMap<String, String>,
    /// The image that `image` referred to when the release was created, with `files` as one more
    /// layer. A pipeline file cannot set this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub pinned: Option<Arc<Image>>,
    /// The team for which the release was built. A target's grant applies only to the teams that it
    /// names. A pipeline file cannot set this field.
    #[serde(default, skip_serializing_if = "TeamName::is_default")]
    #[schemars(skip)]
    pub team: TeamName,
    /// Files to serve instead of running a command, such as `{ dir = "dist" }`.
    #[serde(rename = "static", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "StaticFiles")]
    pub files: Option<StaticFiles>,
    /// Labels that a target must have to run the service. Default: every target of the environment
    /// runs it.
    pub select: BTreeMap<String, String>,
    /// Number of instances (1 to 1000), spread evenly over zones and targets. A target runs up to
    /// 32 of them, or one if the service has `data` or a fixed port. Default: one on each target
    /// that matches `select`.
    #[schemars(with = "u32")]
    pub instances: Option<u32>,
    /// Whether each instance has a network of its own, or uses the target's. Default: "auto" for a
    /// service with `image`, otherwise "host"; "private" in a file with accessories.
    #[serde(skip_serializing_if = "ServiceNetwork::is_host")]
    pub network: ServiceNetwork,
    /// The ports that the service listens on, by name. On the host's network, a number is a fixed
    /// port of the target. On a private network, the target maps a port of its choice to it.
    /// Default: the TCP ports that its image exposes.
    #[schemars(with = "BTreeMap<String, Port>")]
    pub ports: BTreeMap<PortName, Port>,
    /// Whether the file leaves `ports` to the image. Always false in a release.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schemars(skip)]
    pub awaits_image_ports: bool,
    /// Ports of the target that lead straight to an instance on a private network, such as
    /// `["2222:22", "5514/udp"]`. The target must grant them. Everyone who reaches the target can
    /// connect.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub publish: BTreeSet<Published>,
    /// Whether a new instance starts beside the old one or in its place. Default: "in-place" for a
    /// service with `data` or a fixed port, otherwise "beside". With "beside", the program must
    /// share its data directories, and a fixed port (SO_REUSEPORT).
    pub start: Start,
    /// Environment variables. `${…}` is expanded.
    pub env: BTreeMap<String, String>,
    /// Directories to put at the front of `PATH`, such as `[".venv/bin"]`. A relative path begins
    /// at the working directory. Tasks and `swell run` get them too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<String>,
    /// Environment variables that are set from secrets. Give a secret's name to get its value, or
    /// `{ file = … }` to get the path of a file that contains the value.
    pub secrets: BTreeMap<String, SecretUse>,
    /// The user that runs the service. The target must grant this user to the pipeline. Default: a
    /// dedicated user of the pipeline in each environment, which an image sees as its `USER`.
    #[schemars(with = "String")]
    pub user: Option<String>,
    /// Directories that are kept across releases. A table such as `{ uploads = "./storage" }`
    /// mounts `${data}/uploads` at that path of the instance. In a list, a relative path is below
    /// `${data}`, and is also mounted if it begins with `./`. An absolute path in a list is a
    /// directory of the target, and needs a grant there.
    #[schemars(with = "written_forms::DataDirectories")]
    pub data: Vec<String>,
    /// The path in the instance of each entry of `data` that has one. A relative path begins at the
    /// working directory.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(skip)]
    pub mounts: BTreeMap<String, String>,
    /// How snapshots of `data` are taken. Write `backup = false` for a cache, which needs none.
    #[serde(skip_serializing_if = "Backup::is_default")]
    pub backup: Backup,
    /// Paths whose files may be lost when an instance stops, such as a cache. A database file or an
    /// image's volume there does not raise the condition `data-at-risk`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub disposable: Vec<String>,
    /// The settings that the file leaves to the image. Releases of version 0.1.0 leave it none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub inherits: Vec<ImageSetting>,
    /// Limits on memory, CPU, disk, files and processes.
    pub limits: Limits,
    /// The service's health check. Without a probe, the service is healthy while it runs.
    pub health: Health,
    /// Settings for stopping an instance.
    pub stop: Stop,
    /// How gateways treat the service's requests.
    #[serde(skip_serializing_if = "ProxySettings::is_default")]
    pub proxy: ProxySettings,
}

impl Default for Service {
    fn default() -> Self {
        Self {
            command: Vec::new(),
            args: None,
            image: None,
            build: None,
            mounted_files: BTreeMap::new(),
            pinned: None,
            team: TeamName::default(),
            files: None,
            select: BTreeMap::new(),
            instances: None,
            network: ServiceNetwork::Host,
            ports: BTreeMap::new(),
            awaits_image_ports: false,
            publish: BTreeSet::new(),
            start: Start::Beside,
            env: BTreeMap::new(),
            path: Vec::new(),
            secrets: BTreeMap::new(),
            user: None,
            data: Vec::new(),
            mounts: BTreeMap::new(),
            backup: Backup::default(),
            disposable: Vec::new(),
            inherits: Vec::new(),
            limits: Limits::default(),
            health: Health::default(),
            stop: Stop::default(),
            proxy: ProxySettings::default(),
        }
    }
}

impl Service {
    /// The port on which the service takes traffic. This is the port named `http`, or else the
    /// health probe's port, or else the service's only port unless only its image declares that.
    pub fn traffic_port(&self) -> Option<&PortName> {
        let http = self.ports.keys().find(|port| port.as_str() == "http");
        let only = if self.ports.len() == 1 { self.ports.keys().next() } else { None };
        http.or(self.health.port.as_ref()).or(only.filter(|name| !is_exposed_name(name)))
    }

    /// Whether the service has an HTTP probe or a port named `http`.
    pub fn speaks_http(&self) -> bool {
        matches!(self.health.probe(), Probe::Http { .. })
            || self.ports.keys().any(|port| port.as_str() == "http")
    }

    /// `health.min_healthy` for a release that starts beside the old one, and is judged.
    pub fn min_healthy_if_judged(&self) -> Millis {
        let is_default = self.health.min_healthy == Health::default().min_healthy;
        if is_default && self.speaks_http() { JUDGED_MIN_HEALTHY } else { self.health.min_healthy }
    }

    /// The words of the command line that come from the image. [`Self::own_words`] follow them.
    pub fn image_words(&self) -> &[String] {
        match &self.pinned {
            Some(image) if self.command.is_empty() && self.args.is_some() => {
                image.entry_point().unwrap_or_default()
            }
            Some(image) if self.command.is_empty() => &image.command,
            _ => &[],
        }
    }

    /// The words of the command line that come from the file, before `${…}` is expanded.
    pub fn own_words(&self) -> Vec<String> {
        self.command.iter().chain(self.args.iter().flatten()).cloned().collect()
    }

    /// The image's health check, if the service runs the image's own command and has no probe. With
    /// `args` it may be another program, such as a worker, which would fail the server's check.
    pub fn image_probe(&self) -> Option<&HealthCheck> {
        if !self.command.is_empty() || self.args.is_some() || self.health.probe() != Probe::Alive {
            return None;
        }
        self.pinned.as_ref()?.health_check.as_deref()
    }

    /// The time after which a probe that has not finished fails.
    pub fn probe_timeout(&self) -> Millis {
        self.image_probe().map_or(self.health.timeout, |it| it.timeout.max(self.health.timeout))
    }

    /// The name of the signal that asks an instance to exit.
    pub fn stop_signal(&self) -> &str {
        match self.pinned.as_ref().and_then(|image| image.stop_signal.as_deref()) {
            Some(signal) if self.inherits.contains(&ImageSetting::StopSignal) => signal,
            _ => self.stop.signal.name(),
        }
    }

    /// Whether a data directory of this service is, contains or is inside one of `other`.
    pub fn shares_data(&self, other: &Self) -> bool {
        let path = |entry: &String| Path::new("data").join(entry);
        let overlaps = |own: PathBuf| {
            other
                .data
                .iter()
                .map(path)
                .any(|theirs| own.starts_with(&theirs) || theirs.starts_with(&own))
        };
        self.data.iter().map(path).any(overlaps)
    }

    /// Whether a gateway can split the service's traffic. The service must speak HTTP, and two of
    /// its instances must be able to run on one target, each with its own ports.
    pub fn can_be_split(&self) -> bool {
        self.speaks_http() && self.start == Start::Beside && !self.has_fixed_port()
    }

    /// Whether each instance has a network of its own.
    pub fn is_private(&self) -> bool {
        !self.network.is_host()
    }

    /// What `port` needs on the target. Every port of a private network is mapped from a lease.
    pub fn host_port(&self, port: Port) -> Port {
        if self.is_private() { Port::Auto } else { port }
    }

    /// The ports that need a certain number on the target.
    pub fn fixed_ports(&self) -> impl Iterator<Item = (&PortName, u16)> {
        self.ports.iter().filter_map(|(name, port)| match self.host_port(*port) {
            Port::Fixed(number) => Some((name, number)),
            Port::Auto => None,
        })
    }

    /// The ports that no stranger may reach: those that only the image declares, and
    /// all of an internal service.
    pub fn hidden_ports(&self) -> impl Iterator<Item = &PortName> {
        self.ports.keys().filter(|name| self.proxy.internal || is_exposed_name(name))
    }

    /// Whether a port needs a certain number on the target.
    pub fn has_fixed_port(&self) -> bool {
        self.fixed_ports().next().is_some() || !self.publish.is_empty()
    }

    /// The pinned image without the layer of the mounted files.
    pub fn bare_image(&self) -> Option<Image> {
        let mut image = Image::clone(self.pinned.as_ref()?);
        if !self.mounted_files.is_empty() {
            image.layers.pop();
        }
        Some(image)
    }

    /// All texts in which `${…}` is expanded.
    pub fn texts_mut(&mut self) -> impl Iterator<Item = &mut String> {
        let words = self.command.iter_mut().chain(self.args.iter_mut().flatten());
        words.chain(&mut self.health.command).chain(self.env.values_mut())
    }

    /// The same, for reading.
    pub fn texts(&self) -> impl Iterator<Item = &String> {
        let words = self.command.iter().chain(self.args.iter().flatten());
        words.chain(&self.health.command).chain(self.env.values())
    }

    /// Reads an accessory. The keys that it cannot have are checked later.
    pub(super) fn read_accessory(value: Value<'_>, has_built_image: bool) -> Option<Self> {
        let section = value.section()?;
        let has_start = section.get("start").is_some();
        let stop = section.get("stop").filter(Value::is_table).and_then(|stop| stop.section());
        let has_drain = stop.is_some_and(|stop| stop.get("drain").is_some());
        let mut service = Self::read(value, Some(ServiceNetwork::Private), has_built_image)?;

        if service.is_private() {
            service.network = ServiceNetwork::Private;
        }
        if !has_start {
            service.start = Start::InPlace;
        }
        if !has_drain {
            service.stop.drain = Millis(0);
        }
        // A migration waits for this probe, and a process runs long before it accepts connections.
        if matches!(service.health.probe(), Probe::Alive) {
            service.health.port = service.ports.keys().next().cloned();
        }
        Some(service)
    }

    /// Reads a service. `network` replaces the usual default of that key.
    pub(super) fn read(
        value: Value<'_>,
        network: Option<ServiceNetwork>,
        has_built_image: bool,
    ) -> Option<Self> {
        let section = value.section()?;
        let image = section.opt("image", |value| value.parsed::<ImageName>(r#""python:3.13""#));
        let image = image.filter(|name| name.as_str() != "host");
        let build = section.opt("build", ImageBuild::read);
        let has_image = image.is_some() || build.is_some() || has_built_image;
        let usual = if has_image { ServiceNetwork::Auto } else { ServiceNetwork::Host };
        let network = section
            .or("network", network.unwrap_or(usual), |value| value.word(&ServiceNetwork::WORDS));

        let select =
            section.opt("select", |value| value.entries::<String>(LABELS_MAX)).unwrap_or_default();
        let mut ports = section.or("ports", BTreeMap::new(), read_ports);
        let awaits_image_ports = has_image && !network.is_host() && section.get("ports").is_none();
        let publish = section.or("publish", BTreeSet::new(), publish::read);
        let files = section.opt("static", StaticFiles::read);
        let health = section.or("health", Health::default(), Health::read);
        if ports.is_empty() && (files.is_some() || awaits_image_ports && health.http.is_some()) {
            ports.extend("http".parse::<PortName>().ok().map(|name| (name, Port::Auto)));
        }
        let is_fixed = !publish.is_empty()
            || network.is_host() && ports.values().any(|port| matches!(port, Port::Fixed(_)));
        let Data { folders: data, mounts } = section.or("data", Data::default(), Data::read);
        let start = if is_fixed || !data.is_empty() { Start::InPlace } else { Start::Beside };
        let starts = [("beside", Start::Beside), ("in-place", Start::InPlace)];
        let secrets = section
            .opt("secrets", |value| value.entries::<VariableName>(SECRETS_MAX))
            .unwrap_or_default();
        let start = section.or("start", start, |value| value.word(&starts));
        let instances = section.opt("instances", |value| value.integer(1, INSTANCES_MAX));
        let instances = instances.map(|count| count as u32);
        let drain = match (start, instances) {
            _ if ports.is_empty() => Millis(0),
            (Start::InPlace, Some(1)) => SOLE_INSTANCE_DRAIN,
            _ => Stop::default().drain,
        };

        let mut service = Self {
            command: section.or("command", Vec::new(), |value| read_command(&value)),
            args: section.opt("args", read_args),
            start,
            env: read_env(&section),
            path: section.or("path", Vec::new(), read_search_path),
            secrets: secrets
                .into_iter()
                .filter_map(|(name, value)| Some((name.0, SecretUse::read(&value)?)))
                .collect(),
            user: section.opt("user", read_user),
            backup: section
                .or("backup", Backup::default(), |it| Backup::read(it, !data.is_empty())),
            data,
            mounts,
            disposable: section.or("disposable", Vec::new(), read_disposable),
            inherits: Vec::new(),
            limits: section.or("limits", Limits::default(), Limits::read),
            health,
            stop: section
                .or("stop", Stop { drain, ..Stop::default() }, |value| Stop::read(value, drain)),
            proxy: section.or("proxy", ProxySettings::default(), ProxySettings::read),
            image,
            build,
            mounted_files: section.or("files", BTreeMap::new(), read_mounted_files),
            network,
            pinned: None,
            team: TeamName::default(),
            select: select
                .into_iter()
                .filter_map(|(name, value)| Some((name, value.any_text()?)))
                .collect(),
            instances,
            ports,
            awaits_image_ports,
            publish,
            files,
        };

        if service.files.is_some() {
            static_files::complete(&mut service.health, &mut service.proxy, &section);
        }
        if has_image {
            service.inherits = ImageSetting::left_open(section.get("stop"), &service);
        }
        if service.health.http.is_some()
            && service.health.port.is_none()
            && service.ports.len() == 1
        {
            service.health.port = service.ports.keys().next().cloned();
        }
        section.finish();
        Some(service)
    }
}

/// The network that the instances of a service use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceNetwork {
    /// The target's own network.
    Host,
    /// A network for each instance, which reaches neither the targets nor other deployments.
    Private,
    /// "host" in a pipeline that version 0.1.0 created, otherwise "private".
    Auto,
}

impl ServiceNetwork {
    const WORDS: [(&'static str, Self); 3] =
        [("host", Self::Host), ("private", Self::Private), ("auto", Self::Auto)];

    fn is_host(&self) -> bool {
        *self == Self::Host
    }
}

/// A setting that an image's configuration can supply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ImageSetting {
    /// The instance runs as the image's user, in a user namespace.
    User,
    StopSignal,
}

impl ImageSetting {
    fn left_open(stop: Option<Value<'_>>, service: &Service) -> Vec<Self> {
        let stop = stop.filter(Value::is_table).and_then(|stop| stop.section());
        let mut settings = Vec::new();
        if service.user.is_none() {
            settings.push(Self::User);
        }
        if stop.is_none_or(|stop| stop.get("signal").is_none()) {
            settings.push(Self::StopSignal);
        }
        settings
    }
}

/// Order in which a new instance replaces the old one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Start {
    /// The new instance starts beside the old one, which stops once the new one is healthy.
    Beside,
    /// The old instance stops before the new one starts.
    InPlace,
}

/// How a service receives a secret through an environment variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "SecretAsWritten", into = "SecretAsWritten")]
pub enum SecretUse {
    /// The variable holds the value of the secret with this name.
    Value(String),
    /// The variable holds the path of a file that contains the secret with this name.
    File(String),
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum SecretAsWritten {
    Name(String),
    File { file: String },
}

impl From<SecretAsWritten> for SecretUse {
    fn from(written: SecretAsWritten) -> Self {
        match written {
            SecretAsWritten::Name(name) => Self::Value(name),
            SecretAsWritten::File { file } => Self::File(file),
        }
    }
}

impl From<SecretUse> for SecretAsWritten {
    fn from(secret: SecretUse) -> Self {
        match secret {
            SecretUse::Value(name) => Self::Name(name),
            SecretUse::File(file) => Self::File { file },
        }
    }
}

impl SecretUse {
    pub(super) fn read(value: &Value<'_>) -> Option<Self> {
        if !value.is_table() {
            return read_secret_name(value).map(Self::Value);
        }
        let section = value.section()?;
        let name = section.required("file", r#""tls_key""#, |value| read_secret_name(&value));
        section.finish();
        Some(Self::File(name))
    }

    /// The name of the secret.
    pub fn name(&self) -> &str {
        match self {
            SecretUse::Value(name) | SecretUse::File(name) => name,
        }
    }
}

/// Resource limits of a service. If a limit has no value and no default, the service can use as
/// much of that resource as the target has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct Limits {
    /// Maximum memory, such as "2GiB" (4MiB to 16TiB).
    #[serde(with = "exact_size_if_any")]
    #[schemars(with = "written_forms::SizeText")]
    pub memory: Option<ByteSize>,
    /// Maximum number of CPUs, such as 2.0 (0.01 to 1024).
    #[schemars(with = "written_forms::Number")]
    pub cpu: Option<Thousandths>,
    /// Maximum number of open files (16 to 1048576).
    #[schemars(with = "u64")]
    pub nofile: Option<u64>,
    /// Maximum number of processes and threads (1 to 1048576).
    #[schemars(with = "u64")]
    pub pids: Option<u64>,
    /// Maximum size of the files that an instance writes to its release's directory or its image
    /// (16MiB to 1TiB). It can create one file for each 8KiB. `data` does not count. Default: 1GiB.
    #[serde(with = "exact_size_if_any", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "written_forms::SizeText")]
    pub disk: Option<ByteSize>,
}

impl Limits {
    fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let limits = Self {
            memory: section
                .opt("memory", |value| value.size(ByteSize(4 << 20), ByteSize(16 << 40))),
            cpu: section
                .opt("cpu", |value| value.decimal(Thousandths(10), Thousandths::whole(1024))),
            nofile: section.opt("nofile", |value| value.integer(16, 1 << 20)),
            pids: section.opt("pids", |value| value.integer(1, 1 << 20)),
            disk: section.opt("disk", |value| value.size(ByteSize(16 << 20), ByteSize(1 << 40))),
        };
        section.finish();
        Some(limits)
    }
}

/// The default drain of a service whose requests wait while its only instance is replaced.
const SOLE_INSTANCE_DRAIN: Millis = Millis::from_secs(1);

/// Settings for stopping an instance. The instance first runs for `drain` without getting new
/// traffic. It then receives `signal`, and SIGKILL if it is still running after `timeout`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct Stop {
    /// The signal that asks the instance to exit. An image's `STOPSIGNAL` replaces the default.
    pub signal: Signal,
    /// Time between `signal` and SIGKILL, such as "30s" (100ms to 1h).
    #[schemars(with = "written_forms::DurationText")]
    pub timeout: Millis,
    /// How long the instance keeps running after gateways have stopped routing to it (0s to 1h).
    /// Default: 10s; 1s for `instances = 1` that starts in place; 0s for a service without ports.
    #[schemars(with = "written_forms::DurationText")]
    pub drain: Millis,
}

impl Default for Stop {
    fn default() -> Self {
        Self { signal: Signal::Term, timeout: Millis::from_secs(30), drain: Millis::from_secs(10) }
    }
}

impl Stop {
    fn read(value: Value<'_>, drain: Millis) -> Option<Self> {
        let section = value.section()?;
        let default = Self::default();
        let hour = Millis::from_secs(3600);
        let stop = Self {
            signal: section.or("signal", default.signal, |value| value.word(&Signal::WORDS)),
            timeout: section
                .or("timeout", default.timeout, |value| value.duration(Millis(100), hour)),
            drain: section.or("drain", drain, |value| value.duration(Millis(0), hour)),
        };
        section.finish();
        Some(stop)
    }
}

/// A signal that asks a process to exit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[allow(missing_docs)] // The names are those of signal(7).
pub enum Signal {
    Term,
    Int,
    Quit,
    Hup,
    Usr1,
    Usr2,
    Winch,
    Kill,
}

impl Signal {
    const WORDS: [(&'static str, Signal); 8] = [
        ("TERM", Signal::Term),
        ("INT", Signal::Int),
        ("QUIT", Signal::Quit),
        ("HUP", Signal::Hup),
        ("USR1", Signal::Usr1),
        ("USR2", Signal::Usr2),
        ("WINCH", Signal::Winch),
        ("KILL", Signal::Kill),
    ];

    /// Name of the signal, without `SIG`.
    pub fn name(self) -> &'static str {
        Self::WORDS.iter().find(|(_, signal)| *signal == self).map_or("TERM", |(name, _)| name)
    }
}

fn read_user(value: Value<'_>) -> Option<String> {
    let user = value.text(r#""shop""#)?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    if user.len() <= 32 && user.chars().all(is_allowed) && !user.starts_with('-') {
        return Some(user);
    }
    value.report("bad_value", format!("`{user}` is not a user's name"), None);
    None
}
