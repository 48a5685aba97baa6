//! The accessories that `[test]` lists, which run empty beside the test phase. This module knows
//! nothing about environments, so none of their secrets or data can reach a test.
//!
//! - `inputs`: checks them, and finds their images
//! - `start`: starts their containers, and connects the script; `ready`: waits for their probes
//! - `end`: stops them after the script, and explains an exit
//!
//! Each accessory has a shim of its own, which outlives the runner as that of a phase does. A
//! restarted runner leaves the accessories running if the script has started. Otherwise nothing has
//! used them yet, so it replaces them, and needs neither their passwords nor their network.

mod end;
mod inputs;
mod ready;
mod start;

use crate::{phase_outcome::cut, run::Stop};
use swell_records::build::{AttemptEnd, BuildFailure, Phase};
use swell_values::ids::ServiceName;

/// Fails the build because of the accessory `name`. `what` continues the sentence.
fn failed(phase: Phase, name: &str, what: &str, hint: &str, output: String) -> Stop {
    Stop::End(AttemptEnd::Failed(BuildFailure {
        phase,
        reason: format!("accessory {name} {what}"),
        hint: hint.to_owned(),
        output: cut(output),
    }))
}

/// Blames the accessory `name` for a failure of code that is shared with Dockerfiles.
fn blame(stop: Stop, name: &ServiceName) -> Stop {
    let Stop::End(AttemptEnd::Failed(failure)) = stop else { return stop };
    let hint = if failure.hint == crate::dockerfile::CORRECT_IT {
        format!("correct [accessory.{name}], and push again")
    } else {
        failure.hint
    };
    let what = format!("cannot be prepared: {}", failure.reason);
    failed(Phase::Test, name.as_str(), &what, &hint, failure.output)
}
