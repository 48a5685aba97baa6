//! The pipeline file as a whole: its sections, parsing and encoding. Each section's own module
//! reads its keys.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use swell_values::{
    ids::{EnvironmentName, PortName, ServiceName},
    image::Layer,
};

use crate::{
    Build, Cache, Deploy, EnvironmentSettings, Gate, ImageSetting, Package, PathFilter, Service,
    ServiceNetwork, Start, Task, Test, Variable,
    build::{ACCESSORIES_MAX, PATHS_MAX},
    dockerfile, image_ports,
    interpolate::names_address,
    paths::{read_dependencies, read_globs},
    read::{Marks, Section, Value},
    variables,
};

/// The largest file that is read, in bytes.
pub const FILE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of services in a pipeline file.
const SERVICES_MAX: usize = 64;
/// Maximum number of tasks in a pipeline file.
const TASKS_MAX: usize = 64;
/// Maximum number of environments in a pipeline file.
pub(super) const ENVIRONMENTS_MAX: usize = 64;
/// Maximum number of caches in a pipeline file.
pub const CACHES_MAX: usize = 16;

/// A parsed `swell.toml`: how a repository is built, run and rolled out.
///
/// The JSON form has the same structure as the file. The MessagePack form is a single binary value
/// that always uses named fields, regardless of how the enclosing message is encoded. That lets
/// older and newer versions read it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(default, remote = "Self")]
#[schemars(deny_unknown_fields)]
pub struct PipelineFile {
    /// Globs of the files that start a build when they change. Default: every file.
    pub paths: Vec<String>,
    /// Globs of files to ignore. A push that changes only these files does not start a build.
    pub paths_ignore: Vec<String>,
    /// Paths of other pipeline files in the repository. A push that affects one of those files'
    /// pipelines also starts a build of this one.
    pub depends_on: Vec<String>,
    /// Globs of the tags whose push starts a build, such as `["v*"]`. The file of the tagged commit
    /// counts, and `paths` does not apply. Default: only the tags in an environment's `auto_tags`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    /// The first phase of a build, and the settings that apply to all phases.
    pub build: Build,
    /// Files that are kept from one build to the next.
    pub cache: Vec<Cache>,
    /// The second phase of a build. Without this section, the phase is skipped.
    #[schemars(with = "Test")]
    pub test: Option<Test>,
    /// The third phase of a build. Without this section, the phase is skipped.
    #[schemars(with = "Package")]
    pub package: Option<Package>,
    /// The long-running programs of the release, by name.
    #[schemars(with = "BTreeMap<String, Service>")]
    pub service: BTreeMap<ServiceName, Service>,
    /// Databases and caches beside the application, by name. Each has one instance, which deploys
    /// and rollbacks leave alone. The keys are those of a service, except `instances`, `start` and
    /// `proxy`. By default, its first port is probed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<String, Service>")]
    pub accessory: BTreeMap<ServiceName, Service>,
    /// Commands that run to completion: before or after a rollout, on a schedule, or on request.
    pub task: BTreeMap<String, Task>,
    /// Settings that differ between environments, by environment name.
    #[schemars(with = "BTreeMap<String, EnvironmentSettings>")]
    pub environment: BTreeMap<EnvironmentName, EnvironmentSettings>,
    /// Settings for rollouts, by environment name.
    #[schemars(with = "BTreeMap<String, Deploy>")]
    pub deploy: BTreeMap<EnvironmentName, Deploy>,
    #[serde(skip)]
    pub(super) marks: Marks,
}

impl PipelineFile {
    pub(crate) fn read(root: &Section<'_>) -> Self {
        let caches = |value: Value<'_>| {
            let items = value.items("a list of tables: write `[[cache]]`", CACHES_MAX)?;
            Some(items.into_iter().filter_map(Cache::read).collect())
        };

        let own_build = root.get("build").filter(Value::is_table).and_then(|it| it.section());
        let has_built_image = own_build.is_some_and(|build| build.get("dockerfile").is_some());

        // Only a private network has the names of accessories.
        let accessory: BTreeMap<ServiceName, Service> =
            read_all(root, "accessory", ACCESSORIES_MAX, |value| {
                Service::read_accessory(value, has_built_image)
            });
        let network = (!accessory.is_empty()).then_some(ServiceNetwork::Private);
        let mut service: BTreeMap<ServiceName, Service> =
            read_all(root, "service", SERVICES_MAX, |value| {
                Service::read(value, network, has_built_image)
            });

