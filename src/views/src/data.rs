//! Builds the views of volumes and their snapshots, and says what a restore or a move would do.
//!
//! Everybody who may read a pipeline gets these views, so they never name a stored object.

use swell_api::fleet::lifecycle::TransferStartView;
use swell_api::{
    data::{
        BackupTestOutcome, BackupTestView, DataSafetyView, DataTransferKind, DataTransferView,
        RestorePlanView, RestorePointView, SnapshotView, VolumeView,
    },
    fleet::lifecycle::{ConsequenceView, ImpactView},
    open::Open,
    rollout::rehearsal::obstacle_words,
};
use swell_records::{
    clone::{BackupTest, TestOutcome},
    data::Method,
    data::{Cause, Destination, Purpose, Snapshot, Stage, Transfer, Volume, Work},
    lifecycle::Consequence,
    tables::{ReadTables, TablesError},
};
use swell_rules::workload::data::RestorePlan;
use swell_values::{
    ids::{DeploymentId, TargetName},
    units::{Millis, Timestamp},
};

/// The volume with all its snapshots.
pub fn volume_view(volume: &Volume) -> VolumeView {
    let snapshots = volume.snapshots.iter().rev().map(snapshot_view).collect();
    VolumeView { snapshots, ..brief_volume(volume) }
}

/// The volume as lists show it, with only its newest snapshot.
pub fn brief_volume(volume: &Volume) -> VolumeView {
    let taking = volume.job.as_ref().filter(|job| matches!(job.work, Work::Snapshot { .. }));
    VolumeView {
        id: volume.id.to_string(),
        pipeline: volume.deployment.pipeline.to_string(),
        environment: volume.deployment.environment.to_string(),
        service: volume.service.to_string(),
        directories: volume.directories.iter().cloned().collect(),
        target: volume.home.name.to_string(),
        in_use: volume.is_in_use,
        exempt: volume.is_exempt,
        orphaned: volume.is_orphaned,
        newest: newest(volume).map(snapshot_view),
        safe_until: volume.safe_until().map(|at| at.0),
        snapshots: Vec::new(),
        taking: taking.map(|job| job.number),
        failure: volume.failure.as_ref().map(|failure| failure.why.clone()),
        trouble: trouble(volume),
        test: volume.test.as_ref().map(test_view),
        transfer: transfer_view(volume),
    }
}

/// The snapshot that a restore without a moment would use.
fn newest(volume: &Volume) -> Option<&Snapshot> {
    volume.own().max_by_key(|snapshot| snapshot.until())
}

fn trouble(volume: &Volume) -> Vec<String> {
    let mut all = Vec::new();
    all.extend(volume.failure.iter().map(|it| format!("the last snapshot failed: {}", it.why)));
    all.extend(volume.wal_failure.iter().map(|it| format!("the WAL is not saved: {}", it.why)));
    for Snapshot { number, damage, .. } in volume.snapshots.iter().rev() {
        all.extend(damage.iter().map(|why| format!("snapshot {number} is damaged: {why}")));
    }
    all
}

fn test_view(test: &BackupTest) -> BackupTestView {
    let view = |outcome| BackupTestView {
        snapshot: test.snapshot,
        at: test.at.0,
        outcome: Open::Known(outcome),
        took_ms: None,
        why: None,
        clone_output: String::new(),
    };
    match &test.outcome {
        TestOutcome::Healthy(took) => {
            BackupTestView { took_ms: Some(took.0), ..view(BackupTestOutcome::Healthy) }
        }
        TestOutcome::Failed(said) => {
            BackupTestView { clone_output: said.clone(), ..view(BackupTestOutcome::Failed) }
        }
        TestOutcome::Untested(obstacle) => {
            let (why, clone_output) = obstacle_words(obstacle);
            BackupTestView { why: Some(why), clone_output, ..view(BackupTestOutcome::Untested) }
        }
    }
}

