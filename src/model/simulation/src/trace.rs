//! The last commands and the last state of a history, for a person to read after a failure.

use std::{collections::VecDeque, fmt::Write as _};

use swell_records::{
    command::{Action, Command},
    event::Event,
    fleet::{Environment, FleetAction, Target, observation::TargetReports},
    rejection::Rejection,
    restore::Consent,
    rollout::Deployment,
    tables::{MemoryTables, key},
};
use swell_rules::context::Applied;

use crate::{agent::Agent, history::History};

/// Number of commands that are kept, unless the environment variable `TRACE` is set.
const COMMANDS: usize = 30;
const COMMAND_CHARS: usize = 260;

type Outcome = Result<Vec<Event>, Rejection>;

pub struct Trace {
    entries: VecDeque<(u64, Command, Outcome)>,
    /// What people did outside the cluster, each with the log index of the command before it.
    remarks: Vec<(u64, String)>,
    /// Number of commands to keep.
    pub length: usize,
}

impl Default for Trace {
    fn default() -> Self {
        Self { entries: VecDeque::new(), remarks: Vec::new(), length: COMMANDS }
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

    /// Adds a line after the last command.
    pub fn remark(&mut self, text: String) {
        self.remarks.push((self.entries.back().map_or(0, |(index, ..)| *index), text));
    }

    /// The rejection of the last command, if it was rejected.
    pub fn last_rejection(&self) -> Option<&Rejection> {
        self.entries.back()?.2.as_ref().err()
    }

    /// One line for each command, with its rejection. In a longer trace than usual, each line also
    /// has the command's events. Each report gets a line of its own.
    pub fn lines(&self) -> String {
        let mut text = String::new();
        for (index, command, outcome) in &self.entries {
            write_command(&mut text, *index, command, outcome);
            for (_, remark) in self.remarks.iter().filter(|(after, _)| after == index) {
                writeln!(text, "{index} # {}", shorten(remark)).unwrap();
            }
        }
        text
    }
}

fn write_command(text: &mut String, index: u64, command: &Command, outcome: &Outcome) {
    if let Action::Fleet(FleetAction::RecordReports { targets }) = &command.action {
        return targets.iter().for_each(|said| write_reports(text, index, said));
    }

    let action = shorten(&format!("{:?}", command.action));
    write!(text, "{index} {}: {action:.COMMAND_CHARS$}", command.principal.name).unwrap();
    match outcome {
        Ok(events) => events.iter().for_each(|event| write_event(text, event)),
        Err(rejection) => write!(text, " REJECTED: {rejection}").unwrap(),
    }
    text.push('\n');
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
        ", why: None",
        ", if_plan: None",
        ", force: false",
        "skips_bakes: false, ",
        "lifts_hold: false, ",
        "migration: None, ",
        "allows_empty_data: false, ",
        "\"",
    ];
    let debug = debug.replace(&format!(", consent: {:?}", Consent::default()), "");
    noise.into_iter().fold(debug, |text, word| text.replace(word, ""))
}

impl History {
    /// The machines and the deployments as they are now, with a line for each.
    pub fn summary(&self) -> String {
        let tables = &self.world.tables;
        let mut text = String::new();
        for Environment { name, selector, .. } in tables.records() {
            writeln!(text, "= {name} selects {selector:?}: {:?}", self.members(name)).unwrap();
        }
        for agent in &self.agents {
            writeln!(text, "= {}", describe_machine(tables, agent)).unwrap();
        }
        for deployment in tables.records::<Deployment>() {
            let Deployment { stable, retained, fence, keepers, placement, detached, .. } =
                deployment;
            let id = deployment.id();
            write!(text, "= {id} stable {stable:?} retained {retained:?} {fence:?}").unwrap();
            writeln!(text, " keepers {keepers:?} {:?}", self.ledger.homes.get(&id)).unwrap();
            writeln!(text, "= {id} {placement:?}\n= {id} {detached:?}").unwrap();
        }
        shorten(&text)
    }
}

fn describe_machine(tables: &MemoryTables, agent: &Agent) -> String {
    let target = agent.target.and_then(|index| tables.find::<Target>(&key(index)));
    let facts = [
        ("gone", agent.is_gone),
        ("without a session", agent.session.is_none()),
        ("cordoned", target.is_some_and(|target| target.cordoned.is_some())),
        ("drained", target.is_some_and(|target| target.is_drained)),
    ];
    let facts = Vec::from_iter(facts.iter().filter(|(_, holds)| *holds).map(|(fact, _)| fact));
    let rows = agent.disk.keys().filter(|id| agent.has_rows(id)).map(ToString::to_string);
    let target = target.map(|target| (target.index, &target.info.labels));
    format!("{} is {target:?} {facts:?}, with rows of {:?}", agent.name, Vec::from_iter(rows))
}
