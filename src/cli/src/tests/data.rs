//! `swell data`, and what `swell status` and `swell doctor` say about data.

use serde_json::{Value, json};

use super::{
    fake::{Fake, Reply, Seen, typed, until},
    fixtures::overview,
    leaves::fine,
};
use crate::Exit;

const VOLUME: &str = "/v1/volumes/shop%2Bdb/production/00000000000000aa";
/// 2027-01-01 00:00:00 UTC.
const NEW_YEAR: u64 = 1_798_761_600_000;

fn snapshot(number: u64) -> Value {
    json!({
        "number": number, "at": NEW_YEAR, "cause": "schedule", "method": "frozen",
        "size_bytes": 2048, "pause_ms": 300, "release": "shop@11",
    })
}

fn transfer(stage: &str) -> Value {
    json!({
        "number": 9, "kind": "restore", "from": "web-1", "to": "web-2", "stage": stage,
        "summary": format!("now {stage}"), "ended": stage == "done" || stage == "failed",
        "by": "admin:ada", "moment": NEW_YEAR, "release": "shop@11", "saved": 8,
        "downtime_ms": 3_600_000, "failure": "a chunk is damaged",
    })
}

/// The volume of `shop+db`, with the fields of `changes`.
fn volume(changes: Value) -> Value {
    let mut volume = json!({
        "id": "00000000000000aa", "pipeline": "shop+db", "environment": "production",
        "service": "db", "directories": ["/var/lib/db"], "target": "web-1", "in_use": true,
        "newest": snapshot(7), "snapshots": [snapshot(7)], "transfer": transfer("done"),
    });
    volume.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    volume
}

/// The answers about volumes of a server on which every request succeeds at once.
pub fn volumes(seen: &Seen) -> Reply {
    let value = match seen.path.strip_prefix(VOLUME) {
        None => json!({ "items": [volume(json!({}))] }),
        Some("/snapshots" | "/imports") if seen.method == "POST" => json!({ "number": 7 }),
        Some("/snapshots/7/content") => return Reply::Stream(vec!["the rows".to_owned()], false),
        Some("/restores" | "/moves") if seen.query == "dry_run=true" => json!({
            "consequences": [{ "detail": "the changes of the last 2h are given up" }],
            "plan": { "snapshot": 7, "moment": NEW_YEAR },
        }),
        Some("/restores" | "/moves") => json!({ "transfer": transfer("preparing") }),
        Some("/clones") => return Reply::Json(201, json!({ "id": "j5", "kind": "manual" })),
        Some(_) => volume(json!({})),
    };
    Reply::Json(200, value)
}

/// A server that answers the nth request for the volume with `answer(n)`.
async fn showing(answer: impl Fn(usize) -> Reply + Send + Sync + 'static) -> Fake {
    Fake::start(move |seen| if seen.path == VOLUME { answer(seen.before) } else { fine(seen) })
        .await
}

fn at_stage(stage: &str) -> Reply {
    Reply::Json(200, volume(json!({ "transfer": transfer(stage) })))
}

async fn listing(items: Vec<Value>) -> Fake {
    Fake::start(move |seen| match seen.path.as_str() {
        "/v1/volumes" => Reply::Json(200, json!({ "items": items })),
        _ => fine(seen),
    })
    .await
}

fn real_restores(server: &Fake) -> Vec<Value> {
    let all = server.seen_at("POST", &format!("{VOLUME}/restores")).into_iter();
    all.filter(|seen| seen.query.is_empty()).map(|seen| seen.body).collect()
}