/// The test that says least for the backups of `volumes`. None if that is a missing one.
fn worst_test(volumes: &[Volume]) -> Option<&BackupTest> {
    let rank = |test: &Option<&BackupTest>| match test.map(|it| (&it.outcome, it.at)) {
        Some((TestOutcome::Failed(_), at)) => (0, Some(at)),
        None => (1, None),
        Some((TestOutcome::Untested(_), at)) => (2, Some(at)),
        Some((TestOutcome::Healthy(_), at)) => (3, Some(at)),
    };
    volumes.iter().map(|volume| volume.test.as_ref()).min_by_key(rank)?
}

fn snapshot_view(snapshot: &Snapshot) -> SnapshotView {
    let marks = snapshot.wal.iter().flat_map(|wal| &wal.marks);
    let restore_points =
        marks.map(|mark| RestorePointView { rollout: mark.rollout.to_string(), at: mark.at.0 });
    SnapshotView {
        number: snapshot.number,
        at: snapshot.at.0,
        cause: match snapshot.cause {
            Cause::Schedule => "schedule".to_owned(),
            Cause::Request => "request".to_owned(),
            Cause::Deploy(rollout) => format!("before {rollout}"),
            Cause::Restore => "before a restore".to_owned(),
            Cause::Move => "move".to_owned(),
            Cause::Import => "import".to_owned(),
        },
        method: Open::Known(snapshot.method),
        size_bytes: snapshot.bytes,
        pause_ms: snapshot.pause.0,
        target: snapshot.target.to_string(),
        release: snapshot.application.as_ref().map(ToString::to_string),
        wal_until: snapshot.wal.as_ref().map(|_| snapshot.until().0),
        restore_points: restore_points.collect(),
        safe_until: snapshot.safe_until.map(|at| at.0),
        damage: snapshot.damage.clone(),
    }
}

/// The running or last transfer of `volume`.
pub fn transfer_view(volume: &Volume) -> Option<DataTransferView> {
    let transfer = volume.transfer.as_ref()?;
    let stopped_at = if transfer.stage == Stage::Done { transfer.stopped_at } else { None };
    Some(DataTransferView {
        number: transfer.number,
        kind: Open::Known(match transfer.purpose {
            Purpose::Restore(_) => DataTransferKind::Restore,
            Purpose::Move => DataTransferKind::Move,
        }),
        from: transfer.from.name.to_string(),
        to: transfer.to.name.to_string(),
        stage: Open::Known(transfer.stage),
        summary: stage_phrase(volume, transfer),
        ended: !transfer.is_open(),
        cancelable: transfer.stage < Stage::Installing,
        by: transfer.by.to_string(),
        started_at: transfer.started_at.0,
        since: transfer.since.0,
        downtime_ms: stopped_at.map(|at| transfer.since.since(at).0),
        snapshot: transfer.source.map(|(number, _)| number),
        moment: transfer.moment.map(|at| at.0),
        release: transfer.application.as_ref().map(ToString::to_string),
        saved: transfer.saved,
        failure: transfer.failure.as_ref().map(|failure| failure.why.clone()),
    })
}

fn stage_phrase(volume: &Volume, transfer: &Transfer) -> String {
    let from = &transfer.from.name;
    let to = &transfer.to.name;
    let service = &volume.service;
    let is_move = transfer.purpose == Purpose::Move;
    match transfer.stage {
        Stage::Preparing if is_move => format!("copying the data on {from}, while {service} runs"),
        Stage::Preparing => format!("saving the newest WAL on {from}"),
        Stage::Fetching if is_move => format!("downloading the data to {to}"),
        Stage::Fetching => format!("downloading and checking the snapshot on {to}"),
        Stage::Waiting => "waiting for a rollout, a restart or a migration to end".to_owned(),
        Stage::StoppingUsers => format!("stopping {}", volume.deployment.pipeline.owner()),
        Stage::Stopping => format!("stopping {service} on {from}"),
        Stage::Saving if is_move => format!("copying the last changes on {from}"),
        Stage::Saving => format!("saving the present data on {from}"),
        Stage::Completing => format!("downloading the last changes to {to}"),
        Stage::Installing => format!("putting the data in place on {to}"),
        Stage::Starting => format!("starting {service} on {to}"),
        Stage::Done => "done".to_owned(),
        Stage::Failed => {
            format!("failed: {}", transfer.failure.as_ref().map_or("", |failure| &failure.why))
        }
    }
}

