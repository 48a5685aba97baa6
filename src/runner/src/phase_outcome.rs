//! Interprets the exit of a phase: whether the build or the infrastructure is at fault, with a
//! reason and a hint. Pure.

use swell_records::build::{AttemptEnd, BuildFailure, LossReason, OUTPUT_BYTES_MAX, Phase};
use swell_sandbox::shim::{ExitRecord, Outcome};
use swell_values::units::{ByteSize, Millis};
use swell_wire::{
    build::caps::BuildLimits,
    cause::{end_with_causes, first_cause},
};

/// Maximum characters of a script that are quoted in a message.
const SCRIPT_CHARS_MAX: usize = 60;

/// How much of the end of a failed phase's output is searched for the cause, in bytes.
pub(super) const SEARCHED_BYTES: usize = 64 << 10;

/// What programs print when they do not trust the authority of a host's certificate.
const UNTRUSTED: [&str; 5] = [
    "CERTIFICATE_VERIFY_FAILED",
    "self-signed certificate in certificate chain",
    "SELF_SIGNED_CERT_IN_CHAIN",
    "unable to get local issuer certificate",
    "certificate signed by unknown authority",
];

/// What programs print when they cannot look up or reach any host.
const NO_NETWORK: [&str; 6] = [
    "Could not resolve host",
    "Temporary failure in name resolution",
    "Temporary failure resolving",
    "Network is unreachable",
    "network is unreachable",
    "EAI_AGAIN",
];

/// What GNU tar prints when it fails to restore an owner.
const TAR_OWNER: &str = "Cannot change ownership to uid";

/// The hint for an archive whose owner a container lacks.
pub(super) const TAR_OWNER_HINT: &str = "a build has users and groups with ids up to 65534, and an \
    archive has a larger one: unpack it with `tar --no-same-owner`";

/// What pip and npm print before the output of a program that failed. That output has the cause.
const HEADINGS: [&str; 4] = [
    "error: subprocess-exited-with-error",
    "npm error code ",
    "npm error path ",
    "npm error command ",
];

/// The script and the limits of a phase.
#[derive(Debug, Clone, Copy)]
pub(super) struct PhaseInput<'a> {
    pub phase: Phase,
    pub script: &'a str,
    pub memory: ByteSize,
    /// The timeout of the whole attempt.
    pub timeout: Millis,
}

/// The reason why a phase was ended early, if it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum EndedBy {
    /// The phase exited on its own, or hit one of its limits.
    Itself,
    /// The attempt was canceled.
    Cancel,
    /// The runner's own disk was about to be full.
    RunnerDisk,
    /// Something other than the runner asked the phase's shim to stop.
    External,
}

/// The space that a phase ran out of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shortage {
    /// The attempt's disk is full. The value is its size.
    Disk(ByteSize),
    /// The attempt's disk has no free inodes. The value is its number of inodes.
    Inodes(u64),
    /// The runner had less disk space than it granted.
    RunnerDisk,
}

impl Shortage {
    /// The result of an attempt in which `writer` ran out of this kind of space.
    pub fn end(self, phase: Phase, writer: &str, output: String) -> AttemptEnd {
        let (reason, hint) = match self {
            Self::RunnerDisk => {
                return lost(format!("the runner's disk is full: {writer} ran out of space"));
            }
            Self::Disk(size) => (
                format!("{writer} ran out of disk: it needs more than the {size} of [build].disk"),
                DISK_HINT,
            ),
            Self::Inodes(inodes) => (
                format!(
                    "{writer} ran out of inodes: its disk holds {inodes} files, directories and links"
                ),
                "make fewer files, or raise [build].disk: it has an inode for each 4KiB, up to the runner's `build_inodes_max`",
            ),
        };

        AttemptEnd::Failed(BuildFailure {
            phase,
            reason,
            hint: hint.to_owned(),
            output: cut(output),
        })
    }
}

/// The hint for a build that is too large for its disk.
pub(super) const DISK_HINT: &str =
    "write less, or raise [build].disk, up to the runner's `build_disk_max`";

/// One log line for each limit at which a build gets less than it requested.
pub(super) fn capped(asked: BuildLimits, granted: BuildLimits) -> Vec<String> {
    let shown = |BuildLimits { resources, disk, timeout }| {
        let cpu = f64::from(resources.cpu_millis) / 1000.0;
        [cpu.to_string(), resources.memory.to_string(), disk.to_string(), timeout.to_string()]
    };
    let limits =
        ["cpu", "memory", "disk", "timeout"].into_iter().zip(shown(asked)).zip(shown(granted));
    let line = |((key, asked), granted)| {
        format!("[build].{key} is {asked}, but this runner gives {granted} (`build_{key}_max`)")
    };
    limits.filter(|((_, asked), granted)| asked != granted).map(line).collect()
}

