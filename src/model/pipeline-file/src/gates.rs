//! The key `gates` of `[deploy.NAME]`: HTTP checks, Prometheus queries and commands that a release
//! must pass.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use swell_values::{
    ids::{EnvironmentName, ReleaseId, ServiceName},
    units::{BasisPoints, Millis},
};

use crate::{
    Thousandths,
    command::read_command,
    health::read_path,
    read::{Section, Value},
    written_forms,
};

/// Maximum length of a query, in bytes. The limit exists because verdicts quote the query.
const QUERY_BYTES_MAX: usize = 2000;

/// Maximum number of values that a comparison reads for each release.
const POINTS_MAX: u64 = 20;

/// A check that runs during every bake. A gate has exactly one of `http`, `prometheus` and
/// `command`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema, Default)]
#[serde(default)]
#[schemars(deny_unknown_fields)]
pub struct Gate {
    /// A path that the leader requests from the new instances, ten times a second. A status from
    /// 200 to 399 counts as a success.
    #[schemars(with = "String")]
    pub http: Option<String>,
    /// The service whose instances get the `http` requests, or whose settings `command` runs with.
    /// Default: the service that speaks HTTP.
    #[schemars(with = "String")]
    pub service: Option<ServiceName>,
    /// The share of the `http` requests that must succeed. Default: 100%.
    #[schemars(with = "written_forms::ShareText")]
    pub success: Option<BasisPoints>,
    /// A PromQL query that returns one number. `${release}`, `${pipeline}` and `${environment}` are
    /// expanded.
    #[schemars(with = "String")]
    pub prometheus: Option<String>,
    /// The query's value must be less than this number.
    #[schemars(with = "written_forms::Number")]
    pub below: Option<Thousandths>,
    /// The query's value must be greater than this number.
    #[schemars(with = "written_forms::Number")]
    pub above: Option<Thousandths>,
    /// Runs the query for both releases, and compares their values over the bake.
    #[schemars(with = "Compare")]
    pub compare: Option<Compare>,
    /// A command from the release that must exit with status 0. It runs once in each bake, as an
    /// idempotent task.
    pub command: Vec<String>,
    /// What happens when the gate fails. Default: "pause" with `compare`, otherwise "rollback".
    #[schemars(with = "OnFailure")]
    pub on_failure: Option<OnFailure>,
}

/// How the new release's values must compare with those of the old release.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Compare {
    /// The gate fails when the new release's values are clearly higher, by a factor of 1.2 or more.
    NotHigher,
    /// The gate fails when the new release's values are clearly lower, by a factor of 1.2 or more.
    NotLower,
}

/// Effect of a gate that fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum OnFailure {
    /// The rollout rolls back.
    Rollback,
    /// Traffic returns to the old release, and the rollout pauses until a person decides.
    Pause,
}