/// How safe the data of `deployment` is. None if there is nothing to say.
pub(crate) fn safety_view<T: ReadTables>(
    tables: &T,
    deployment: &DeploymentId,
) -> Result<Option<DataSafetyView>, TablesError> {
    let mut volumes = Volume::of(tables, deployment)?;
    let transferred = volumes.iter().find(|volume| volume.open_transfer().is_some());
    let transfer = transferred.and_then(transfer_view);
    volumes.retain(|volume| volume.is_in_use && !volume.is_exempt);
    if volumes.is_empty() && transfer.is_none() {
        return Ok(None);
    }

    // None sorts first, so one volume without a copy makes the whole deployment lack one.
    let oldest = |moment: fn(&Volume) -> Option<Timestamp>| volumes.iter().map(moment).min()?;
    Ok(Some(DataSafetyView {
        volumes: volumes.len(),
        saved_until: oldest(|volume| newest(volume).map(Snapshot::until)).map(|at| at.0),
        safe_until: oldest(Volume::safe_until).map(|at| at.0),
        has_destination: Destination::load(tables)?.is_some(),
        test: worst_test(&volumes).map(test_view),
        transfer,
    }))
}

/// What the restore `plan` of `volume` would do.
pub fn restore_preview(volume: &Volume, plan: &RestorePlan) -> TransferStartView {
    let mut said = Sentences::about(volume);
    said.warn("given_up", given_up(volume, plan));
    let from = &plan.from.name;
    if plan.saves_present {
        said.note("saved", "the present data is saved first, so you can undo this".to_owned());
    } else {
        let files = "so its present data is not saved, and only its disk has the newer changes";
        said.warn("not_saved", format!("{from} cannot be reached, {files}"));
    }
    said.warn("stops", stops(volume, &plan.to.name, "while the data is replaced"));
    said.add_schema(plan);
    said.add_secrets(plan);
    if !plan.newer_secrets.is_empty() && volume.deployment.pipeline.is_accessory() {
        let names = Vec::from_iter(plan.newer_secrets.iter().map(ToString::to_string)).join(", ");
        let advice = "if the database keeps such a password, set it there again afterward";
        said.warn("newer_secrets", format!("{names} changed after that moment; {advice}"));
    }
    if volume.snapshot(plan.snapshot).is_some_and(|it| it.method == Method::BaseBackup) {
        said.note("unlogged", "tables that are UNLOGGED come back empty".to_owned());
    }

    let undone = plan.undone_migrations.iter().map(|migration| migration.run.to_string());
    let plan = RestorePlanView {
        snapshot: plan.snapshot,
        moment: plan.moment.0,
        given_up_ms: plan.gives_up.0,
        saves_present: plan.saves_present,
        target: plan.to.name.to_string(),
        release: plan.application.as_ref().map(ToString::to_string),
        undone_migrations: undone.collect(),
        revoked_secrets: plan.revoked_secrets.iter().map(ToString::to_string).collect(),
    };
    TransferStartView { consequences: said.all, plan: Some(plan), transfer: None }
}

fn given_up(volume: &Volume, plan: &RestorePlan) -> String {
    let number = plan.snapshot;
    if volume.snapshot(number).is_some_and(|snapshot| snapshot.cause == Cause::Import) {
        return format!("the imported snapshot {number} replaces all present data");
    }
    let time = roughly(plan.gives_up);
    format!("this gives up the changes of the last {time}; the data comes from snapshot {number}")
}

/// What a move of `volume` to the target `to` would do.
pub fn move_preview(volume: &Volume, to: &TargetName) -> TransferStartView {
    let mut said = Sentences::about(volume);
    let from = &volume.home.name;
    let service = &volume.service;
    said.note("copied", format!("the data is copied from {from} to {to} while {service} runs"));
    said.warn("stops", stops(volume, to, "while the last changes are copied"));
    TransferStartView { consequences: said.all, plan: None, transfer: None }
}