        image_ports::spare_workers(&mut service);

        let are_built = service.values().chain(accessory.values()).any(|one| one.build.is_some());
        let build =
            root.or("build", Build::default_if(are_built), |value| Build::read(value, are_built));
        if has_built_image || are_built {
            dockerfile::report_unused_sections(root);
        }

        let file = Self {
            paths: root.or("paths", Vec::new(), |value| read_globs(&value, PATHS_MAX)),
            paths_ignore: root
                .or("paths_ignore", Vec::new(), |value| read_globs(&value, PATHS_MAX)),
            depends_on: root
                .or("depends_on", Vec::new(), |value| read_dependencies(&value, PATHS_MAX)),
            tags: root.or("tags", Vec::new(), crate::tags::read_patterns),
            build,
            cache: root.or("cache", Vec::new(), caches),
            test: root.opt("test", Test::read),
            package: root.opt("package", Package::read),
            service,
            accessory,
            task: read_all(root, "task", TASKS_MAX, Task::read)
                .into_iter()
                .map(|(name, task): (PortName, _)| (name.to_string(), task))
                .collect(),
            environment: read_all(root, "environment", ENVIRONMENTS_MAX, EnvironmentSettings::read),
            deploy: read_all(root, "deploy", ENVIRONMENTS_MAX, Deploy::read),
            marks: Marks::default(),
        };
        root.report_unknown();
        file
    }

    /// Returns the filter that decides which pushes are built.
    pub fn path_filter(&self) -> PathFilter {
        PathFilter::new(&self.paths, &self.paths_ignore)
    }

    /// Whether a push of `tag`, a short name such as `v1.2.0`, starts a build.
    pub fn builds_tag(&self, tag: &str) -> bool {
        crate::tags::matches(&self.tags, tag)
            || self.deploy.values().any(|deploy| deploy.deploys_tag(tag))
    }

    /// Returns the settings of rollouts to `environment`: its section, or the defaults.
    pub fn deploy_to(&self, environment: &EnvironmentName) -> Deploy {
        self.deploy.get(environment).cloned().unwrap_or_default()
    }

    /// The service that the HTTP gate `gate` checks. This is the service that the gate names, or
    /// else the only service that speaks HTTP.
    pub fn service_of(&self, gate: &Gate) -> Option<&ServiceName> {
        let is_meant = |name: &ServiceName| gate.service.as_ref().is_none_or(|named| named == name);
        let mut speaking =
            self.service.iter().filter(|(name, service)| service.speaks_http() && is_meant(name));
        let (name, _) = speaking.next()?;
        speaking.next().is_none().then_some(name)
    }

    /// The service whose settings `task` inherits. This is the service that the task names, or else
    /// the first service that speaks HTTP, or else the first service.
    pub fn service_of_task<'f>(&'f self, task: &'f Task) -> Option<&'f ServiceName> {
        let speaking =
            self.service.iter().find(|(_, service)| service.speaks_http()).map(|(name, _)| name);
        task.service.as_ref().or(speaking).or(self.service.keys().next())
    }

    /// Describes how `task` runs in `environment`, in the form of a service. The task inherits its
    /// service's settings except the ports, and adds its own command, variables and secrets.
    /// Variables that refer to a port are left out.
    pub fn task_as_service(&self, task: &Task, environment: &EnvironmentName) -> Service {
        let mut service = self
            .service_of_task(task)
            .and_then(|name| self.service.get(name))
            .cloned()
            .unwrap_or_else(|| self.bare_service());
        service.env.extend(
            self.environment.get(environment).into_iter().flat_map(|settings| settings.env.clone()),
        );

        let has_port = |text: &str| {
            variables(text).is_ok_and(|all| all.iter().any(|one| matches!(one, Variable::Port(_))))
        };
        service.env.retain(|name, text| !has_port(text) && !task.secrets.contains_key(name));
        service.secrets.retain(|name, _| !task.env.contains_key(name));
        service.env.extend(task.env.clone());
        service.secrets.extend(task.secrets.clone());
        Service {
            command: task.command.clone(),
            args: task.args.clone(),
            files: None,
            ports: BTreeMap::new(),
            publish: Default::default(),
            health: Default::default(),
            proxy: Default::default(),
            instances: None,
            backup: Default::default(),
            ..service
        }
    }

    /// What a task inherits in a file without services.
    fn bare_service(&self) -> Service {
        let Some(built) = &self.build.pinned else { return Service::default() };
        Service {
            pinned: Some(built.image.clone()),
            network: ServiceNetwork::Private,
            inherits: vec![ImageSetting::User, ImageSetting::StopSignal],
            ..Service::default()
        }
    }

    /// Whether a build of the file produces something to deploy. That is so if the file packages
    /// files or builds an image, or if every service has an image.
    pub fn can_be_built(&self) -> bool {
        self.package.is_some()
            || self.builds_images()
            || self.programs().next().is_some()
                && self.programs().all(|service| service.image.is_some())
    }

    /// The services, and then the accessories.
    pub fn programs(&self) -> impl Iterator<Item = &Service> {
        self.service.values().chain(self.accessory.values())
    }

    /// The services, and then the accessories, each with its name.
    pub fn named_programs(&self) -> impl Iterator<Item = (&ServiceName, &Service)> {
        self.service.iter().chain(&self.accessory)
    }

    /// The services that users can reach. Those that are known to speak HTTP come first, and among
    /// them `web`.
    pub fn public_services(&self) -> impl Iterator<Item = &ServiceName> {
        let is_public =
            |service: &Service| service.traffic_port().is_some() && !service.proxy.internal;
        let mut public = Vec::from_iter(self.service.iter().filter(|(_, one)| is_public(one)));
        public.sort_by_key(|(name, service)| (!service.speaks_http(), name.as_str() != "web"));
        public.into_iter().map(|(name, _)| name)
    }

    /// Whether instances in `environment` are told a public address, and so depend on it.
    pub fn uses_address(&self, environment: &EnvironmentName) -> bool {
        let shared = self.environment.get(environment).into_iter().flat_map(|it| it.env.values());
        self.service.values().flat_map(Service::texts).chain(shared).any(|text| names_address(text))
    }

    /// The layers of the services' images and of the image of `[build]`. A layer that several share
    /// appears several times.
    pub fn layers(&self) -> impl Iterator<Item = &Layer> {
        self.service
            .values()
            .filter_map(|service| service.pinned.as_ref())
            .chain(self.build.pinned.iter().map(|built| &built.image))
            .flat_map(|image| &image.layers)
    }

    /// Whether any service stops its old instance before the new one starts.
    pub fn starts_in_place(&self) -> bool {
        self.service.values().any(|service| service.start == Start::InPlace)
    }

    /// Returns the variables of `service` in `environment`, before `${…}` is expanded. Those of the
    /// environment override the service's own.
    pub fn env_of(
        &self,
        service: &ServiceName,
        environment: &EnvironmentName,
    ) -> BTreeMap<String, String> {
        let mut env =
            self.service.get(service).map(|service| service.env.clone()).unwrap_or_default();
        if let Some(settings) = self.environment.get(environment) {
            env.extend(settings.env.clone());
        }
        env
    }
}

