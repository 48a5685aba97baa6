//! The sections `[build]`, `[[cache]]`, `[test]` and `[package]`, which define the phases of a
//! build.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{PortName, ServiceName},
    image::ImageName,
    units::{ByteSize, Millis},
};

use crate::{
    BuiltImage, DESTINATIONS_MAX, Destination, ImageBuild, Thousandths, dockerfile,
    paths::glob,
    quantities::exact_size,
    read::{Section, Value},
    written_forms,
};

/// Maximum number of secrets that one phase or service may name.
pub(super) const SECRETS_MAX: usize = 64;
/// Maximum number of variables in one `env` table.
pub(super) const ENV_MAX: usize = 256;
/// Maximum number of entries in one list of paths.
pub(super) const PATHS_MAX: usize = 256;
/// Maximum number of accessories in a pipeline file.
pub(super) const ACCESSORIES_MAX: usize = 16;
/// Maximum build timeout: one week.
const TIMEOUT_MAX: Millis = Millis::from_secs(7 * 24 * 3600);

/// `[build]`: the first phase of a build, and the settings that apply to all phases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct Build {
    /// The root file system that every phase runs on.
    pub image: Image,
    /// The shell script of the build phase. Without a script, the phase is skipped.
    #[schemars(with = "String")]
    pub run: Option<String>,
    /// Path of a Dockerfile in the repository. The build phase then builds an image, which the
    /// services without `image` or `build` run. A Dockerfile, here or in a service, excludes `run`,
    /// `image`, `env`, `[[cache]]` and `[package]`, and makes "packages" the default of `network`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub dockerfile: Option<String>,
    /// The directory of the repository from which the Dockerfile copies files. Default: the
    /// repository's root.
    #[serde(skip_serializing_if = "dockerfile::is_root")]
    pub context: String,
    /// The stage of the Dockerfile to build. Default: the last one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub target: Option<String>,
    /// Values for the Dockerfile's `ARG` instructions. `${commit}` is expanded.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub args: BTreeMap<String, String>,
    /// The image that `dockerfile` gave for a release. A pipeline file cannot set this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(skip)]
    pub pinned: Option<BuiltImage>,
    /// The release's other [products](crate::Product). A pipeline file cannot set this field.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(skip)]
    pub pinned_others: BTreeMap<String, BuiltImage>,
    /// Environment variables that are set in every phase.
    pub env: BTreeMap<String, String>,
    /// Number of CPUs that each phase may use, such as 2.0 (0.1 to 1024).
    #[schemars(with = "written_forms::Number")]
    pub cpu: Thousandths,
    /// Memory that each phase may use, such as "4GiB" (16MiB to 16TiB).
    #[serde(with = "exact_size")]
    #[schemars(with = "written_forms::SizeText")]
    pub memory: ByteSize,
    /// Size of the workspace, such as "20GiB" (16MiB to 64TiB).
    #[serde(with = "exact_size")]
    #[schemars(with = "written_forms::SizeText")]
    pub disk: ByteSize,
    /// Time limit for all phases together, such as "30m" (1s to 7d).
    #[schemars(with = "written_forms::DurationText")]
    pub timeout: Millis,
    /// Network access for every phase: "none", "packages" for the package hosts that the cluster's
    /// administrator allows, or a list of host:port, which may also contain "packages".
    pub network: Network,
    /// Whether the checkout includes all earlier commits and their tags, which `git describe`
    /// needs. A build with history never reuses an earlier artifact.
    pub history: bool,
    /// Names of the secrets that the build phase gets, as read-only files under /run/secrets. A
    /// Dockerfile gets them only through `RUN --mount=type=secret,id=NAME`.
    pub secrets: Vec<String>,
}

impl Default for Build {
    fn default() -> Self {
        Self {
            image: Image::Host,
            run: None,
            dockerfile: None,
            context: dockerfile::ROOT.to_owned(),
            target: None,
            args: BTreeMap::new(),
            pinned: None,
            pinned_others: BTreeMap::new(),
            env: BTreeMap::new(),
            cpu: Thousandths::whole(1),
            memory: ByteSize(2 << 30),
            disk: ByteSize(10 << 30),
            timeout: Millis::from_secs(30 * 60),
            network: Network::None,
            history: false,
            secrets: Vec::new(),
        }
    }
}

