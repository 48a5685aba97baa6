//! The details of a failure that are kept for `swell why`: how the process exited, the result of
//! the last probe, and the tail of the output. Functions that read files block.

use std::path::Path;

use nix::sys::signal::Signal;

use super::listeners::{ONLY_LOOPBACK, OTHER_PORT};
use crate::{
    config::refusal::{Blame, Refusal},
    decide::Fault,
    state::journal::Instance,
};
use swell_records::fleet::observation::{InstanceWarning, OUT_OF_MEMORY, TargetFailure};
use swell_sandbox::{
    shim::{ExitRecord, NO_SUCH_PROGRAM, Outcome},
    spool::SpoolReader,
};
use swell_values::{digest::Digest, ids::ReleaseId, units::Millis};
use swell_wire::cause::end_with_causes;

/// Maximum bytes of output in a report.
pub(crate) const OUTPUT_SHORT_BYTES: usize = 4 << 10;
/// Maximum bytes of output that are uploaded to the content store.
pub(crate) const OUTPUT_LONG_BYTES: usize = 64 << 10;
/// Minimum interval between uploads of output for a release that keeps failing, because the content
/// store retains every upload.
const OUTPUT_EVERY: Millis = Millis::from_secs(600);
/// Maximum length of each text in a report, in bytes.
const TEXT_BYTES_MAX: usize = 1 << 10;

/// A full disk can cause any failure, so this hint replaces all others.
const DISK_FULL_HINT: &str =
    "the disk is full: free some space on this target, or give it a larger disk";

/// The last observations of an instance, from which a failure is explained.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastSeen {
    /// The exit record of the process. `None` while it runs.
    pub exit: Option<ExitRecord>,
    /// The result of the last failed probe.
    pub probe: Option<String>,
    /// Whether the disk was full when the process ended, or failed to start.
    pub disk_full: bool,
    /// The reason why the instance was never started.
    pub refusal: Option<Refusal>,
    /// The tail of the instance's output.
    pub output: Vec<u8>,
    /// The same while the instance is slow to start, with the monotonic time at which it was read.
    pub early_output: Option<(Vec<u8>, u64)>,
    pub warnings: Vec<InstanceWarning>,
}

impl LastSeen {
    /// Whether the instance or its shim appears to have been killed from outside, meaning that
    /// neither a limit nor a full disk explains the exit.
    pub fn was_killed(&self) -> bool {
        match &self.exit {
            _ if self.refusal.is_some() => false,
            Some(record) => {
                // A machine that shuts down signals the shim, the command, or both.
                let is_signaled = [Signal::SIGKILL, Signal::SIGTERM]
                    .into_iter()
                    .any(|signal| record.outcome == Outcome::Signaled(signal as i32));
                (is_signaled || record.stopped) && !record.oom_killed && !record.timed_out
            }
            None => !self.disk_full,
        }
    }
}

/// The last [`OUTPUT_LONG_BYTES`] of the output that the shim in `dir` spooled.
pub(crate) fn output_tail(dir: &Path) -> Vec<u8> {
    let mut bytes = Vec::new();
    let reader = SpoolReader::open_tail(dir, OUTPUT_LONG_BYTES as u64);
    let read = reader.and_then(|mut reader| {
        while let Some(frame) = reader.next_frame()? {
            bytes.extend(frame.bytes);
        }
        Ok(())
    });
    if let Err(error) = read {
        tracing::warn!(dir = %dir.display(), %error, "failed to read the output of an instance");
    }
    bytes.drain(..bytes.len().saturating_sub(OUTPUT_LONG_BYTES));
    bytes
}

/// Output that was uploaded to the content store. All failures of the release refer to it until
/// [`OUTPUT_EVERY`] has passed. This keeps a crash loop from filling the store, even if the release
/// is briefly healthy between crashes.
#[derive(Debug, Clone)]
pub(crate) struct UploadedOutput {
    pub release: ReleaseId,
    pub digest: Digest,
    /// The time of the upload, in monotonic milliseconds.
    pub at: u64,
}