/// Whether the attempt goes on after a phase.
pub(super) fn ended_well(exit: &ExitRecord, ended_by: EndedBy) -> bool {
    matches!(ended_by, EndedBy::Itself | EndedBy::External) && exit.succeeded()
}

/// The result of the attempt after a phase has exited, or `None` if the attempt continues. `output`
/// is the tail of the phase's output if the phase failed.
pub(super) fn phase_outcome(
    input: PhaseInput<'_>,
    exit: &ExitRecord,
    ended_by: EndedBy,
    shortage: Option<Shortage>,
    output: String,
) -> Option<AttemptEnd> {
    if ended_well(exit, ended_by) {
        return None;
    }
    let script = as_subject(input.script);
    if ended_by == EndedBy::Cancel {
        return Some(AttemptEnd::Canceled);
    }

    let shortage =
        if ended_by == EndedBy::RunnerDisk { Some(Shortage::RunnerDisk) } else { shortage };
    if !exit.oom_killed
        && let Some(shortage) = shortage
    {
        return Some(shortage.end(input.phase, &script, output));
    }

    let besides = if exit.ran_out_of_pids {
        "; it had run out of processes and threads (the runner's `build_pids_max`)"
    } else {
        ""
    };
    let hint = hint_of_exit(&exit.outcome, input.phase, &output);
    let failure = |reason: String, hint: &str| BuildFailure {
        phase: input.phase,
        reason: reason + besides,
        hint: hint.to_owned(),
        output: cut(output),
    };

    if ended_by == EndedBy::External {
        return Some(lost(format!(
            "{script} was stopped by a signal from outside the runner, and {}",
            how_it_ended(&exit.outcome)
        )));
    }
    if let Outcome::Failed(why) = &exit.outcome {
        return Some(lost(format!(
            "{script} could not be started: {}: {}; {}",
            why.what, why.why, why.way_out
        )));
    }

    if exit.timed_out {
        return Some(AttemptEnd::TimedOut(failure(timed_out(input), TIMEOUT_HINT)));
    }
    if exit.oom_killed {
        let peak = exit
            .memory_peak_bytes
            .map_or_else(String::new, |peak| format!(", peak {}", ByteSize(peak)));
        let reason = format!("{script} was killed: out of memory (limit {}{peak})", input.memory);
        return Some(AttemptEnd::Failed(failure(
            reason,
            "use less memory, such as fewer parallel jobs, or raise [build].memory, up to the runner's `build_memory_max`",
        )));
    }

    Some(AttemptEnd::Failed(failure(format!("{script} {}", how_it_ended(&exit.outcome)), &hint)))
}

/// The hint for a script that failed by itself. The caller adds the hosts that were refused.
fn hint_of_exit(outcome: &Outcome, phase: Phase, output: &str) -> String {
    let general = match (outcome, phase) {
        (Outcome::Exited(126 | 127), _) => {
            "a command was not found or cannot be executed: install it in the image, or correct its name"
        }
        (Outcome::Signaled(_), _) => "the phase's last output says more",
        (_, Phase::Test) => "a test failed: the phase's last output says which",
        _ if has_unknown_id(output, &[TAR_OWNER]) => TAR_OWNER_HINT,
        _ if has_unknown_id(output, &["chown", "chgrp", "ownership"]) => {
            "a build has users and groups with ids up to 65534, and a file was given to a larger one: choose a smaller id"
        }
        // A build without any network is refused by the kernel, which records no host.
        _ if NO_NETWORK.iter().any(|words| output.contains(words)) => {
            "it tried to use the network: a build reaches only the hosts that [build].network lists"
        }
        _ if UNTRUSTED.iter().any(|words| output.contains(words)) => {
            "it does not trust a host's certificate: if your site has its own authority, name it in the runner's [network].ca_file"
        }
        _ => match first_cause(&without_headings(output)) {
            Some(cause) => return format!("its output says: {cause}"),
            None => "the phase's last output says why",
        },
    };
    general.to_owned()
}

fn without_headings(output: &str) -> String {
    let is_heading = |line: &&str| HEADINGS.iter().any(|heading| line.contains(heading));
    output.split_inclusive('\n').filter(|line| !is_heading(line)).collect()
}

/// Whether a line with one of `words` has the kernel's answer to an id that the container lacks.
fn has_unknown_id(output: &str, words: &[&str]) -> bool {
    let is_refused = |line: &&str| line.to_ascii_lowercase().contains("invalid argument");
    output.lines().filter(is_refused).any(|line| words.iter().any(|word| line.contains(word)))
}

/// The result of an attempt that was lost through a fault of the infrastructure.
fn lost(reason: String) -> AttemptEnd {
    AttemptEnd::Lost(LossReason::Reported(reason))
}