fn stops(volume: &Volume, to: &TargetName, during: &str) -> String {
    let pipeline = &volume.deployment.pipeline;
    let service = &volume.service;
    if pipeline.is_accessory() {
        let application = pipeline.owner();
        format!("{application} and {pipeline} stop {during}; {service} then starts on {to}")
    } else {
        let from = &volume.home.name;
        format!("{pipeline} stops on {from} {during}; {service} then starts on {to}")
    }
}

/// Collects the consequences of a transfer.
struct Sentences {
    pipeline: String,
    all: Vec<ConsequenceView>,
}

impl Sentences {
    fn about(volume: &Volume) -> Self {
        Self { pipeline: volume.deployment.pipeline.to_string(), all: Vec::new() }
    }

    fn note(&mut self, code: &str, detail: String) {
        self.add(code, detail, false);
    }

    fn warn(&mut self, code: &str, detail: String) {
        self.add(code, detail, true);
    }

    fn add(&mut self, code: &str, detail: String, destructive: bool) {
        let pipeline = Some(self.pipeline.clone());
        self.all.push(ConsequenceView { code: code.to_owned(), pipeline, destructive, detail });
    }

    fn add_schema(&mut self, plan: &RestorePlan) {
        match (&plan.application, &plan.running) {
            (Some(fitting), Some(running)) if fitting != running => {
                self.warn("other_release", format!("{fitting} fits that data, but {running} runs"));
            }
            (Some(fitting), _) => self.note("release", format!("{fitting} fits that data")),
            (None, _) => {}
        }
        for migration in &plan.undone_migrations {
            let name = &migration.name;
            let run = migration.run;
            let release = &migration.release;
            let detail = format!(
                "that data lacks the migration `{name}` of {release} ({run}), which then counts as \
                 not run"
            );
            self.warn("migration_undone", detail);
        }
    }

    fn add_secrets(&mut self, plan: &RestorePlan) {
        for (secret, version) in &plan.secrets {
            let detail =
                format!("the secret {secret} returns to version {version}, as in the data");
            self.note("secret_returns", detail);
        }
        for secret in &plan.revoked_secrets {
            let detail = format!(
                "the data has a revoked version of the secret {secret}; set the current one in the \
                 database afterward"
            );
            self.warn("secret_revoked", detail);
        }
    }
}

/// Adds the age of the newest snapshot to each consequence about the data on a removed target.
/// `impact` is the view of `consequences`.
pub fn mention_snapshots<T: ReadTables>(
    tables: &T,
    consequences: &[Consequence],
    impact: &mut ImpactView,
    now: Timestamp,
) -> Result<(), TablesError> {
    for (consequence, shown) in consequences.iter().zip(&mut impact.consequences) {
        let Consequence::OnlyCopy { deployment, service, target } = consequence else { continue };
        let mut volumes = Volume::of(tables, deployment)?;
        volumes.retain(|volume| volume.is_in_use && volume.home.name == *target);

        // Services that share directories have one volume, under the name of the first.
        let own = volumes.iter().find(|volume| volume.service == *service);
        let shared = if volumes.len() == 1 { volumes.first() } else { None };
        shown.detail += &match own.or(shared).map(newest) {
            Some(Some(snapshot)) => format!(
                "; its newest snapshot is {} old, and `swell data restore {} -e {} --to TARGET` \
                 brings that back",
                roughly(now.since(snapshot.until())),
                deployment.pipeline,
                deployment.environment
            ),
            Some(None) => "; it has no snapshot".to_owned(),
            None => String::new(),
        };
    }
    Ok(())
}

/// A length of time in at most two units. It is rounded up, so that no loss looks smaller.
fn roughly(time: Millis) -> Millis {
    const MINUTE: u64 = 60_000;
    const HOUR: u64 = 60 * MINUTE;
    const DAY: u64 = 24 * HOUR;
    let unit = match time.0 {
        ..HOUR => 1000,
        HOUR..DAY => MINUTE,
        DAY.. => HOUR,
    };
    Millis(time.0.next_multiple_of(unit))
}