impl UploadedOutput {
    /// Whether failures of `release` refer to this upload instead of uploading their own output.
    pub fn stands_for(&self, release: &ReleaseId, now: u64) -> bool {
        self.release == *release && now.saturating_sub(self.at) <= OUTPUT_EVERY.0
    }
}

/// Whether a failure's output is too long for a report.
pub(crate) fn is_long(output: &[u8]) -> bool {
    output.len() > OUTPUT_SHORT_BYTES
}

/// How a process ended, in words such as `exit 3` or `signal 9 (out of memory)`.
pub(crate) fn exit_text(record: &ExitRecord) -> String {
    match &record.outcome {
        // A shell passes on the kill of its child in this way.
        Outcome::Exited(code @ 137) if record.oom_killed => {
            format!("exit {code} ({OUT_OF_MEMORY})")
        }
        Outcome::Exited(code) => format!("exit {code}"),
        Outcome::Signaled(number) if record.oom_killed => {
            format!("signal {number} ({OUT_OF_MEMORY})")
        }
        Outcome::Signaled(number) => match Signal::try_from(*number) {
            Ok(signal) => format!("signal {number} ({signal})"),
            Err(_) => format!("signal {number}"),
        },
        Outcome::Failed(failure) => format!("not started: {}", failure.why),
    }
}

/// Builds the failure to report for an instance's fault.
pub(crate) fn failure_of(instance: &Instance, fault: Fault, seen: &LastSeen) -> TargetFailure {
    let (reason, hint) = explain(instance, fault, seen);
    let hint = if seen.disk_full { DISK_FULL_HINT.to_owned() } else { hint };
    let blame = seen.refusal.as_ref().map_or(Blame::Release, |refusal| refusal.blame);
    if blame != Blame::Release {
        // A failure that belongs to no service does not quarantine the release.
        let missing_data = (blame == Blame::MissingData).then(|| instance.service.clone());
        return TargetFailure { missing_data, ..failure_without_instance(reason, hint) };
    }

    TargetFailure {
        service: Some(instance.service.clone()),
        missing_data: None,
        reason: cut(reason),
        hint: cut(hint),
        exit: seen.exit.as_ref().map(exit_text).map(cut),
        probe: seen.probe.as_deref().map(with_output),
        output: short(&seen.output),
        output_blob: None,
    }
}

/// Builds the report on an instance that still has time to pass its first probe.
pub(crate) fn slow_start(instance: &Instance, answer: &str, output: &[u8]) -> TargetFailure {
    let Instance { service, release, .. } = instance;
    let result = without_output(answer);
    let reason = format!("no probe of service {service} of {release} has passed yet: {result}");
    let hint =
        hint_of_output(instance, output).unwrap_or_else(|| hint_of_answer(answer).to_owned());
    TargetFailure {
        service: Some(service.clone()),
        missing_data: None,
        probe: Some(with_output(answer)),
        output: short(output),
        ..failure_without_instance(reason, hint)
    }
}

/// Builds a failure that does not belong to any instance.
pub(crate) fn failure_without_instance(reason: String, hint: String) -> TargetFailure {
    let reason = cut(reason);
    let hint = cut(hint);
    TargetFailure {
        service: None,
        missing_data: None,
        reason,
        hint,
        exit: None,
        probe: None,
        output: String::new(),
        output_blob: None,
    }
}