#[tokio::test]
async fn show_lists_the_range_of_the_wal_and_the_restore_points() {
    let base = json!({
        "number": 12, "at": NEW_YEAR, "cause": "schedule", "method": "base-backup",
        "size_bytes": 1 << 20, "wal_until": NEW_YEAR + 60_000, "safe_until": NEW_YEAR + 30_000,
        "restore_points": [{ "rollout": "r7", "at": NEW_YEAR + 10_000 }],
    });
    let shown = volume(json!({
        "snapshots": [base, snapshot(7)], "transfer": null, "trouble": ["the WAL is not saved"],
    }));
    let server = showing(move |_| Reply::Json(200, shown.clone())).await;
    insta::assert_snapshot!(typed(&server.addr, &["data", "show", "shop+db"]).run().await.out, @r"
    volume       00000000000000aa
    service      db of shop+db in production
    directories  /var/lib/db
    target       web-1
    time zone    UTC
    safe copy    none
    trouble      the WAL is not saved

    SNAPSHOT  TAKEN                WAL UNTIL            CAUSE     METHOD       SIZE  PAUSE  RELEASE  SAFE
    12        2027-01-01 00:00:00  2027-01-01 00:01:00  schedule  base-backup  1MiB  -      -        until 2027-01-01 00:00:30
    7         2027-01-01 00:00:00  -                    schedule  frozen       2KiB  300ms  shop@11  no

    RESTORE POINT  TIME
    before r7      2027-01-01 00:00:10
    ");
}

#[tokio::test]
async fn restore_says_what_it_gives_up_and_changes_nothing_unconfirmed() {
    let server = Fake::start(fine).await;
    let said = typed(&server.addr, &["data", "restore", "shop+db", "--quiet"]).run().await;
    assert_eq!(said.exit, Exit::Usage);
    assert!(said.err.contains("the changes of the last 2h are given up"), "{said:?}");

    let said = typed(&server.addr, &["data", "restore", "shop+db", "--dry-run"]).run().await;
    assert!(said.out.starts_with("would restore the data of shop+db"), "{said:?}");
    assert_eq!(real_restores(&server), Vec::<Value>::new());
}

#[tokio::test]
async fn restore_is_followed_through_a_change_of_leader_and_says_how_to_go_on() {
    let server = showing(|before| match before {
        0 | 1 => at_stage("fetching"),
        2 => Reply::Cut,
        // A server without a leader has not heard of the restore yet.
        3 => Reply::Local(volume(json!({ "transfer": null }))),
        4 => at_stage("installing"),
        _ => at_stage("done"),
    })
    .await;
    let words = ["data", "restore", "shop+db", "--at", "2027-01-01 00:00:00.25", "--yes"];
    let said = typed(&server.addr, &words).run().await;

    assert_eq!(said.exit, Exit::Done, "{said:?}");
    assert_eq!(real_restores(&server), [json!({ "at": NEW_YEAR + 250 })]);
    let stages = Vec::from_iter(said.err.lines().filter(|line| line.starts_with("now ")));
    assert_eq!(stages, ["now fetching", "now installing"]);
    insta::assert_snapshot!(said.out, @r"
    restored the data of shop+db in production as of 2027-01-01 00:00:00 UTC on web-2; the downtime was 1h
    snapshot 8 keeps the data that was replaced; bring it back with `swell data restore shop+db -e production --undo`
    shop@11 fits this data, and shop@12 runs; return to it with `swell rollback shop -e production --to shop@11`
    ");
}

#[tokio::test]
async fn failed_transfer_fails_the_command_and_says_why() {
    let server = showing(|_| at_stage("failed")).await;
    let said = typed(&server.addr, &["data", "restore", "shop+db", "--yes"]).run().await;
    assert_eq!(said.exit, Exit::Failed);
    insta::assert_snapshot!(said.err.split_once("error").unwrap().1, @r"
    [transfer_failed]: the restore failed: a chunk is damaged
      hint: the data on web-1 is as it was; see `swell data show shop+db -e production`
    ");
}

#[tokio::test]
async fn interrupted_transfer_goes_on_and_the_message_names_cancel() {
    let server = showing(|_| at_stage("fetching")).await;
    let moving = typed(&server.addr, &["data", "move", "shop+db", "--to", "web-2"]);
    let interrupt = moving.context.interrupt.clone();
    let err = moving.err();
    let pressing = async {
        until("the first stage", || err.text().contains("now fetching")).await;
        interrupt.press();
    };
    let (said, ()) = tokio::join!(moving.run(), pressing);

    assert_eq!(said.exit, Exit::TimedOut);
    assert!(said.err.contains("`swell data cancel shop+db -e production`"), "{said:?}");
    assert!(server.seen_at("POST", &format!("{VOLUME}/cancel")).is_empty());
}

#[tokio::test]
async fn move_prints_the_downtime() {
    let server = Fake::start(fine).await;
    let said = typed(&server.addr, &["data", "move", "shop+db", "--to", "web-2"]).run().await;
    assert_eq!(
        said.out,
        "moved the data of shop+db in production from web-1 to web-2; the downtime was 1h\n"
    );
}

#[tokio::test]
async fn failed_snapshot_is_not_mistaken_for_an_older_one() {
    let failed = volume(json!({ "snapshots": [snapshot(6)], "failure": "the disk is full" }));
    let server = showing(move |before| match before {
        0 => Reply::Json(200, volume(json!({ "snapshots": [snapshot(6)], "taking": 7 }))),
        _ => Reply::Json(200, failed.clone()),
    })
    .await;
    let said = typed(&server.addr, &["data", "snapshot", "shop+db"]).run().await;
    assert_eq!(said.exit, Exit::Failed);
    assert!(said.err.contains("the disk is full"), "{said:?}");
}

#[tokio::test]
async fn export_takes_a_snapshot_unless_one_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let server = Fake::start(fine).await;
    for (name, flags) in [("new.tar", &[][..]), ("old.tar", &["--snapshot", "7"])] {
        let file = folder.path().join(name);
        let words = [&["data", "export", "shop+db", file.to_str().unwrap()], flags].concat();
        typed(&server.addr, &words).run().await;
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "the rows");
        assert_eq!(server.seen_at("POST", &format!("{VOLUME}/snapshots")).len(), 1, "{name}");
    }
}

#[tokio::test]
async fn interrupted_export_leaves_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let server = Fake::start(|seen| match seen.path.ends_with("/content") {
        true => Reply::Stream(vec!["the first ro".to_owned()], true),
        false => fine(seen),
    })
    .await;
    let file = folder.path().join("db.tar");
    let exporting = typed(&server.addr, &["data", "export", "shop+db", file.to_str().unwrap()]);
    let interrupt = exporting.context.interrupt.clone();
    let files = || Vec::from_iter(std::fs::read_dir(folder.path()).unwrap().map(Result::unwrap));
    let pressing = async {
        until("a part", || files().iter().any(|it| it.metadata().unwrap().len() > 0)).await;
        assert!(!file.exists());
        interrupt.press();
    };
    let (said, ()) = tokio::join!(exporting.run(), pressing);

    assert_eq!(said.exit, Exit::Failed);
    assert_eq!(files().len(), 0);
}

