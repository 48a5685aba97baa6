//! `swell doctor`: checks this machine and the server for common problems.

use serde_json::json;

use super::{backup, data, distribution, members, whoami};
use crate::{
    check::Check,
    context::Context,
    failure::{Exit, Failure, Result},
    human,
};
use swell_api::cluster::{CheckView, ConditionView, ReadyQuery, ReadyView};
use swell_client::{Answer, Client, api};
use swell_records::condition::ConditionKind;

/// Runs `swell doctor`, which exits with code 1 if a check failed. The machine's requirements for
/// builds and services count only when root runs the command, because no other user can run builds
/// or services.
pub async fn run(context: &Context) -> Result<Exit> {
    let checks = match context.client() {
        Ok(client) => of_server(context, &client).await,
        Err(failure) => vec![Check::from_failure("token", &failure)],
    };
    let isolation = context.hooks.isolation;
    let of_machine = tokio::task::spawn_blocking(isolation).await;
    let machine =
        of_machine.map_err(|error| Failure::new(Exit::Failed, "doctor", error.to_string()))?;
    let is_root = nix::unistd::geteuid().is_root();
    let is_ok = is_ok(&checks, &machine, is_root);
    let heading = if is_root {
        "To run builds or services on this machine:"
    } else {
        "Only for `swell dev` as this user (`sudo swell doctor` checks an installed machine):"
    };

    context.output.result(&json!({ "ok": is_ok, "checks": checks, "machine": machine }), || {
        let lines = |checks: &[Check]| {
            checks.iter().map(|check| check.line(&context.output)).collect::<String>()
        };
        format!("{}\n{heading}\n{}", lines(&checks), lines(&machine))
    })?;
    Ok(if is_ok { Exit::Done } else { Exit::Failed })
}

fn is_ok(checks: &[Check], machine: &[Check], is_root: bool) -> bool {
    checks.iter().all(|check| check.ok) && (!is_root || machine.iter().all(|check| check.ok))
}

async fn of_server(context: &Context, client: &Client) -> Vec<Check> {
    let origin =
        context.settings.get("addr").map(|setting| setting.origin.to_string()).unwrap_or_default();
    let mut checks = Vec::new();
    let began = std::time::Instant::now();

    // A server that is not ready answers 503. The first check only requires that it answers at all.
    let query = ReadyQuery { verbose: Some("1".to_owned()) };
    let ready = client.send_once(api::get_readiness(&query)).await.map_err(Failure::from);
    match &ready {
        Err(failure) if failure.code() == "unreachable" => {
            checks.push(Check::from_failure("server", failure));
            return checks;
        }
        _ => {
            let detail = format!(
                "{} ({origin}) answered in {} ms",
                client.addr(),
                began.elapsed().as_millis()
            );
            checks.push(Check::passed("server", detail));
        }
    }

    checks.extend(readiness(ready));
    checks.push(token(context, client).await);
    if let Ok(Answer { view: cluster, .. }) = client.send_once(api::get_cluster()).await {
        checks.push(version(&cluster.version));
        checks.extend(members::checks(client).await);
        checks.extend(conditions(client).await);
        checks.extend(distribution::checks(client).await);
        checks.extend(backup::checks(context, client).await);
        checks.extend(data::safety::check(context, client).await);
        let runners = cluster.runners;
        checks.push(if runners == 0 {
            Check::failed(
                "runners",
                "none registered, so builds stay queued",
                "start `swell runner`, or a server with --runner",
            )
        } else {
            Check::passed("runners", format!("{runners} registered"))
        });
    }
    checks
}

/// One failed check for each condition that is a failure, or one passed check if there is none.
/// Data without a destination gets a warning.
async fn conditions(client: &Client) -> Vec<Check> {
    let answer = client.send_once(api::get_conditions()).await;
    let mut conditions = match answer {
        Ok(conditions) => conditions.view.items,
        Err(failure) => return vec![Check::from_failure("conditions", &failure.into())],
    };

    let at_risk = conditions.iter().filter(|it| it.kind == ConditionKind::NoDestination);
    let mut checks = Vec::from_iter(at_risk.map(|it| Check { ok: true, ..failed_check(it) }));

    conditions.retain(|condition| condition.failure);
    if conditions.is_empty() {
        checks.push(Check::passed("conditions", "nothing is known to be broken"));
    }

    // The servers were just asked directly, which works without a leader too.
    conditions
        .retain(|condition| !condition.kind.known().is_some_and(|kind| kind.is_part_of_survey()));
    checks.extend(conditions.iter().map(failed_check));
    checks
}

fn failed_check(condition: &ConditionView) -> Check {
    let text = match &condition.detail {
        Some(detail) => format!("{}: {detail}", condition.summary),
        None => condition.summary.clone(),
    };
    Check::failed(
        &condition.kind.to_string(),
        human::one_line(&text, 400),
        human::printable(&condition.remedy),
    )
}

fn readiness(answer: Result<Answer<ReadyView>>) -> Vec<Check> {
    let ready = match answer {
        Ok(answer) => answer.view,
        Err(failure) if failure.code() == "not_understood" => {
            return vec![Check::from_failure("ready", &failure)];
        }
        Err(failure) => {
            let hint = "see `swell cluster status` and the server's log";
            return vec![Check::failed("ready", failure.detail(), hint)];
        }
    };

    let check = |check: CheckView| Check {
        name: format!("server: {}", check.name),
        ok: check.ok,
        detail: check.detail,
        hint: (!check.ok).then(|| "see the server's log".to_owned()),
    };
    ready.checks.into_iter().map(check).collect()
}

async fn token(context: &Context, client: &Client) -> Check {
    match client.send_once(api::get_identity()).await.map_err(Failure::from) {
        Ok(Answer { view: who, .. }) => Check::passed(
            "token",
            format!("you are {}:{} ({})", who.role, who.name, whoami::token(context, &who)),
        ),
        Err(failure) if !client.has_token() => Check::failed(
            "token",
            format!("no token for this server ({})", failure.code()),
            "run `swell login`, or set SWELL_TOKEN",
        ),
        Err(failure) => Check::from_failure("token", &failure),
    }
}

fn version(server: &str) -> Check {
    let client = env!("CARGO_PKG_VERSION");
    if server == client {
        Check::passed("version", format!("client and server are both {client}"))
    } else {
        Check::failed(
            "version",
            format!("client {client}, server {server}"),
            "install the same version on both",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_that_cannot_run_builds_is_fine_for_a_person_who_uses_a_server() {
        let passed = vec![Check::passed("server", "answered")];
        let failed = vec![Check::failed("root", "running as user 1000", "")];
        assert!(is_ok(&passed, &failed, false));
        assert!(!is_ok(&passed, &failed, true) && !is_ok(&failed, &passed, false));
    }
}
