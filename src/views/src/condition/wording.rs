//! The summary, the detail and the remedy for each cause of a condition.

use swell_api::{
    access::certificate::order_hint,
    fleet::{detachment::DetachmentView, services::shortfall_why},
    reason, remedy,
    traffic::judgment,
};
use swell_records::{
    cluster::actor_failure::ActorFailure,
    condition::{Condition, ConditionKind},
    data::VolumeName,
    fleet::observation::InstanceWarning,
    placement::OldCopy,
    remedy::Wait,
};
use swell_rules::monitoring::condition::DataProblem;
use swell_rules::monitoring::{
    condition::{Cause, Finding},
    health::ServiceHealth,
};
use swell_values::{
    ids::{DeploymentId, ServiceName, TargetName},
    subject::Subject,
    units::Timestamp,
};

use crate::{
    detachment::{detachment_view, stopped_jobs},
    diagnosis, members,
};

const UNREACHABLE_REMEDY: &str =
    "check the machines that `swell fleet ls --connected false` lists, and their agents";

const DAY_MS: u64 = 86_400_000;

struct Wording {
    summary: String,
    detail: Option<String>,
    remedy: String,
}

impl Wording {
    fn new(summary: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { summary: summary.into(), detail: None, remedy: remedy.into() }
    }

    fn detail(self, detail: impl Into<String>) -> Self {
        Self { detail: Some(detail.into()), ..self }
    }
}

/// Puts `finding` into words, at the wall-clock time `now`.
pub fn describe(finding: Finding, now: Timestamp) -> Condition {
    let Wording { summary, detail, remedy } = wording(&finding, now);
    let cause = finding.notified_cause();
    let Finding { id, kind, subject, pipeline, count, .. } = finding;
    Condition { id, kind, subject, pipeline, count, summary, detail, remedy, cause }
}

fn of_old_copy(deployment: &DeploymentId, copy: &OldCopy) -> Wording {
    let OldCopy { service, name, .. } = copy;
    let DeploymentId { pipeline, environment } = deployment;
    let since = utc(copy.silent_since);
    let detail = match copy.stopped_at {
        Some(at) => format!("it may have been written to between {since} and {}", utc(at)),
        None => format!("it may have been written to since {since}, and may still run"),
    };
    Wording::new(
        format!("Service {service} of {} has an old copy on {name}", named(deployment)),
        format!(
            "save what the new copy lacks from {name}, by default in \
             /var/lib/swell/data/{pipeline}~{environment}"
        ),
    )
    .detail(detail)
}

/// The summary and the detail of a volume's condition.
fn of_data(volume: &VolumeName, target: &TargetName, problem: &DataProblem) -> (String, String) {
    let newest = |what: &str, at: &Option<Timestamp>| match at {
        Some(at) => format!("the newest {what} is from {}", utc(*at)),
        None => format!("there is no {what} yet"),
    };
    match problem {
        DataProblem::Damaged { snapshot, why } => {
            (format!("Snapshot {snapshot} of {volume} is damaged"), why.clone())
        }
        DataProblem::TestFailed { snapshot } => (
            format!("The backup of {volume} does not start"),
            format!(
                "snapshot {snapshot} failed its test in a clone, and `swell data show` says why"
            ),
        ),
        DataProblem::Failed(failure) => {
            (format!("The snapshot of {volume} failed"), failure.why.clone())
        }
        DataProblem::Overdue { newest: at } => {
            (format!("The snapshot of {volume} is overdue"), newest("snapshot", at))
        }
        DataProblem::WalBroken(failure) => {
            (format!("The newest rows of {volume} are not being saved"), failure.why.clone())
        }
        DataProblem::NotCopied { safe_until } => (
            format!("The destination lacks the newest data of {volume}"),
            newest("copy there", safe_until),
        ),
        DataProblem::DestinationOnServer => (
            format!("The data of {volume} has no copy off the cluster's machines"),
            "the destination is a directory on a server's own disk".to_owned(),
        ),
        DataProblem::NoDestination => (
            format!("The data of {volume} has no copy off the cluster's machines"),
            format!("it is at risk on {target}, because its snapshots are only on the servers"),
        ),
    }
}

fn utc(at: Timestamp) -> String {
    let at = jiff::Timestamp::from_millisecond(at.0 as i64).unwrap_or_default();
    at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string()
}