const TIMEOUT_HINT: &str = "speed up the build, or raise [build].timeout, which covers all phases \
 together, up to the runner's `build_timeout_max`";

/// The result of an attempt that had no time left to start a phase.
pub(super) fn no_time_left(input: PhaseInput<'_>) -> AttemptEnd {
    let reason = timed_out(input);
    let hint = TIMEOUT_HINT.to_owned();
    AttemptEnd::TimedOut(BuildFailure { phase: input.phase, reason, hint, output: String::new() })
}

/// The result of an attempt whose checkout used up its timeout.
pub(super) fn checkout_timed_out(timeout: Millis) -> AttemptEnd {
    let reason = format!("the checkout was not done after the {timeout} of [build].timeout");
    let hint = TIMEOUT_HINT.to_owned();
    AttemptEnd::TimedOut(BuildFailure {
        phase: Phase::Checkout,
        reason,
        hint,
        output: String::new(),
    })
}

fn timed_out(input: PhaseInput<'_>) -> String {
    format!(
        "{} was not done after the {} of [build].timeout",
        as_subject(input.script),
        input.timeout
    )
}

pub(super) fn how_it_ended(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Exited(code) => format!("ended with exit code {code}"),
        Outcome::Signaled(number) => match nix::sys::signal::Signal::try_from(*number) {
            Ok(signal) => format!("was killed by {signal}"),
            Err(_) => format!("was killed by signal {number}"),
        },
        Outcome::Failed(failure) => format!("could not be started: {}", failure.why),
    }
}

/// The exit code for a phase's record. A signal counts as 128 plus its number.
pub(super) fn exit_code(outcome: &Outcome) -> Option<i32> {
    match outcome {
        Outcome::Exited(code) => Some(*code),
        Outcome::Signaled(number) => Some(128 + number),
        Outcome::Failed(_) => None,
    }
}

/// Names a script that failed. If lines before the quoted one are left out, one of those may be at
/// fault, so the quoted line must not get the blame.
fn as_subject(script: &str) -> String {
    let quoted = in_a_sentence(script);
    if quoted.starts_with("`…") { format!("the script with {quoted}") } else { quoted }
}

/// Quotes a script for a message, by its first command that does some work. The lines that
/// `swell init` puts before the project's commands would make all scripts look alike.
pub(super) fn in_a_sentence(script: &str) -> String {
    let is_command = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let lines: Vec<&str> = script.lines().map(str::trim).filter(is_command).collect();
    let start = lines.iter().position(|line| !only_prepares(line)).unwrap_or(0);
    let first = lines.get(start).copied().unwrap_or_default();
    let is_cut = lines.len() > start + 1 || first.chars().count() > SCRIPT_CHARS_MAX;
    let shown: String = first.chars().take(SCRIPT_CHARS_MAX).collect();
    let before = if start > 0 { "… " } else { "" };
    format!("`{before}{shown}{}`", if is_cut { " …" } else { "" })
}

/// Whether `line` only changes the state of the shell, or installs the tools of later lines.
fn only_prepares(line: &str) -> bool {
    let installs_tools = line.contains(" -m venv ") || line.contains(" --prefix .tools ");
    let runs_more = line.contains([';', '&', '|', '`', '\\']) || line.contains("$(");
    let changes_shell = match line.split_once(' ') {
        Some((command, _)) => ["export", "unset", "set", "cd", "umask", "."].contains(&command),
        None => line.contains('='),
    };
    installs_tools || (changes_shell && !runs_more)
}

