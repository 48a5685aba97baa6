//! Holds the simulation to every kind of command. A new command fails the test until a history
//! applies it, or [`NOT_SIMULATED`] says why none does.

use std::{
    collections::BTreeSet,
    fmt::{self, Write as _},
};

use swell_records::command::Action;

/// The kinds of commands that no history applies, with the reason. A name without a dot covers
/// all commands of its group. **This list may only shrink.**
const NOT_SIMULATED: &[(&str, &[&str])] = &[
    (
        "`identities` simulates these over ten years, and they change nothing that runs",
        &["Identity", "Server", "Token"],
    ),
    ("they decide who may act, which the recorded matrix of access tests", &["Person", "Team"]),
    (
        "they come before a build is requested, and need real git",
        &["Repository", "Trigger", "Pipeline.SkipPush"],
    ),
    (
        "they describe a runner or an attempt, and change no build's outcome",
        &[
            "Cache",
            "Build.RecordFacts",
            "Fleet.RegisterRunner",
            "Fleet.EditRunner",
            "Fleet.RemoveRunner",
        ],
    ),
    (
        "they need the content store",
        &["Archive", "Artifact.Abandon", "Artifact.RecordLevel", "Cluster.ArchiveEvents"],
    ),
    (
        "simulated gateways are not registered, and terminate no TLS",
        &[
            "Certificate",
            "Domain.Keep",
            "Domain.RecordFrontend",
            "Fleet.RegisterGateway",
            "Fleet.RecordGatewayPresence",
            "Fleet.RemoveGateway",
            "Fleet.ForgetGateways",
        ],
    ),
    (
        "they only record something for the status and for notifications",
        &[
            "Cluster.ExportSealKey",
            "Cluster.RecordActorFailure",
            "Cluster.RecordBackupSchedule",
            "Cluster.RecordConditions",
            "Cluster.RecordNotified",
            "Fleet.RecordVersion",
        ],
    ),
    (
        "it follows from the rate of users' requests, which is not simulated",
        &["Rollout.ShortenBake"],
    ),
];

/// The names that commands had in version 0.2.0. Serde lists them beside the present ones.
const FORMER_NAMES: [&str; 1] = ["Rollout.RefitBake"];

/// The group and the name of a command, such as `Rollout.Abort`.
pub fn kind_of(action: &Action) -> String {
    let mut start = Start(String::new());
    // The error only says that the rest was not formatted.
    write!(start, "{action:?}").ok();
    let mut words = start.0.split(|letter: char| !letter.is_alphanumeric());
    let group = words.next().unwrap();
    match action {
        Action::Flag(_) | Action::AllowDataLoss(_) => group.to_owned(),
        _ => format!("{group}.{}", words.next().unwrap()),
    }
}

/// Takes the first three pieces that `Debug` writes: the group, a bracket and the name.
struct Start(String);

impl fmt::Write for Start {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let has_name = self.0.split_once('(').is_some_and(|(_, name)| !name.is_empty());
        if has_name {
            return Err(fmt::Error);
        }
        self.0.push_str(text);
        Ok(())
    }
}

/// Every kind of command, as serde names the variants when it meets an unknown one.
fn all_kinds() -> BTreeSet<String> {
    let mut kinds = BTreeSet::new();
    for group in variants_expected_in("\"?\"") {
        let names = variants_expected_in(&format!("{{\"{group}\": \"?\"}}"));
        if names.is_empty() || group == "AllowDataLoss" {
            kinds.insert(group);
        } else {
            kinds.extend(names.iter().map(|name| format!("{group}.{name}")));
        }
    }
    kinds.retain(|kind| !FORMER_NAMES.contains(&kind.as_str()));
    kinds
}

fn variants_expected_in(json: &str) -> Vec<String> {
    let error = serde_json::from_str::<Action>(json).unwrap_err().to_string();
    let Some(expected) = error.strip_prefix("unknown variant `?`") else { return Vec::new() };
    expected.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

fn is_excused(kind: &str) -> bool {
    let group = kind.split('.').next().unwrap();
    let mut names = NOT_SIMULATED.iter().flat_map(|(_, names)| *names);
    names.any(|name| *name == kind || *name == group)
}

/// The kinds that are neither among `applied` nor excused.
pub fn never_applied(applied: &BTreeSet<String>) -> Vec<String> {
    let mut kinds = Vec::from_iter(all_kinds());
    kinds.retain(|kind| !applied.contains(kind) && !is_excused(kind));
    kinds
}

/// The kinds among `applied` that no longer need their excuse.
pub fn needlessly_excused(applied: &BTreeSet<String>) -> Vec<&String> {
    applied.iter().filter(|kind| is_excused(kind)).collect()
}
