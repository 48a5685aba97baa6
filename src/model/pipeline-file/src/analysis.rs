//! The keys `analysis` and `sticky` of `[deploy.NAME]`, which configure how a release is judged
//! from its users' requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Thousandths, read::Value, written_forms};

/// `analysis = { … }`: compares the traffic of the new release with that of the old one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct Analysis {
    /// The rule that compares the two releases.
    pub judge: Judge,
    /// The increase in errors that the judge must detect, given as a multiple of the old release's
    /// error rate (1.1 to 1000). Default: 2.
    #[schemars(with = "written_forms::Number")]
    pub error_rate: Thousandths,
    /// The increase in latency that the judge must detect, given as a multiple of the old release's
    /// latency (1.1 to 1000). Default: 1.5.
    #[schemars(with = "written_forms::Number")]
    pub p99: Thousandths,
    /// Whether a failing verdict rolls the release back, or is only recorded.
    pub mode: AnalysisMode,
    /// What happens when a bake had too few requests to judge the release, or when the errors of
    /// both releases jumped.
    pub inconclusive: Inconclusive,
    /// What happens when the new release needs much more CPU time for each request, or its memory
    /// keeps growing. Default: "warn".
    #[serde(skip_serializing_if = "Resources::is_default")]
    pub resources: Resources,
}

impl Default for Analysis {
    fn default() -> Self {
        Self {
            judge: Judge::Sequential,
            error_rate: Thousandths::whole(2),
            p99: Thousandths(1500),
            mode: AnalysisMode::Enforce,
            inconclusive: Inconclusive::Proceed,
            resources: Resources::Warn,
        }
    }
}

impl Analysis {
    /// The two ratios, in the form that the judge expects.
    pub fn limits(&self) -> swell_analysis::Limits {
        swell_analysis::Limits { error_rate: self.error_rate.0 as u32, p99: self.p99.0 as u32 }
    }

    /// A key that asks for a pause.
    fn pausing_key(&self) -> Option<&'static str> {
        if self.inconclusive == Inconclusive::Pause {
            return Some("inconclusive");
        }
        (self.resources == Resources::Pause).then_some("resources")
    }

    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let default = Self::default();
        let judges = [("sequential", Judge::Sequential), ("threshold", Judge::Threshold)];
        let modes = [("enforce", AnalysisMode::Enforce), ("shadow", AnalysisMode::Shadow)];
        let endings = [("proceed", Inconclusive::Proceed), ("pause", Inconclusive::Pause)];
        let reactions = [("warn", Resources::Warn), ("pause", Resources::Pause)];
        let ratio = |value: Value<'_>| value.decimal(Thousandths(1100), Thousandths::whole(1000));
        let analysis = Self {
            judge: section.or("judge", default.judge, |value| value.word(&judges)),
            error_rate: section.or("error_rate", default.error_rate, ratio),
            p99: section.or("p99", default.p99, ratio),
            mode: section.or("mode", default.mode, |value| value.word(&modes)),
            inconclusive: section
                .or("inconclusive", default.inconclusive, |value| value.word(&endings)),
            resources: section.or("resources", default.resources, |value| value.word(&reactions)),
        };

        if analysis.mode == AnalysisMode::Shadow
            && let Some(key) = analysis.pausing_key()
        {
            let message =
                format!("`{}` is in shadow mode, which never pauses a rollout", section.path);
            section.report("contradiction", message, Some(format!("remove `{key}` or `mode`")));
        }
        section.finish();
        Some(analysis)
    }
}

/// The rule that compares two releases.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Judge {
    /// A sequential test. It can fail a release at any time during the bake without raising the
    /// false-alarm rate.
    Sequential,
    /// Compares the ratios once, at the end of the bake.
    Threshold,
}

/// Effect of a failing verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum AnalysisMode {
    /// The rollout rolls back.
    Enforce,
    /// The verdict is recorded and changes nothing.
    Shadow,
}

/// What follows a bake with too few requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Inconclusive {
    /// The rollout continues, and reports that the release was not judged.
    Proceed,
    /// The rollout pauses until a person decides.
    Pause,
}

/// What follows when the new release uses much more CPU time, or ever more memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Resources {
    /// The rollout continues, with a warning and a notification.
    Warn,
    /// The rollout pauses until a person decides.
    Pause,
}

impl Resources {
    fn is_default(&self) -> bool {
        *self == Self::Warn
    }
}

/// How a user is identified, so that all of the user's requests go to the same release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Sticky {
    /// Identifies users by the request header with this name.
    Header(String),
    /// Identifies users by the application's cookie with this name.
    Cookie(String),
    /// Identifies users by the client's IP address.
    Address,
    /// Does not identify users. Every request counts as a separate user.
    None,
}

impl Sticky {
    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let help = Some(
            r#"write { header = "x-user-id" }, { cookie = "session" }, "address" or "none""#
                .to_owned(),
        );
        if value.is_text() {
            let word = value.text(r#""address""#)?;
            let sticky = [("address", Self::Address), ("none", Self::None)]
                .into_iter()
                .find(|(known, _)| *known == word);
            if sticky.is_none() {
                value.report("bad_value", format!("`{word}` is not a way to identify users"), help);
            }
            return sticky.map(|(_, sticky)| sticky);
        }

        let section = value.section()?;
        let token = |value: Value<'_>| {
            let name = value.text(r#""x-user-id""#)?;
            if name.len() <= 128
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "!#$%&'*+-.^_`|~".contains(c))
            {
                return Some(name);
            }
            let help = Some(r#"write one such as "x-user-id""#.to_owned());
            value.report(
                "bad_value",
                format!("`{name}` is not the name of a header or a cookie"),
                help,
            );
            None
        };

        if section.get("header").is_some() == section.get("cookie").is_some() {
            section.report(
                "contradiction",
                format!("`{}` must be exactly one of header and cookie", section.path),
                help,
            );
        }

        let header = section.opt("header", token);
        let cookie = section.opt("cookie", token);
        section.finish();
        header.map(Self::Header).or(cookie.map(Self::Cookie))
    }
}
