//! Words what the watch has concluded.

use swell_records::{
    event::{DataKey, Event},
    failing_requests::FailureRate,
    rollout::{
        finding::{Finding, FindingKind, Obstacle},
        migration::Migration,
    },
};

use super::judgment::{Compared, failed_of};

/// The conclusion with its figures, as a clause.
pub fn sentence(finding: &Finding, Compared { new, old, .. }: &Compared) -> String {
    let with_new = failed(finding.rates.new);
    let with_old = failed(finding.rates.old);
    let migration = finding.migration.as_ref().map_or_else(String::new, name_of);
    let snapshots = snapshots_of(finding);
    let since = if migration.is_empty() { String::new() } else { format!(" since {migration}") };

    match &finding.kind {
        FindingKind::FailuresEnded if finding.is_over => {
            format!("failures ended while {new} was withdrawn, and did not come back with it")
        }
        FindingKind::FailuresEnded => format!(
            "failures ended while {new} was withdrawn; it has its users again, to see whether \
             they come back"
        ),
        FindingKind::FailuresReturned if finding.rates.new.errors == 0 => {
            format!("answers were slow each time that {new} had users, and fast without it")
        }
        FindingKind::FailuresReturned => format!(
            "failures ended without {new}, and came back with it: {with_new} with it, and \
             {with_old} without it"
        ),
        FindingKind::CalleeFailuresReturned => format!(
            "the services that {new} calls failed each time that it had users: of their requests, \
             {with_new} with it, and {with_old} without it"
        ),
        FindingKind::JumpedAtSwitch => {
            format!("failures jumped with {new}: {with_new}, and {with_old} before it")
        }
        FindingKind::Elsewhere => format!(
            "failures went on without {new}, so look for an outage or a surge: {with_old} \
             without it"
        ),
        FindingKind::OldIsUntried => format!(
            "failures went on with the release before {new}, which had no users either, so {old} \
             is tried next"
        ),
        FindingKind::TooFewRequests => {
            format!(
                "{new} was withdrawn, but too few of the failing requests came again to learn from that"
            )
        }
        FindingKind::MigrationBlocks => {
            format!("while {migration} ran, requests failed or hung: {with_old}")
        }
        FindingKind::MigrationBrokeOld => {
            format!("{migration} broke {old}: {with_old} since{snapshots}")
        }
        FindingKind::MovedForward => format!(
            "{migration} broke {old}, so all users were moved forward to {new}, and the way back \
             is broken: {with_old} on {old}, and {with_new} on {new}"
        ),
        FindingKind::MigrationBrokeBoth => format!(
            "since {migration}, both releases fail, so going back would not help: {with_old} on \
             {old}, and {with_new} on {new}{snapshots}"
        ),
        FindingKind::OldIsWorse => {
            format!("{old} fails more than {new}{since}: {with_old}, against {with_new}")
        }
        FindingKind::RollbackIsWorse => format!(
            "the rollback made things worse, because {old} fails{since}: {with_old} now, and \
             {with_new} before it"
        ),
        FindingKind::Untested(Obstacle::DataChanged) => format!(
            "failures jumped with {new}, but {} may have changed the data, so it is not rolled \
             back: {with_new}{snapshots}",
            if migration.is_empty() { "its new image" } else { &migration }
        ),
        FindingKind::Untested(obstacle) => {
            let why = match obstacle {
                Obstacle::Accessory(name) => format!("{name} is down, or has just restarted"),
                _ => cause_of(finding.kind.name()).to_owned(),
            };
            format!("failures rose{since}, but {new} keeps its users: {why}")
        }
    }
}

fn failed(rate: FailureRate) -> String {
    if rate.requests == 0 {
        return "no request came".to_owned();
    }
    format!("{} failed", failed_of(rate.errors, rate.requests))
}

fn name_of(migration: &Migration) -> String {
    format!("the migration {} ({})", migration.name, migration.run)
}

fn snapshots_of(Finding { snapshots, .. }: &Finding) -> String {
    if snapshots.is_empty() {
        return String::new();
    }
    let names = snapshots.iter().map(|(of, number)| format!("snapshot {number} of {of}"));
    format!("; the data from before it is in {}", Vec::from_iter(names).join(" and "))
}

/// The same from the data of an event. None unless its reason is a conclusion of the watch.
pub fn of_event(event: &Event) -> Option<String> {
    let data = |key| event.data.get(&key).map_or("", String::as_str);
    let number = |key| data(key).parse::<u64>().unwrap_or_default();
    let failed = failed_of(number(DataKey::Failed), number(DataKey::Requests));
    let migration = format!("the migration {}", data(DataKey::Task));
    let saved = event.data.get(&DataKey::Snapshot);
    let restore =
        saved.map_or_else(String::new, |it| format!("; the data before it is in snapshot {it}"));
    let has_migration = event.data.contains_key(&DataKey::Task);

    Some(match data(DataKey::Reason) {
        "migration-blocks" => format!("{migration} is running, and {failed} have failed or hung"),
        "migration-broke-old" => format!("{migration} broke the old release: {failed} failed"),
        "moved-forward" => format!(
            "{migration} broke the old release, so all users are moved forward; do not roll back"
        ),
        "migration-broke-both" => {
            format!("since {migration}, both releases fail, so a rollback would not help{restore}")
        }
        "data-changed" if has_migration => {
            format!("{failed} failed, and {migration} may have changed the data{restore}")
        }
        "data-changed" => {
            format!("{failed} failed, and its new image may have changed the data{restore}")
        }
        "rollback-is-worse" if has_migration => {
            format!("the rollback made things worse, because of {migration}")
        }
        "accessory" if event.data.contains_key(&DataKey::Failed) => {
            format!("{} is down, or has just restarted", data(DataKey::Service))
        }
        "jumped-at-switch" | "failures-returned" | "callee-failures-returned" => {
            format!("{}: {failed} failed", cause_of(data(DataKey::Reason)))
        }
        _ => return None,
    })
}

/// Words the stable name of a conclusion or an obstacle.
pub fn cause_of(name: &str) -> &str {
    match name {
        "failures-ended" => "the failures ended; it is rolled back if they come back with it",
        "failures-returned" => "failures ended without it, and came back with it",
        "callee-failures-returned" => "the services that it calls failed whenever it had users",
        "jumped-at-switch" => "failures jumped at the switch",
        "elsewhere" | "old-is-no-better" => {
            "the failures went on without it, so look for an outage or a surge"
        }
        "old-is-untried" => "the release before it fails too, and had no users either",
        "too-few-requests" => "too few requests came to compare the releases",
        "old-is-worse" | "old-did-worse" => "the old release does worse",
        "rollback-is-worse" => "the rollback made things worse",
        "irreversible" => "the release is irreversible",
        "shadow" => "the judge is in shadow mode",
        "task" => "a task or a command has run, which may have changed the schema",
        "revoked-secret" => "the old release uses a revoked secret",
        "not-warm" => "the old release is not ready",
        "not-deployable" => "the old release can no longer be deployed",
        "flag" => "a flag changed just before",
        "withdrawals-used" => "it has been tested already",
        "machine" => "a target is not connected, or has just rebooted",
        "busy" => "a restart or a restore is in progress",
        other => other,
    }
}
