//! The kinds of gates that a rollout must pass.

use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

/// A condition that a release must meet. The variants up to `Bake` are the main gate of a
/// [`Step`]. The others are checks that run within a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[derive(IntoStaticStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Gate {
    /// In a switch: all targets have fetched the release.
    Fetch,
    /// In a switch: the old release's workers and scheduled jobs have stopped.
    StopWorkers,
    /// In a switch: the old release has stopped, and gateways hold its requests.
    Hold,
    /// The `before` task succeeds. No target has changed yet.
    Before,
    /// The `after` task succeeds.
    After,
    /// The wave's targets become healthy within the deadline, except for the allowed number of
    /// failures.
    Convergence,
    /// The targets stay healthy while HTTP gates check them, before they get more traffic.
    Check,
    /// The targets stay healthy for the duration of the bake.
    Bake,
    /// The new release serves its users as well as the old one does.
    Analysis,
    /// The HTTP gate at this index in the `gates` of the pipeline file.
    Http(u8),
    /// The Prometheus gate at this index in the `gates` of the pipeline file.
    Prometheus(u8),
    /// The command gate at this index in the `gates` of the pipeline file.
    Command(u8),
}

impl Gate {
    /// The stable name.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether the step comes before any target gets the release.
    pub const fn is_preparation(self) -> bool {
        matches!(self, Gate::Fetch | Gate::StopWorkers | Gate::Hold | Gate::Before)
    }

    /// Whether the run of a task decides this gate.
    pub const fn is_task(self) -> bool {
        matches!(self, Gate::Before | Gate::After | Gate::Command(_))
    }

    /// The gate's index in the `gates` of the pipeline file, for HTTP and Prometheus gates, whose
    /// requests the leader sends.
    pub const fn place(self) -> Option<u8> {
        if let Gate::Http(place) | Gate::Prometheus(place) = self { Some(place) } else { None }
    }
}
