//! The last commands of a history, in a form that a person can read after a failure.

use std::{collections::VecDeque, fmt::Write as _};

use swell_records::{
    command::{Action, Command},
    event::Event,
    fleet::{FleetAction, observation::TargetReports},
    rejection::Rejection,
    restore::Consent,
};
use swell_rules::context::Applied;

/// Number of commands that are kept, unless the environment variable `TRACE` is set.
const COMMANDS: usize = 30;
const COMMAND_CHARS: usize = 260;

pub struct Trace {
    entries: VecDeque<(u64, Command, Result<Vec<Event>, Rejection>)>,
    /// Number of commands to keep.
    pub length: usize,
}

impl Default for Trace {
    fn default() -> Self {
        Self { entries: VecDeque::new(), length: COMMANDS }
    }
}

impl Trace {
    pub fn push(&mut self, index: u64, command: Command, outcome: &Result<Applied, Rejection>) {
        if self.entries.len() == self.length {
            self.entries.pop_front();
        }
        let outcome = match outcome {
            Ok(applied) if self.length > COMMANDS => Ok(applied.events.clone()),
            Ok(_) => Ok(Vec::new()),
            Err(rejection) => Err(rejection.clone()),
        };
        self.entries.push_back((index, command, outcome));
    }

    /// The rejection of the last command, if it was rejected.
    pub fn last_rejection(&self) -> Option<&Rejection> {
        self.entries.back()?.2.as_ref().err()
    }

    /// One line for each command, with its rejection. In a longer trace than usual, each line also
    /// has the command's events. Each report gets a line of its own.
    pub fn lines(&self) -> String {
        let mut text = String::new();
        for (index, Command { principal, action, .. }, outcome) in &self.entries {
            if let Action::Fleet(FleetAction::RecordReports { targets }) = action {
                targets.iter().for_each(|said| write_reports(&mut text, *index, said));
                continue;
            }

            let action = shorten(&format!("{action:?}"));
            write!(text, "{index} {}: {action:.COMMAND_CHARS$}", principal.name).unwrap();
            match outcome {
                Ok(events) => events.iter().for_each(|event| write_event(&mut text, event)),
                Err(rejection) => write!(text, " REJECTED: {rejection}").unwrap(),
            }
            text.push('\n');
        }
        text
    }
}

fn write_event(text: &mut String, event: &Event) {
    let to = event.to.as_deref().unwrap_or_default();
    write!(text, " [{} {} {to}]", event.subject, event.kind).unwrap();
}

fn write_reports(text: &mut String, index: u64, said: &TargetReports) {
    for report in &said.reports {
        let release = report.release.as_ref().map_or(0, |release| release.number);
        let serving = if report.serving { "serving" } else { "down" };
        write!(text, "{index} target {}: {}@{release}", said.target, report.deployment_id())
            .unwrap();
        write!(text, " {:?} {serving} by {:?}:", report.progress, report.assigned_by).unwrap();
        for one in &report.instances {
            write!(text, " {}@{}={:?}", one.service, one.release.number, one.state).unwrap();
        }
        text.push('\n');
    }
}

/// Takes the names of wrapper types out of a value's `Debug` form.
pub fn shorten(debug: &str) -> String {
    let noise = [
        "RoaringBitmap",
        "DeploymentId ",
        "ReleaseId ",
        "PipelineName",
        "EnvironmentName",
        "ServiceName",
        "TargetName",
        "RolloutId",
        "\"",
    ];
    let debug = debug.replace(&format!(", consent: {:?}", Consent::default()), "");
    noise.into_iter().fold(debug, |text, word| text.replace(word, ""))
}
