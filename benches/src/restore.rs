//! Measures a backup of 1 GiB of state, and the time from that file and its key to a ready server.
//! The state consists of idempotency records with random keys. They have the usual size of records,
//! but compress worse than real ones.

use std::{fs, path::Path, time::Instant};

use anyhow::{Context as _, Result, ensure};
use nix::sys::resource::{UsageWho, getrusage};
use swell_records::{command::Outcome, idempotency::IdempotencyRecord, tables::Tables as _};
use swell_storage::StateStore;
use swell_values::{digest::Digest, event_seq::EventSeq, subject::Subject, units::Timestamp};

use crate::{
    Setup,
    goal::Goal,
    process::{folder, require_disk},
    report::Report,
    server::{Server, swell},
};

const RECORDS_AT_ONCE: u64 = 5000;

pub async fn run(setup: &Setup, report: Report) -> Result<()> {
    report.versions(&[("swell-bench", env!("CARGO_PKG_VERSION").to_owned())]);
    let files = folder()?;
    let mebibytes = if setup.quick { 4 } else { 1024 };
    if !setup.quick {
        require_disk(files.path())?;
    }

    let mut server = Server::start(setup).await?;
    let address = format!("http://{}", server.listen);
    let token = server.admin_token()?;
    let data = server.data();
    let seconds_of = async |line: &str| {
        let mut command = swell(&setup.swell);
        let began = Instant::now();
        command
            .args(line.split(' '))
            .current_dir(files.path())
            .env("SWELL_ADDR", &address)
            .env("SWELL_TOKEN", &token);
        let output = command.env("SWELL_DATA", &data).kill_on_drop(true).output().await?;
        ensure!(
            output.status.success(),
            "swell {line} failed: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        anyhow::Ok(began.elapsed().as_secs_f64())
    };

    server.kill().await?;
    let records = fill(&data, mebibytes << 20)?;
    server.resume().await?;
    seconds_of("backup keygen key").await?;

    let created = seconds_of("backup create backup --to key.pub").await?;
    let note = format!(
        "{mebibytes} MiB in {records} records, a file of {} MiB",
        fs::metadata(files.path().join("backup"))?.len() >> 20
    );
    report.alone("create", &[created], "s", None, &note)?;
    report.alone(
        "verify",
        &[seconds_of("backup verify backup --key key").await?],
        "s",
        None,
        &note,
    )?;

    let mut restores = Vec::new();
    for _ in 0..setup.rounds(3) {
        server.kill().await?;
        fs::remove_dir_all(&data)?;
        let began = Instant::now();
        seconds_of("backup restore backup --key key --yes --config /dev/null").await?;
        server.resume().await?;
        restores.push(began.elapsed().as_secs_f64());
    }

    report.alone(
        "restore, until the server is ready",
        &restores,
        "s",
        Some(Goal::Max(60.0)),
        &note,
    )?;

    let peak = getrusage(UsageWho::RUSAGE_CHILDREN)?.max_rss() as f64 / 1024.0;
    report.alone(
        "peak memory of any of these processes",
        &[peak],
        "MiB",
        Some(Goal::Max(512.0)),
        &note,
    )?;
    server.stop().await
}

/// Adds `bytes` of records to the state of a server that does not run, and returns their number.
fn fill(data: &Path, bytes: usize) -> Result<u64> {
    let state = StateStore::open(&data.join("state"))?.current();
    let applied = state.applied().context("the server has no state")?;
    let mut records = 0;
    let mut written = 0;
    while written < bytes {
        let mut tx = state.transaction();
        for index in records..records + RECORDS_AT_ONCE {
            let random = Digest::of(&u64::to_le_bytes(index));
            let last_event = EventSeq { index, ordinal: 0 };
            let outcome = Outcome {
                subject: Subject::Artifact(Digest::of(&random.0)),
                created: Vec::new(),
                index,
                last_event,
                replayed: false,
            };
            tx.put(&IdempotencyRecord {
                key: format!("{index:012}{random}"),
                fingerprint: Some(random),
                at: Timestamp(index),
                outcome,
            })?;
        }

        records += RECORDS_AT_ONCE;
        written += tx.written_bytes();
        tx.commit(&applied)?;
    }
    Ok(records)
}
