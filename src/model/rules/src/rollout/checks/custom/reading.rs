//! The interface that every measured gate implements.

use swell_pipeline_file::{Gate, OnFailure};
use swell_records::rollout::{RolloutHead, Verdict};
use swell_values::units::Millis;

use crate::rollout::checks::conclusion::{Conclusion, OVERTIME};

/// What has been measured for a gate so far.
pub(super) trait Reading {
    /// The verdict, if it is due. Missing data must never pass: a gate that has none at the end of
    /// its overtime is inconclusive.
    fn conclude(&self, gate: &RunningGate<'_>) -> Option<Conclusion>;
}

/// A gate whose step has been watched for `elapsed`.
pub(super) struct RunningGate<'a> {
    pub rollout: &'a RolloutHead,
    pub settings: &'a Gate,
    pub elapsed: Millis,
}

impl RunningGate<'_> {
    /// Whether the step has lasted as long as it must.
    pub fn is_over(&self) -> bool {
        self.elapsed >= self.rollout.step_duration()
    }

    /// Whether the overtime has ended too.
    pub fn is_late(&self) -> bool {
        self.elapsed.0 >= self.rollout.step_duration().0 + OVERTIME.0
    }

    /// The verdict on a release that does not meet the gate.
    pub fn failure(&self) -> Verdict {
        match self.settings.on_failure() {
            OnFailure::Pause => Verdict::Suspect,
            OnFailure::Rollback => Verdict::Fail,
        }
    }
}