/// Reads the sections `[kind.NAME]`.
fn read_all<K: std::str::FromStr<Err: std::fmt::Display> + Ord, T>(
    root: &Section<'_>,
    kind: &str,
    most: usize,
    read: impl Fn(Value<'_>) -> Option<T>,
) -> BTreeMap<K, T> {
    let entries = root.opt(kind, |value| value.entries::<K>(most)).unwrap_or_default();
    entries.into_iter().filter_map(|(name, value)| Some((name, read(value)?))).collect()
}

impl Serialize for PipelineFile {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            return Self::serialize(self, serializer);
        }
        let mut bytes = Vec::new();
        Self::serialize(self, &mut rmp_serde::Serializer::new(&mut bytes).with_struct_map())
            .map_err(serde::ser::Error::custom)?;
        serializer.serialize_bytes(&bytes)
    }
}

impl<'de> Deserialize<'de> for PipelineFile {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            return Self::deserialize(deserializer);
        }
        deserializer.deserialize_bytes(PackedVisitor)
    }
}

struct PackedVisitor;

impl de::Visitor<'_> for PackedVisitor {
    type Value = PipelineFile;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a packed pipeline file")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<PipelineFile, E> {
        PipelineFile::deserialize(&mut rmp_serde::Deserializer::from_read_ref(bytes))
            .map_err(E::custom)
    }
}