fn of_warning(service: &str, warning: &InstanceWarning, targets: &str) -> Wording {
    let at_risk = format!("Service {service} will lose data when it stops");
    let or_disposable = "if the files may be lost, list the path in `disposable`";
    match warning {
        InstanceWarning::DisposableDatabase(path) => Wording::new(
            at_risk,
            format!(
                "deploys and restarts are refused, also automatic ones; copy the file on the \
                 target from /proc/PID/cwd or /proc/PID/root of the instance, keep it in a \
                 directory of `data`, and deploy that with --allow-data-loss; {or_disposable}"
            ),
        )
        .detail(format!("the database file {path} is in the disposable layer on {targets}")),
        InstanceWarning::DisposableVolume(path) => Wording::new(
            at_risk,
            format!("save its files, and write `data = {{ state = {path:?} }}`; {or_disposable}"),
        )
        .detail(format!("its image has the volume {path}, and the service has no data there")),
        InstanceWarning::LayerFull => Wording::new(
            format!("Service {service} has filled its writable layer on {targets}"),
            "raise its `limits.disk`, free space on the target's disk, or make it write less; \
             a restart empties the layer",
        ),
        InstanceWarning::NoProcessNamespace => reduced_isolation(targets),
        InstanceWarning::MemoryKills(_) => Wording::new(
            format!("Service {service} ran out of memory on {targets}"),
            "raise its `limits.memory`, or make it use less",
        ),
    }
}

fn reduced_isolation(targets: &str) -> Wording {
    Wording::new(
        format!("Instances get no process namespaces on {targets}"),
        "install this version's swell-agent.service there, whose `RestrictNamespaces` allows \
         `pid`, and run `systemctl daemon-reload && systemctl restart swell-agent`",
    )
    .detail("a release's probe can read the secrets of other instances of its deployment")
}

/// The words for the remedies of `finding`, after its diagnosed cause.
fn steps(finding: &Finding) -> String {
    let hint = diagnosis::hint(finding.diagnosed.as_ref(), &finding.remedies);
    hint.unwrap_or_else(|| remedy::hint(&[Wait::Nothing.into()]))
}

fn wording(finding: &Finding, now: Timestamp) -> Wording {
    match &finding.cause {
        Cause::Service { deployment, name, health } => service(finding, deployment, name, health),
        Cause::InstancesFailing { deployment, targets } => Wording::new(
            format!("{} fails on {}", named(deployment), reason::targets(targets)),
            steps(finding),
        ),
        Cause::NoGateway { deployment } => Wording::new(
            format!("No gateway of {} is connected", named(deployment)),
            steps(finding),
        )
        .detail("users may not reach it at all"),
        Cause::RequestsFailing { deployment, failing } => {
            let failed = judgment::failed_of(failing.errors, failing.requests);
            Wording::new(format!("{} fails its users", named(deployment)), steps(finding))
                .detail(format!("{failed} failed in one minute"))
        }
        Cause::Warning { deployment } => {
            Wording::new(format!("{} has a warning", named(deployment)), steps(finding))
        }
        Cause::FirstDeployFailed {
            deployment: DeploymentId { pipeline, environment },
            rollout,
        } => Wording::new(format!("{pipeline} does not run in {environment}"), steps(finding))
            .detail(format!("its first deploy, of {}, did not succeed", rollout.release)),
        Cause::Detached(comparison) => {
            let DetachmentView { summary, hint, .. } =
                detachment_view(comparison, diagnosis::hint(None, &finding.remedies));
            let jobs = stopped_jobs(comparison).map(|jobs| format!(", so {jobs}"));
            let name = named(&comparison.deployment);
            Wording::new(format!("{name} is detached{}", jobs.unwrap_or_default()), hint)
                .detail(summary)
        }
        Cause::GatewayLost { name } => Wording::new(
            format!("Gateway {name} is not connected"),
            format!("start it; if it is gone for good, run `swell gateway rm {name}`"),
        ),
        Cause::TargetsUnreachable(targets) => {
            let verb = if targets.count == 1 { "is" } else { "are" };
            Wording::new(
                format!("{} {verb} unreachable", reason::targets(targets)),
                UNREACHABLE_REMEDY,
            )
        }
        Cause::Instance { deployment, service, warning, targets } => of_warning(
            &format!("{service} of {}", named(deployment)),
            warning,
            &reason::targets(targets),
        ),
        Cause::OldCopy { deployment, copy } => of_old_copy(deployment, copy),
        Cause::Data { volume, target, problem } => {
            let (summary, detail) = of_data(volume, target, problem);
            Wording::new(summary, steps(finding)).detail(detail)
        }
        Cause::TooManyVolumes { deployment, service, most } => Wording::new(
            format!("Service {service} of {} gets no snapshots", named(deployment)),
            steps(finding),
        )
        .detail(format!("it has data on more than {most} targets")),
        Cause::IsolationReduced(targets) => reduced_isolation(&reason::targets(targets)),
        Cause::DiskFull(targets) => Wording::new(
            format!("The disk is full on {}", reason::targets(targets)),
            "free space for the agent's directory and the services' data, or enlarge the disk",
        )
        .detail("services there may fail to write, restart or get a new release"),
        Cause::Server { id, info, problem } => {
            let (problem, remedy) =
                members::explain(*id, &info.peer_address, problem.clone(), true);
            Wording::new(format!("Server {id} ({}) {problem}", info.name), remedy)
        }
        Cause::AwaitsUpgrade(names) => Wording::new(
            match finding.count {
                1 => "1 machine still runs the previous version".to_owned(),
                count => format!("{count} machines still run the previous version"),
            },
            "upgrade and restart them; until then, releases that use new features are refused",
        )
        .detail(names.join(", ")),
        Cause::SnapshotDamaged => Wording::new(
            "The leader's snapshot is damaged",
            "check the leader's disk, and run `swell cluster transfer-leader`",
        )
        .detail("no new or lagging server can catch up from it"),
        Cause::AccessSuspended => Wording::new(
            "Sign-ins and earlier tokens are suspended since the cluster was restored",
            "repeat the revocations that `swell token ls` and `swell grant ls` lack, then run \
             `swell cluster resume-access`",
        ),
        Cause::StoreFull => Wording::new(
            "The servers have too little disk space for builds",
            "free or add space; `swell cluster status` shows each server's disk",
        ),
        Cause::RepositoryDamaged(name) => Wording::new(
            format!("Repository {name} is unusable"),
            format!(
                "push to a new repository with the same default branch; for each pipeline, run \
                 `swell hold set PIPELINE` and `swell pipeline edit PIPELINE --repo NEW`; when the \
                 builds have ended, run `swell repo rm {name}` and lift the holds"
            ),
        )
        .detail("no server has the git objects of one of its pushes"),
        Cause::ActorFailing(failure) => actor(failure),
        Cause::BackupFailed { server, why } => Wording::new(
            format!("The scheduled backup on {server} failed"),
            "remove the cause; the server tries again within ten minutes",
        )
        .detail(why),
        Cause::BackupIncomplete { missing_objects } => Wording::new(
            "The newest backup is incomplete",
            "the server's log names the objects; bring back all servers, and back up again",
        )
        .detail(format!("no server could deliver {missing_objects} of its objects")),
        Cause::BackupOverdue { server, every } => Wording::new(
            format!("The scheduled backup on {server} is overdue"),
            "check that server and its backup directory; meanwhile run `swell backup create`",
        )
        .detail(format!("it should be written every {every}")),
        Cause::DestinationFailing { location, why } => Wording::new(
            format!("Backups do not reach {location}"),
            "remove the cause, and copying continues by itself; or name another place with \
             `swell backup destination set`",
        )
        .detail(why),
        Cause::CertificateFailing { host, why } => {
            Wording::new(format!("The order of a certificate for {host} failed"), order_hint(why))
                .detail(why)
        }
        Cause::CertificateExpiring { host, at, why } => Wording {
            summary: format!("The certificate for {host} {}", expiry(*at, now)),
            detail: why.as_ref().map(|why| format!("its renewal failed: {why}")),
            remedy: order_hint(why.as_deref().unwrap_or_default()).to_owned(),
        },
        Cause::CertificateFileExpiring { gateway, path, at } => Wording {
            summary: format!("The certificate {path} of gateway {gateway} {}", expiry(*at, now)),
            detail: (finding.count > 1)
                .then(|| format!("{} gateways have a file that expires soon", finding.count)),
            remedy: "replace the certificate and its key; if you have, read the gateway's log"
                .to_owned(),
        },
        Cause::TokensExpiring { holder, at } => Wording {
            summary: format!("The token of {holder} {}", expiry(*at, now)),
            detail: (finding.count > 1).then(|| format!("{} expire soon", finding.count)),
            remedy: "see `swell token ls --state expiring`, and renew or revoke each".to_owned(),
        },
    }
}