#[tokio::test]
async fn import_uploads_the_file_and_restores_that_snapshot() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "the rows").unwrap();
    let server = Fake::start(fine).await;
    let words = ["data", "import", "shop+db", file.path().to_str().unwrap(), "--yes"];
    assert_eq!(typed(&server.addr, &words).run().await.exit, Exit::Done);
    assert_eq!(server.seen_at("POST", &format!("{VOLUME}/imports"))[0].body, "the rows");
    assert_eq!(real_restores(&server), [json!({ "snapshot": 7 })]);
}

#[tokio::test]
async fn removal_asks_and_says_that_no_snapshot_remains() {
    let server = Fake::start(fine).await;
    let said = typed(&server.addr, &["data", "rm", "shop+db", "--snapshot", "7"]).run().await;
    assert_eq!(said.exit, Exit::Usage);
    assert!(said.err.contains("no snapshot remains"), "{said:?}");
    assert!(server.seen().iter().all(|seen| seen.method == "GET"));
}

#[tokio::test]
async fn volume_is_never_guessed() {
    let staging = volume(json!({ "id": "00000000000000bb", "environment": "staging" }));
    let server = listing(vec![volume(json!({})), staging]).await;
    let choices = "shop+db -e production (on web-1), shop+db -e staging (on web-1)";
    for pipeline in ["shop+db", "shop"] {
        let said = typed(&server.addr, &["data", "restore", pipeline, "--yes"]).run().await;
        assert_eq!(said.exit, Exit::Usage);
        assert!(said.err.contains(choices), "{said:?}");
    }
    assert!(server.seen().iter().all(|seen| seen.method == "GET"));
}