/// Shortens output to its end, and to the errors that came before that.
pub(super) fn cut(text: String) -> String {
    end_with_causes(&text, usize::MAX, OUTPUT_BYTES_MAX)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use swell_sandbox::shim::Failure;
    use swell_values::units::Timestamp;

    const INPUT: PhaseInput<'_> = PhaseInput {
        phase: Phase::Test,
        script: "\n# the tests\nmake check\n",
        memory: ByteSize(4 << 30),
        timeout: Millis(1_800_000),
    };

    fn exit(outcome: Outcome) -> ExitRecord {
        ExitRecord {
            outcome,
            started_at: Timestamp(1),
            ended_at: Timestamp(2),
            took: Millis(1),
            oom_killed: false,
            ran_out_of_pids: false,
            timed_out: false,
            stopped: false,
            memory_peak_bytes: Some(4 << 30),
            cpu_time: None,
            output_bytes: 0,
            truncated_bytes: 0,
        }
    }

    fn reason(exit: &ExitRecord, ended_by: EndedBy, shortage: Option<Shortage>) -> String {
        match phase_outcome(INPUT, exit, ended_by, shortage, "FAIL: one".into()) {
            Some(AttemptEnd::Failed(failure) | AttemptEnd::TimedOut(failure)) => {
                assert_eq!(failure.output, "FAIL: one");
                failure.reason
            }
            Some(AttemptEnd::Lost(LossReason::Reported(why))) => format!("lost: {why}"),
            Some(end) => format!("{end:?}"),
            None => "goes on".to_owned(),
        }
    }

    #[test]
    fn phase_end_is_distinguished_by_its_cause() {
        let two = exit(Outcome::Exited(2));
        assert_eq!(reason(&exit(Outcome::Exited(0)), EndedBy::Itself, None), "goes on");
        assert_eq!(reason(&two, EndedBy::Itself, None), "`make check` ended with exit code 2");
        assert_eq!(
            reason(&exit(Outcome::Signaled(11)), EndedBy::Itself, None),
            "`make check` was killed by SIGSEGV"
        );

        let oom = ExitRecord { oom_killed: true, ..two.clone() };
        assert_eq!(
            reason(&oom, EndedBy::Itself, Some(Shortage::RunnerDisk)),
            "`make check` was killed: out of memory (limit 4.0GiB, peak 4.0GiB)".replace(".0", "")
        );

        let late = ExitRecord { timed_out: true, ..exit(Outcome::Signaled(9)) };
        assert_eq!(
            reason(&late, EndedBy::Itself, None),
            "`make check` was not done after the 30m of [build].timeout"
        );
        assert!(
            reason(&two, EndedBy::Itself, Some(Shortage::RunnerDisk))
                .starts_with("lost: the runner's disk is full")
        );
        assert_eq!(reason(&exit(Outcome::Exited(0)), EndedBy::Cancel, None), "Canceled");
        assert_eq!(reason(&exit(Outcome::Exited(0)), EndedBy::External, None), "goes on");
        assert!(
            reason(&two, EndedBy::External, None)
                .starts_with("lost: `make check` was stopped by a signal from outside")
        );
        assert!(
            reason(&two, EndedBy::Itself, Some(Shortage::Disk(ByteSize(1 << 30))))
                .contains("more than the 1GiB")
        );
        assert!(
            reason(&two, EndedBy::RunnerDisk, None).starts_with("lost: the runner's disk is full")
        );

        let failure = Failure {
            what: "create the container".into(),
            why: "no".into(),
            way_out: "doctor".into(),
        };
        assert!(
            reason(&exit(Outcome::Failed(failure)), EndedBy::Itself, None)
                .starts_with("lost: `make check` could not be started")
        );
    }

    #[test]
    fn hint_speaks_of_the_network_only_if_a_host_was_not_reached() {
        let hint = |output| hint_of_exit(&Outcome::Exited(2), Phase::Build, output);
        let error = "make: *** No rule to make target 'all'.  Stop.";
        assert_eq!(hint(error), format!("its output says: {error}"));
        assert!(hint("curl: (6) Could not resolve host: example.org").contains("[build].network"));
        assert!(hint("[SSL: CERTIFICATE_VERIFY_FAILED]\nERROR: No matching").contains("ca_file"));
    }

    #[test]
    fn hint_names_the_cause_below_the_heading_of_pip_or_npm() {
        let of_npm = "npm error code 1\nnpm error command failed\nnpm error no compiler\n";
        let hint = hint_of_exit(&Outcome::Exited(1), Phase::Build, of_npm);
        assert_eq!(hint, "its output says: npm error no compiler");

        let output = format!("  {}\n      Error: pg_config executable not found.\n", HEADINGS[0]);
        let hint = hint_of_exit(&Outcome::Exited(1), Phase::Build, &output);
        assert_eq!(hint, "its output says: Error: pg_config executable not found.");
    }

    #[test]
    fn script_is_named_by_the_command_after_its_preparations() {
        let prefix = "export XDG_CACHE_HOME=$PWD/.cache\ncd ./web\nexport A=$XDG_CACHE_HOME/npm\n";
        assert_eq!(in_a_sentence(&format!("{prefix}npm ci\n")), "`… npm ci`");
        assert_eq!(in_a_sentence(&format!("{prefix}npm ci\nnpm run build")), "`… npm ci …`");
        let python = "python3 -m venv .venv\n. .venv/bin/activate\nPATH=$PATH:bin\nA=1 pipenv sync";
        assert_eq!(in_a_sentence(python), "`… A=1 pipenv sync`");
        assert_eq!(in_a_sentence("cd web && make\nls"), "`cd web && make …`");
        assert_eq!(as_subject(python), "the script with `… A=1 pipenv sync`");
        assert_eq!(in_a_sentence("cd missing"), "`cd missing`");
    }

    #[test]
    fn long_script_and_output_are_cut() {
        assert_eq!(in_a_sentence("make\nmake check"), "`make …`");
        assert_eq!(in_a_sentence(&"x".repeat(100)), format!("`{} …`", "x".repeat(60)));
        assert_eq!(cut("é".repeat(5000)), "é".repeat(2048));
    }
}