fn explain(instance: &Instance, fault: Fault, seen: &LastSeen) -> (String, String) {
    let service = &instance.service;
    let release = &instance.release;
    let health = &instance.settings.settings.health;
    let answer = seen.probe.as_deref().map_or("nothing", without_output);
    match (fault, &seen.refusal, &seen.exit) {
        (Fault::Died, Some(refusal), _) => (refusal.reason.clone(), refusal.hint.clone()),
        (Fault::Died, None, Some(ExitRecord { outcome: Outcome::Failed(failure), .. })) => {
            let settings = &instance.settings.settings;
            let runs_built_image = settings.image.is_none() && settings.pinned.is_some();
            let (why, hint) = match missing_program(&settings.command, &failure.why) {
                Some(program) if runs_built_image => (
                    format!("{program} is not in the image's WORKDIR"),
                    "copy it there in the Dockerfile".to_owned(),
                ),
                Some(program) => (
                    format!("{program} is not in the artifact"),
                    format!("[package] must put it at $OUT/{program}"),
                ),
                None => (format!("{} ({})", failure.what, failure.why), failure.way_out.clone()),
            };
            (format!("service {service} of {release} could not be started: {why}"), hint)
        }
        (Fault::Died, None, Some(record)) if record.oom_killed => (
            format!("service {service} of {release} was killed for lack of memory"),
            "raise its `limits.memory`, or find out why it needs more than before".to_owned(),
        ),
        (Fault::Died, None, Some(record)) => (
            format!("service {service} of {release} ended by itself ({})", exit_text(record)),
            hint_of_output(instance, &seen.output)
                .unwrap_or_else(|| "read the end of its output".to_owned()),
        ),
        (Fault::Died, None, None) if seen.disk_full => (
            format!(
                "service {service} of {release} exited, but its exit status could not be saved: this target's disk is full"
            ),
            DISK_FULL_HINT.to_owned(),
        ),
        (Fault::Died, None, None) => (
            format!("service {service} of {release} vanished: it or its supervisor was killed"),
            "check whether this target ran out of memory, or who killed the process".to_owned(),
        ),
        (Fault::NeverAnswered, ..) => (
            format!(
                "no probe of service {service} of {release} passed within {}: {answer}",
                health.start_timeout
            ),
            hint_of_output(instance, &seen.output)
                .unwrap_or_else(|| hint_of_answer(answer).to_owned()),
        ),
        (Fault::StoppedAnswering, ..) => (
            format!(
                "service {service} of {release} passed its probes at first, but now fails them: {answer}"
            ),
            format!(
                "read the end of its output; it is restarted after `health.restart_after`, or at once by `swell restart {}`",
                release.pipeline
            ),
        ),
        (Fault::Unsteady, ..) => (
            format!(
                "service {service} of {release} did not pass its probes continuously for {}: {answer}",
                health.min_healthy
            ),
            "see why some of its probes fail".to_owned(),
        ),
    }
}

/// The program of `command`, if it is a path in the artifact and the shim's `why` says that
/// `execve` did not find it.
fn missing_program<'c>(command: &'c [String], why: &str) -> Option<&'c str> {
    let is_missing = why.starts_with("executing ") && why.ends_with(NO_SUCH_PROGRAM);
    command
        .first()
        .map(String::as_str)
        .filter(|program| is_missing && program.contains('/') && !program.starts_with('/'))
}

/// The hint for a cause that only an instance's output shows, such as a denied port.
fn hint_of_output(instance: &Instance, output: &[u8]) -> Option<String> {
    let text = short(output).to_lowercase();
    let image = instance.settings.settings.pinned.as_deref();
    let says = |words: &[&str]| words.iter().any(|word| text.contains(word));
    if instance.settings.settings.is_private()
        && says(&["connection refused", "econnrefused"])
        && says(&["localhost", "127.0.0.1"])
    {
        let hint = "in a private network, localhost is the instance itself; to reach the target, \
                    write `network = \"host\"`, or ask its operator to grant `connect`";
        return Some(hint.to_owned());
    }

    let was_denied = says(&["requires elevated privileges"])
        || says(&["permission denied", "eacces"]) && says(&["bind", "listen"]);
    if was_denied && !instance.settings.settings.is_private() {
        let own = instance.ports.iter().next().map(|(name, port)| {
            format!(
                "it may listen only on its `ports`: pass it `${{port.{name}}}`, which was {port}"
            )
        });
        let fixed = image.and_then(|image| image.ports.first()).map(|port| {
            format!("; the image's own port {port} needs `ports = {{ http = {port} }}` and `network = \"private\"`")
        });
        return Some(
            own.unwrap_or_else(|| "the service may not listen, since it has no `ports`".to_owned())
                + &fixed.unwrap_or_default(),
        );
    }

    if says(&["no such table", "undefinedtable", "er_no_such_table"]) {
        let hint = "its database lacks a table: add a [task] that migrates it, and name that task \
                    in `before` of [deploy]";
        return Some(hint.to_owned());
    }
    if says(&["no space left on device"]) {
        return Some("if it has filled its writable layer, raise `limits.disk`".to_owned());
    }
    if says(&["read-only file system"]) {
        let hint = "it can write to its own directory, /tmp and its `data`; if its own directory \
                    is read-only, run `swell doctor` on the target";
        return Some(hint.to_owned());
    }

    let needs_root = says(&[
        "operation not permitted",
        "be run as root",
        "be root",
        "requires root",
        "root privileges",
        "be superuser",
    ]);

    let hint = "the image runs as its `USER`, and even its root has no privileges on the target; \
                a service with `user`, or with granted capabilities on the host's network, \
                cannot switch to the image's users";
    if image.is_some() && needs_root { Some(hint.to_owned()) } else { None }
}