#[tokio::test]
async fn volume_in_use_goes_before_an_orphan_of_the_same_name() {
    let orphan = volume(json!({ "id": "0000000000000001", "orphaned": true, "in_use": false }));
    let server = listing(vec![orphan, volume(json!({}))]).await;
    typed(&server.addr, &["data", "show", "shop+db"]).run().await;
    assert_eq!(server.seen().last().unwrap().path, VOLUME);
    typed(&server.addr, &["data", "show", "shop+db", "--volume", "0000000000000001"]).run().await;
    assert!(server.seen().last().unwrap().path.ends_with("/0000000000000001"));
}

#[tokio::test]
async fn restore_that_finds_no_snapshot_names_the_volume_that_is_no_longer_in_use() {
    let former = volume(json!({ "id": "0000000000000001", "in_use": false }));
    let server = Fake::start(move |seen| match seen.path.as_str() {
        "/v1/volumes" => Reply::Json(200, json!({ "items": [former, volume(json!({}))] })),
        _ => Reply::Json(404, json!({ "status": 404, "code": "no_snapshot", "detail": "none" })),
    })
    .await;
    let said = typed(&server.addr, &["data", "restore", "shop+db", "--at", "2h"]).run().await;
    assert!(said.err.contains("add `--volume 0000000000000001`"), "{said:?}");
}

#[tokio::test]
async fn former_move_sends_the_same_request_and_says_its_new_name() {
    let pairs = [
        ("move shop db --to web-2 --copied", "data confirm shop --service db --on web-2"),
        ("move shop db --to web-2 --empty", "data reset shop --service db --to web-2"),
    ];
    for (former, present) in pairs {
        let server = Fake::start(fine).await;
        let said = typed(&server.addr, &Vec::from_iter(former.split(' '))).run().await;
        assert!(said.err.contains(&format!("is now `swell {present}`")), "{said:?}");
        typed(&server.addr, &Vec::from_iter(present.split(' '))).run().await;

        let sent = server.seen_at("POST", "/v1/environments/production/move");
        assert_eq!(sent[1].body["data"], former.rsplit("--").next().unwrap());
        assert_eq!(sent[1].body, sent[3].body);
    }
}

async fn with_safety(data: Value, conditions: Value) -> Fake {
    let deployments = json!([{ "pipeline": "shop", "environment": "production", "data": data }]);
    Fake::start(move |seen| match seen.path.as_str() {
        "/v1/overview" => {
            Reply::Json(200, overview(&deployments, json!({ "conditions": conditions })))
        }
        "/v1/conditions" => Reply::Json(200, json!({ "items": conditions })),
        "/v1/deployments" => Reply::Json(200, json!({ "items": deployments })),
        _ => fine(seen),
    })
    .await
}

#[tokio::test]
async fn status_and_doctor_say_what_is_at_risk_without_a_destination() {
    let condition = json!({
        "kind": "no-destination", "failure": false, "pipeline": "shop", "environment": "production",
        "summary": "The data of shop has no copy", "remedy": "run `swell backup destination set`",
    });
    let server = with_safety(json!({ "volumes": 1 }), json!([condition])).await;
    for command in ["status", "doctor"] {
        let said = typed(&server.addr, &[command]).run().await;
        assert_eq!(said.exit, Exit::Done, "an administrator may have chosen this risk");
        assert!(said.out.contains("The data of shop has no copy"), "{said:?}");
        assert!(said.out.contains("`swell backup destination set`"), "{said:?}");
    }
}

#[tokio::test]
async fn status_shows_the_age_of_the_safe_copy_and_a_running_transfer() {
    let now = swell_system::clock::unix_ms();
    let data = json!({
        "volumes": 1, "has_destination": true, "saved_until": now - 3_600_000,
        "safe_until": now - 7_200_000, "transfer": transfer("fetching"),
    });
    let server = with_safety(data, json!([])).await;
    let out = typed(&server.addr, &["status"]).run().await.out;
    insta::assert_snapshot!(out.split_once("\n\n").unwrap().1, @r"
    DATA             SNAPSHOT  SAFE COPY  TRANSFER
    shop/production  1h ago    2h ago     restore to web-2: now fetching
    ");
}