/// What a gate checks, with the settings that only this kind has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GateCheck<'a> {
    /// The share `success` of the requests for `path` succeeds.
    Http { path: &'a str, success: BasisPoints },
    /// The value of the gate's query stays within these bounds.
    Bound { below: Option<Thousandths>, above: Option<Thousandths> },
    /// The values of the gate's query are no worse than for the old release.
    Comparison(Compare),
    /// This command succeeds.
    Command(&'a [String]),
}

impl Gate {
    /// The kind of the gate. Match on this, so that the compiler finds each place that a new kind
    /// must handle.
    pub fn check(&self) -> GateCheck<'_> {
        if let Some(path) = &self.http {
            GateCheck::Http { path, success: self.success.unwrap_or(BasisPoints::ALL) }
        } else if let Some(compare) = self.compare {
            GateCheck::Comparison(compare)
        } else if self.prometheus.is_some() {
            GateCheck::Bound { below: self.below, above: self.above }
        } else {
            GateCheck::Command(&self.command)
        }
    }

    /// The effect of a failure, with the default applied. A comparison only pauses by default,
    /// because correlated samples can make it fail a good release.
    pub fn on_failure(&self) -> OnFailure {
        self.on_failure.unwrap_or(if self.compare.is_some() {
            OnFailure::Pause
        } else {
            OnFailure::Rollback
        })
    }

    /// The Prometheus query about `release` in `environment`. Empty for an HTTP gate.
    pub fn query(&self, release: &ReleaseId, environment: &EnvironmentName) -> String {
        let query = self.prometheus.as_deref().unwrap_or_default();
        let query = query
            .replace("${release}", &release.to_string())
            .replace("${pipeline}", release.pipeline.as_str());
        query.replace("${environment}", environment.as_str())
    }

    /// Whether `value` is within `below` and `above`.
    pub fn allows(&self, value: f64) -> bool {
        self.below.is_none_or(|bound| value < bound.as_f64())
            && self.above.is_none_or(|bound| value > bound.as_f64())
    }

    /// The time between two values of a comparison during `bake`. It is at least the longest range
    /// in the query, so that the windows of two values never overlap.
    pub fn window(&self, bake: Millis) -> Millis {
        let ranges = self.prometheus.iter().flat_map(|query| query.split('[').skip(1));
        let longest = ranges
            .filter_map(|rest| rest.split([']', ':']).next()?.trim().parse::<Millis>().ok())
            .max();
        longest.unwrap_or_default().max(Millis(bake.0 / POINTS_MAX)).max(Millis::from_secs(1))
    }

    pub(super) fn read(value: Value<'_>) -> Option<Self> {
        let section = value.section()?;
        let number =
            |value: Value<'_>| value.decimal(Thousandths(0), Thousandths::whole(1_000_000_000_000));
        let comparisons = [("not-higher", Compare::NotHigher), ("not-lower", Compare::NotLower)];
        let effects = [("rollback", OnFailure::Rollback), ("pause", OnFailure::Pause)];
        let gate = Self {
            http: section.opt("http", read_path),
            service: section.opt("service", |value| value.parsed(r#""web""#)),
            success: section.opt("success", |value| value.share()),
            prometheus: section.opt("prometheus", read_query),
            below: section.opt("below", number),
            above: section.opt("above", number),
            compare: section.opt("compare", |value| value.word(&comparisons)),
            command: section.or("command", Vec::new(), |value| read_command(&value)),
            on_failure: section.opt("on_failure", |value| value.word(&effects)),
        };

        gate.report_contradiction(&section);
        section.finish();
        Some(gate)
    }

    /// Reports keys that contradict each other. It checks which keys are present rather than their
    /// parsed values, so that a key with a bad value is not also reported as missing.
    fn report_contradiction(&self, section: &Section<'_>) {
        let has = |key: &str| section.get(key).is_some();
        let has_bound = has("below") || has("above");
        let (problem, help) =
            if ["http", "prometheus", "command"].into_iter().filter(|key| has(key)).count() != 1 {
                (
                    "must have exactly one of `http`, `prometheus` and `command`",
                    "write each check as a gate of its own",
                )
            } else if has("command") && (has_bound || has("compare") || has("success")) {
                (
                    "is a command gate, which takes no `below`, `above`, `compare` or `success`",
                    "remove that key",
                )
            } else if has("http") && (has_bound || has("compare")) {
                (
                    "is an HTTP gate, which takes no `below`, `above` or `compare`",
                    "write { http = \"/health\", success = \"99%\" }",
                )
            } else if has("prometheus") && (has("success") || has("service")) {
                ("is a Prometheus gate, which takes no `success` or `service`", "remove that key")
            } else if has("prometheus") && has_bound == has("compare") {
                (
                    "needs either a bound (`below`, `above`) or `compare`",
                    "write { prometheus = \"queue_depth\", below = 1000 }",
                )
            } else if self.below.zip(self.above).is_some_and(|(below, above)| below <= above) {
                (
                    "can never pass, because no value is within its bounds",
                    "let `below` be greater than `above`",
                )
            } else if self.compare.is_some()
                && self.prometheus.as_ref().is_some_and(|query| !query.contains("${release}"))
            {
                (
                    "compares two releases, but its query names none",
                    "add the label release=\"${release}\" to the query",
                )
            } else {
                return;
            };

        section.report(
            "contradiction",
            format!("`{}` {problem}", section.path),
            Some(help.to_owned()),
        );
    }
}

fn read_query(value: Value<'_>) -> Option<String> {
    let query = value.text(r#""max(queue_depth)""#)?;
    // `${1}` refers to a capture group of `label_replace`.
    let mut names = query.split("${").skip(1).filter_map(|rest| rest.split('}').next());
    let is_known = |name: &str| {
        ["release", "pipeline", "environment"].contains(&name) || name.parse::<u8>().is_ok()
    };
    if let Some(name) = names.find(|name| !is_known(name)) {
        let help = Some("a query can use ${release}, ${pipeline} and ${environment}".to_owned());
        value.report("bad_variable", format!("`${{{name}}}` is not a variable of a query"), help);
        return None;
    }

    if query.len() > QUERY_BYTES_MAX {
        let help = Some("move a part of it into a recording rule".to_owned());
        value.report(
            "bad_value",
            format!("the query is longer than {QUERY_BYTES_MAX} bytes"),
            help,
        );
        return None;
    }
    Some(query)
}