fn service(
    finding: &Finding,
    deployment: &DeploymentId,
    name: &ServiceName,
    health: &ServiceHealth,
) -> Wording {
    let state = match finding.kind {
        ConditionKind::ServiceDown => "is down",
        ConditionKind::ServiceUnknown => "is on unreachable targets only",
        _ => "is short of instances",
    };

    let mut detail = format!("{} of {} instances known to serve", health.serving, health.wanted);
    if let Some(shortfall) = &health.shortfall {
        detail += &format!(": {}", shortfall_why(shortfall));
    }
    if finding.count > 1 {
        detail += &format!("; {} services lack instances", finding.count);
    }
    Wording::new(format!("Service {name} of {} {state}", named(deployment)), steps(finding))
        .detail(detail)
}

fn actor(ActorFailure { subject, why, .. }: &ActorFailure) -> Wording {
    let wording = match subject {
        Subject::Archive => Wording::new(
            "The servers cannot archive or delete old data",
            "check the content store with `swell cluster status`, and read the leader's log; \
             meanwhile the disks fill up",
        ),
        _ => Wording::new(
            format!("The leader's work on {subject} keeps failing"),
            "read the leader's log; `swell cluster status` names the leader",
        ),
    };
    wording.detail(why)
}

fn named(deployment: &DeploymentId) -> String {
    format!("{} in {}", deployment.pipeline, deployment.environment)
}

fn expiry(at: Timestamp, now: Timestamp) -> String {
    match at.since(now).0.div_ceil(DAY_MS) {
        0 => "has expired".to_owned(),
        1 => "expires within a day".to_owned(),
        days => format!("expires within {days} days"),
    }
}