impl Build {
    /// The image that the section itself builds.
    pub fn image_build(&self) -> Option<ImageBuild> {
        Some(ImageBuild {
            dockerfile: self.dockerfile.clone()?,
            context: self.context.clone(),
            target: self.target.clone(),
            args: self.args.clone(),
        })
    }

    /// The defaults of a file that builds Dockerfiles, or of one that does not.
    pub(super) fn default_if(builds_images: bool) -> Self {
        let network = if builds_images { Network::Packages(Vec::new()) } else { Network::None };
        Self { network, ..Self::default() }
    }

    pub(super) fn read(value: Value<'_>, services_are_built: bool) -> Option<Self> {
        let section = value.section()?;
        let default = Self::default_if(services_are_built || section.get("dockerfile").is_some());
        dockerfile::report_unused_build_keys(&section, services_are_built);

        let build = Self {
            image: section.or("image", default.image, |value| {
                value.parsed::<ImageName>(r#""host""#).map(|name| name.to_string().into())
            }),
            run: section.opt("run", |value| value.text(r#""make""#)),
            dockerfile: section.opt("dockerfile", dockerfile::read_file_path),
            context: section
                .or("context", default.context, |value| dockerfile::read_path(&value, r#""api""#)),
            target: section.opt("target", |value| value.text(r#""production""#)),
            args: section.or("args", default.args, dockerfile::read_args),
            pinned: None,
            pinned_others: BTreeMap::new(),
            env: read_env(&section),
            cpu: section.or("cpu", default.cpu, |value| {
                value.decimal(Thousandths(100), Thousandths::whole(1024))
            }),
            memory: section.or("memory", default.memory, |value| {
                value.size(ByteSize(16 << 20), ByteSize(16 << 40))
            }),
            disk: section.or("disk", default.disk, |value| {
                value.size(ByteSize(16 << 20), ByteSize(64 << 40))
            }),
            timeout: section.or("timeout", default.timeout, |value| {
                value.duration(Millis::from_secs(1), TIMEOUT_MAX)
            }),
            network: section.or("network", default.network, Network::read),
            history: section.or("history", false, |value| value.boolean()),
            secrets: read_secret_names(&section),
        };
        section.finish();
        Some(build)
    }
}

/// Root file system of a build.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(from = "String", into = "String")]
pub enum Image {
    /// The runner's own system, read-only.
    #[default]
    Host,
    /// An imported OCI image, by name or by `sha256:` digest.
    Oci(String),
}

impl From<String> for Image {
    fn from(text: String) -> Self {
        if text == "host" { Self::Host } else { Self::Oci(text) }
    }
}

impl From<Image> for String {
    fn from(image: Image) -> Self {
        match image {
            Image::Host => "host".to_owned(),
            Image::Oci(name) => name,
        }
    }
}

/// Network access of a phase.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Default)]
#[serde(try_from = "NetworkAsWritten", into = "NetworkAsWritten")]
pub enum Network {
    /// No access, not even to the runner's loopback interface.
    #[default]
    None,
    /// Access to these `host:port` only.
    Allow(Vec<Destination>),
    /// Access to the cluster's package hosts, and to these `host:port`.
    Packages(Vec<Destination>),
}

/// The word that means the cluster's package hosts.
const PACKAGES: &str = "packages";

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum NetworkAsWritten {
    Word(String),
    Hosts(Vec<String>),
}

impl TryFrom<NetworkAsWritten> for Network {
    type Error = String;

    fn try_from(written: NetworkAsWritten) -> Result<Self, String> {
        match written {
            NetworkAsWritten::Word(word) if word == "none" => Ok(Self::None),
            NetworkAsWritten::Word(word) if word == PACKAGES => Ok(Self::Packages(Vec::new())),
            NetworkAsWritten::Word(word) => Err(format!(
                "`{word}` is not a network setting: write \"none\", \"packages\" or a list of \
                 host:port"
            )),
            NetworkAsWritten::Hosts(items) => {
                let hosts = items.iter().filter(|item| *item != PACKAGES).map(|item| item.parse());
                let hosts = hosts.collect::<Result<Vec<Destination>, String>>()?;
                let has_packages = hosts.len() < items.len();
                Ok(if has_packages { Self::Packages(hosts) } else { Self::Allow(hosts) })
            }
        }
    }
}

impl From<Network> for NetworkAsWritten {
    fn from(network: Network) -> Self {
        let hosts = network.hosts().iter().map(ToString::to_string);
        match &network {
            Network::None => Self::Word("none".to_owned()),
            Network::Allow(_) => Self::Hosts(hosts.collect()),
            Network::Packages(more) if more.is_empty() => Self::Word(PACKAGES.to_owned()),
            Network::Packages(_) => {
                Self::Hosts([PACKAGES.to_owned()].into_iter().chain(hosts).collect())
            }
        }
    }
}

impl Network {
    /// The hosts that the file itself lists.
    pub fn hosts(&self) -> &[Destination] {
        match self {
            Self::None => &[],
            Self::Allow(hosts) | Self::Packages(hosts) => hosts,
        }
    }

    fn read(value: Value<'_>) -> Option<Self> {
        if !value.is_list() {
            let has_packages = value.word(&[("none", false), (PACKAGES, true)])?;
            return Some(if has_packages { Self::Packages(Vec::new()) } else { Self::None });
        }
        let mut hosts = Vec::new();
        let mut has_packages = false;
        for item in value.items(r#""none", "packages" or a list of host:port"#, DESTINATIONS_MAX)? {
            let text = item.text(r#""registry.example.com:443""#)?;
            match text.parse::<Destination>() {
                _ if text == PACKAGES => has_packages = true,
                Ok(host) if hosts.contains(&host) => {}
                Ok(host) => hosts.push(host),
                Err(message) => {
                    let help = Some("write a host name or address and a port, such as \"registry.example.com:443\"".to_owned());
                    item.report("bad_value", message, help);
                    return None;
                }
            }
        }
        if has_packages {
            return Some(Self::Packages(hosts));
        }
        Some(if hosts.is_empty() { Self::None } else { Self::Allow(hosts) })
    }
}

/// `[[cache]]`: files that are kept from one build to the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Cache {
    /// Files, directories or globs in the commit, such as lock files. Their content forms the
    /// cache's key.
    pub key: Vec<String>,
    /// Files and directories to keep, relative to the workspace.
    pub paths: Vec<String>,
}

impl Cache {
    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let paths = |value: Value<'_>, allows_globs: bool| {
            let plain = |path: String| {
                path.split('/')
                    .filter(|part| !matches!(*part, "" | "."))
                    .collect::<Vec<_>>()
                    .join("/")
            };
            let paths: Vec<_> = read_relative_paths(&value, r#"["node_modules"]"#)?
                .into_iter()
                .map(plain)
                .collect();
            let is_usable = |path: &String| {
                if allows_globs { glob(path).is_ok() } else { !path.contains(['*', '~', '$']) }
            };

            if let Some(path) = paths.iter().find(|path| path.is_empty() || !is_usable(path)) {
                let help = "name files or directories below the workspace; `~` and variables are not expanded, and globs only in `key`";
                value.report(
                    "bad_value",
                    format!("`./{path}` is not allowed in `{}`", value.path),
                    Some(help.to_owned()),
                );
            }

            if paths.is_empty() {
                value.report("bad_value", format!("`{}` names no file", value.path), None);
            }
            Some(paths)
        };

        let cache = Self {
            key: section.required("key", r#"["package-lock.json"]"#, |value| paths(value, true)),
            paths: section.required("paths", r#"["node_modules"]"#, |value| paths(value, false)),
        };
        section.finish();
        Some(cache)
    }
}

/// `[test]`: the second phase of a build. If its script fails, the build fails.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Test {
    /// The shell script of the test phase.
    pub run: String,
    /// Globs that match the JUnit report files, relative to the workspace.
    #[serde(default)]
    pub reports: Vec<String>,
    /// Environment variables for this phase, in addition to those of `[build]`.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Names of the secrets that this phase gets, as read-only files under /run/secrets.
    #[serde(default)]
    pub secrets: Vec<String>,
    /// The service in whose built image the script runs. Default: the image of `build.dockerfile`,
    /// or else the only built image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub service: Option<ServiceName>,
    /// Accessories that start empty beside this phase, such as `["db"]`. The script reaches them by
    /// name. Each of their secrets has a throwaway value, and never that of an environment.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub accessories: Vec<ServiceName>,
}

impl Test {
    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let test = Self {
            run: section.required("run", r#""make check""#, |value| value.text(r#""make check""#)),
            reports: section
                .or("reports", Vec::new(), |value| read_relative_paths(&value, r#"["out/*.xml"]"#)),
            env: read_env(&section),
            secrets: read_secret_names(&section),
            service: section.opt("service", |value| value.parsed(r#""api""#)),
            accessories: section.or("accessories", Vec::new(), |value| {
                let items = value.items(r#"a list of names such as ["db"]"#, ACCESSORIES_MAX)?;
                items.iter().map(|item| item.parsed(r#""db""#)).collect()
            }),
        };
        section.finish();
        Some(test)
    }
}

/// `[package]`: the third phase of a build. The files that its script leaves in `$OUT` become the
/// artifact.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct Package {
    /// The shell script of the package phase.
    pub run: String,
    /// Environment variables for this phase, in addition to those of `[build]`.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    /// Names of the secrets that this phase gets, as read-only files under /run/secrets.
    #[serde(default)]
    pub secrets: Vec<String>,
}

impl Package {
    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let example = r#""make install prefix=$OUT""#;
        let package = Self {
            run: section.required("run", example, |value| value.text(example)),
            env: read_env(&section),
            secrets: read_secret_names(&section),
        };
        section.finish();
        Some(package)
    }
}

/// Name of an environment variable, by the rules of POSIX.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct VariableName(pub String);

impl std::str::FromStr for VariableName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_start = |c: char| c.is_ascii_alphabetic() || c == '_';
        let is_name = text.starts_with(is_start)
            && text.len() <= 128
            && text.chars().all(|c| is_start(c) || c.is_ascii_digit());
        let error = || {
            format!(
                "`{text}` is not a variable's name: letters, digits and `_`, not beginning with a digit"
            )
        };
        if is_name { Ok(Self(text.to_owned())) } else { Err(error()) }
    }
}

/// Reads `env = { NAME = "value" }`.
pub(super) fn read_env(section: &Section<'_>) -> BTreeMap<String, String> {
    let entries =
        section.opt("env", |value| value.entries::<VariableName>(ENV_MAX)).unwrap_or_default();
    entries.into_iter().filter_map(|(name, value)| Some((name.0, value.any_text()?))).collect()
}

/// Reads the name of a secret.
pub(super) fn read_secret_name(value: &Value<'_>) -> Option<String> {
    let name = value.text(r#""npm_token""#)?;
    if name.parse::<PortName>().is_ok() {
        return Some(name);
    }
    let message = format!(
        "`{name}` is not a secret's name: up to 63 of `a-z 0-9 - _ .`, beginning with a letter or a digit"
    );
    let help = "write the name of a secret, never its value";
    value.report("bad_name", message, Some(help.to_owned()));
    None
}

/// Reads `secrets = ["name"]`.
fn read_secret_names(section: &Section<'_>) -> Vec<String> {
    let items = section.opt("secrets", |value| {
        value.items(r#"a list of names such as ["npm_token"]"#, SECRETS_MAX)
    });
    items.unwrap_or_default().iter().filter_map(read_secret_name).collect()
}

/// Reads paths or globs within the workspace.
fn read_relative_paths(value: &Value<'_>, example: &str) -> Option<Vec<String>> {
    let items = value.items(&format!("a list of paths such as {example}"), PATHS_MAX)?;
    let mut paths = Vec::new();
    for item in items {
        let path = item.text(example)?;
        if path.starts_with('/') || path.split('/').any(|part| part == "..") {
            item.report(
                "bad_value",
                format!("`{path}` leads out of the workspace"),
                Some("write it relative to the workspace".into()),
            );
            return None;
        }
        paths.push(path);
    }
    Some(paths)
}