/// The hint for a probe that never passed, chosen from its last result.
fn hint_of_answer(answer: &str) -> &'static str {
    match answer.split_once(" answered ").and_then(|(_, status)| status.get(..3)) {
        Some("400" | "403" | "421") => {
            "the service may reject the probe's Host header: allow that host, or set `health.host`"
        }
        Some("401" | "404" | "405") => {
            "set `health.http` to a path that answers an unauthenticated GET with 200"
        }
        Some(_) => "read the end of its output",
        None if answer.contains(ONLY_LOOPBACK) => {
            "make it listen on 0.0.0.0; only a service with `health.http` may listen on 127.0.0.1"
        }
        None if answer.contains(OTHER_PORT) => "write that port in `ports`, or listen on $PORT",
        None if answer.contains(": redirects ") => {
            "set `health.http` to a path that answers with 200, or `health.host` to the host that it wants"
        }
        None => {
            "read the end of its output; if it merely starts slowly, raise `health.start_timeout`"
        }
    }
}

/// A probe's result without what the service wrote. Reasons reach events, notifications and people
/// who may not read the service's logs.
fn without_output(answer: &str) -> &str {
    answer.lines().next().unwrap_or_default()
}

fn with_output(answer: &str) -> String {
    cut(answer.trim_end().replacen('\n', ": ", 1))
}

fn short(output: &[u8]) -> String {
    end_with_causes(&String::from_utf8_lossy(output), usize::MAX, OUTPUT_SHORT_BYTES)
}

fn cut(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uploaded_output_stands_for_its_release_for_a_while() {
        let release = |number: u64| -> ReleaseId { format!("shop@{number}").parse().unwrap() };
        let uploaded = UploadedOutput { release: release(1), digest: Digest::of(b""), at: 1_000 };
        assert!(
            uploaded.stands_for(&release(1), 1_000) && uploaded.stands_for(&release(1), 601_000)
        );
        assert!(
            !uploaded.stands_for(&release(1), 601_001) && !uploaded.stands_for(&release(2), 1_000)
        );
    }

    #[test]
    fn missing_program_is_named_only_if_the_artifact_should_have_it() {
        let why = format!("executing /release/bin/app: {NO_SUCH_PROGRAM}");
        assert_eq!(missing_program(&["bin/app".to_owned()], &why), Some("bin/app"));
        assert_eq!(missing_program(&["/bin/app".to_owned()], &why), None);
        assert_eq!(
            missing_program(
                &["bin/app".to_owned()],
                "changing to working directory /release: ENOENT"
            ),
            None
        );
    }

    #[test]
    fn refused_probe_is_not_blamed_on_a_slow_start() {
        assert!(
            hint_of_answer("GET http://10.0.0.1:7712/up answered 400 Bad Request: no")
                .contains("`health.host`")
        );
        assert!(
            hint_of_answer("GET http://10.0.0.1:7712/up: Connection refused")
                .contains("start_timeout")
        );
    }

    #[test]
    fn output_in_report_is_bounded_whatever_its_bytes() {
        assert_eq!(short(b"hello"), "hello");
        assert_eq!(short(&[b'x'; 9000]).len(), OUTPUT_SHORT_BYTES);
        assert!(short(&[0xff; 9000]).len() <= OUTPUT_SHORT_BYTES);
        assert!(short("é".repeat(4000).as_bytes()).ends_with('é'));
        assert!(cut("é".repeat(4000)).len() <= TEXT_BYTES_MAX);
    }
}
