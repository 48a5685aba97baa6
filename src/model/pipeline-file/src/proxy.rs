//! The section `[service.NAME.proxy]`, which says how gateways treat a service's requests.

use std::{collections::BTreeSet, fmt, str::FromStr};

use globset::GlobSet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{IdError, PipelineName, TeamName},
    units::Millis,
};

use crate::{
    paths::{glob, glob_set},
    read::Value,
    written_forms,
};

/// Maximum number of globs in `assets`, and maximum length of each. Gateways match them against
/// paths that anybody can send.
const ASSET_GLOBS_MAX: usize = 16;
const ASSET_GLOB_BYTES_MAX: usize = 128;

/// Maximum number of pipelines in `callers`.
const CALLERS_MAX: usize = 128;

/// How gateways treat the service's requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct ProxySettings {
    /// Whether the gateway buffers request and response bodies, so that a slow client cannot occupy
    /// a worker. Turn it off if the service must read an upload while it arrives.
    pub buffering: bool,
    /// Globs for the paths of files whose name changes with their content, such as
    /// `["/assets/**"]`. If one release lacks such a file, the gateway asks the other running
    /// release. An empty list turns this off. Default: scripts, style sheets, fonts and wasm with a
    /// hash in their path.
    #[schemars(with = "Vec<String>")]
    pub assets: Option<Vec<String>>,
    /// Whether all requests of a user go to the same instance. Socket.IO needs this, and so do
    /// sessions that are kept in memory.
    pub affinity: bool,
    /// Whether the gateway compresses text responses with gzip.
    pub compression: bool,
    /// Other pipelines that may call the service as `SERVICE.PIPELINE.swell.internal`, from private
    /// networks in the same environment. Write "shop" for a pipeline of your own team, and
    /// "retail/shop" for one of the team `retail`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub callers: BTreeSet<Caller>,
    /// Whether gateways hide the service from the public, whatever domain leads to it. Default:
    /// true if the service has `callers`, otherwise false.
    pub internal: bool,
    /// How long the gateway waits for the service to begin its response, or to go on with it, such
    /// as "5m" (1s to 1d). A gateway grants at most its `response_timeout_max`. Default: the
    /// gateway's `response_timeout`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "written_forms::DurationText")]
    pub timeout: Option<Millis>,
}

impl Default for ProxySettings {
    fn default() -> Self {
        Self {
            buffering: true,
            assets: None,
            affinity: false,
            compression: false,
            callers: BTreeSet::new(),
            internal: false,
            timeout: None,
        }
    }
}

impl ProxySettings {
    /// Whether every key has its default. Such settings are neither stored nor sent.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The settings for releases that serve users side by side, given from oldest to newest.
    ///
    /// A gateway needs the settings before it chooses a release. Each switch therefore takes the
    /// position in which all of the releases work. The newest release names the assets.
    pub fn shared_by<'s>(releases: impl IntoIterator<Item = &'s Self>) -> Self {
        let merge = |older: Self, newer: Self| Self {
            buffering: older.buffering && newer.buffering,
            assets: newer.assets,
            affinity: older.affinity || newer.affinity,
            compression: older.compression && newer.compression,
            callers: newer.callers,
            internal: older.internal || newer.internal,
            timeout: older.timeout.max(newer.timeout),
        };
        releases.into_iter().cloned().reduce(merge).unwrap_or_default()
    }

    /// Only the keys that say who may reach the service.
    pub fn access(&self) -> Self {
        Self { callers: self.callers.clone(), internal: self.internal, ..Self::default() }
    }

    /// Compiles `assets`. `None` if the key is not set.
    pub fn asset_globs(&self) -> Option<AssetGlobs> {
        let globs = self.assets.as_ref()?;
        Some(AssetGlobs(glob_set(globs).ok().flatten()))
    }

    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let default = Self::default();
        let callers = section.or("callers", BTreeSet::new(), read_callers);
        let settings = Self {
            buffering: section.or("buffering", default.buffering, |value| value.boolean()),
            assets: section.opt("assets", read_assets),
            affinity: section.or("affinity", default.affinity, |value| value.boolean()),
            compression: section.or("compression", default.compression, |value| value.boolean()),
            internal: section.or("internal", !callers.is_empty(), |value| value.boolean()),
            timeout: section.opt("timeout", |value| {
                value.duration(Millis::from_secs(1), Millis::from_secs(24 * 3600))
            }),
            callers,
        };
        section.finish();
        Some(settings)
    }
}

/// A pipeline that may call a service. It always includes a team, so that no other team gains
/// access by taking the pipeline's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Caller {
    /// `None` for the team of the called service.
    pub team: Option<TeamName>,
    pub pipeline: PipelineName,
}

impl FromStr for Caller {
    type Err = IdError;

    fn from_str(text: &str) -> Result<Self, IdError> {
        Ok(match text.split_once('/') {
            Some((team, name)) => Self { team: Some(team.parse()?), pipeline: name.parse()? },
            None => Self { team: None, pipeline: text.parse()? },
        })
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.team {
            Some(team) => write!(f, "{team}/{}", self.pipeline),
            None => write!(f, "{}", self.pipeline),
        }
    }
}

impl TryFrom<String> for Caller {
    type Error = IdError;

    fn try_from(text: String) -> Result<Self, IdError> {
        text.parse()
    }
}

impl From<Caller> for String {
    fn from(caller: Caller) -> Self {
        caller.to_string()
    }
}

fn read_callers(value: Value<'_>) -> Option<BTreeSet<Caller>> {
    let items = value.items(r#"a list of pipelines such as ["shop"]"#, CALLERS_MAX)?;
    items.iter().map(|item| item.parsed::<Caller>(r#""shop""#)).collect()
}

/// The compiled globs of [`ProxySettings::assets`].
#[derive(Debug, Clone)]
pub struct AssetGlobs(Option<GlobSet>);

impl AssetGlobs {
    /// Whether a request's `path`, without its query, matches one of the globs.
    pub fn matches(&self, path: &str) -> bool {
        self.0.as_ref().is_some_and(|globs| globs.is_match(path))
    }
}

fn read_assets(value: Value<'_>) -> Option<Vec<String>> {
    let items = value.items(r#"a list of globs such as ["/assets/**"]"#, ASSET_GLOBS_MAX)?;
    items.iter().map(read_asset_glob).collect()
}

fn read_asset_glob(item: &Value<'_>) -> Option<String> {
    let text = item.text(r#""/assets/**""#)?;
    let problem = if text.len() > ASSET_GLOB_BYTES_MAX {
        format!("is longer than {ASSET_GLOB_BYTES_MAX} bytes")
    } else if let Err(error) = glob(&text) {
        format!("is not a glob: {error}")
    } else if !text.starts_with('/') {
        "does not begin with `/`".to_owned()
    } else if text.ends_with('/') || !text.contains(['*', '?', '[', '{']) {
        "does not match files with changing names".to_owned()
    } else {
        return Some(text);
    };

    let help = r#"write a glob such as "/assets/**""#.to_owned();
    item.report("bad_glob", format!("`{text:.80}` {problem}"), Some(help));
    None
}
