//! `swell data ls` and `swell data show`: volumes and their snapshots.

use serde_json::json;

use super::select::VolumeArgs;
use crate::{
    commands::{LIST_MAX, first_items, or_dash},
    context::Context,
    failure::{Exit, Result},
    human,
    input::parse_optional,
    output::{info, table},
};
use swell_api::{
    data::{
        BackupTestOutcome, BackupTestView, DataTransferView, SnapshotView, VolumeFilter, VolumeView,
    },
    rollout::rehearsal::seconds,
};
use swell_client::{Answer, api};

/// Maximum length of a phrase that comes from a target.
const PHRASE_CHARS_MAX: usize = 200;

/// `swell data ls [PIPELINE]`
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List only the volumes of this pipeline and its accessories
    pub pipeline: Option<String>,
    /// List only the volumes in this environment
    #[arg(long, short = 'e', value_name = "NAME")]
    pub env: Option<String>,
    /// Number of volumes to list
    #[arg(long, short = 'n', default_value_t = LIST_MAX, value_name = "N")]
    pub limit: usize,
}

/// Lists volumes.
pub async fn list(context: &Context, args: ListArgs) -> Result<Exit> {
    let filter = VolumeFilter {
        pipeline: parse_optional(args.pipeline)?,
        environment: parse_optional(args.env)?,
        ..Default::default()
    };
    let client = context.client()?;
    let listed = first_items(context, &client, api::list_volumes(&filter), args.limit).await?;
    let (volumes, items) = Answer::unzip(listed);

    let now = context.now_ms();
    let row = |volume: &VolumeView| {
        let newest = volume.newest.as_ref();
        [
            volume.pipeline.clone(),
            volume.environment.clone(),
            volume.service.clone(),
            volume.target.clone(),
            or_dash(newest.map(|snapshot| human::bytes(snapshot.size_bytes))),
            or_dash(newest.map(|snapshot| snapshot.method.to_string())),
            age(newest.map(SnapshotView::until), now),
            age(volume.safe_until, now),
            or_dash(Some(notes(volume, now).join("; "))),
        ]
    };
    let header = [
        "PIPELINE",
        "ENVIRONMENT",
        "SERVICE",
        "TARGET",
        "SIZE",
        "METHOD",
        "SNAPSHOT",
        "SAFE COPY",
        "NOTES",
    ];
    let nothing = "no volumes; a service with `data` gets one seconds after its first start";
    context
        .output
        .result(&json!({ "items": items }), || table(header, volumes.iter().map(row), nothing))?;
    Ok(Exit::Done)
}

/// Shows one volume with its snapshots.
pub async fn show(context: &Context, args: VolumeArgs) -> Result<Exit> {
    let selected = args.find(context).await?;
    let answer = selected.client.send(api::get_volume(&selected.volume)).await?;
    let volume = &answer.view;
    context.output.result(&answer.value, || {
        let facts = facts(context, volume);
        format!("{facts}\n{}{}", snapshots(context, volume), restore_points(context, volume))
    })?;
    Ok(Exit::Done)
}

/// How long ago a copy's moment was, or `none`.
pub fn age(at: Option<u64>, now: u64) -> String {
    at.map_or_else(|| "none".to_owned(), |at| human::ago(at, now))
}

/// The test of a backup in a phrase, such as `restored and healthy 2d ago, in 41 s`.
pub fn tested(test: &BackupTestView, now: u64) -> String {
    let ago = human::ago(test.at, now);
    let why = test.why.as_deref().unwrap_or_default();
    match test.outcome.known() {
        Some(BackupTestOutcome::Healthy) => {
            format!("restored and healthy {ago}, in {}", seconds(test.took_ms.unwrap_or_default()))
        }
        Some(BackupTestOutcome::Failed) => format!("failed its test {ago}"),
        Some(BackupTestOutcome::Untested) | None => format!("not tested {ago}, because {why}"),
    }
}

/// The test of a volume's backup, and what is unusual about the volume, in phrases.
fn notes(volume: &VolumeView, now: u64) -> Vec<String> {
    let running = volume.transfer.iter().filter(|transfer| !transfer.ended);
    let mut notes = Vec::from_iter(running.map(in_progress));
    notes.extend(standing(volume));
    notes.extend(volume.test.iter().map(|test| format!("backup {}", tested(test, now))));
    notes.extend(volume.trouble.iter().map(|text| human::one_line(text, PHRASE_CHARS_MAX)));
    notes
}

/// Why the volume gets no snapshots. None if it gets them.
fn standing(volume: &VolumeView) -> Option<String> {
    if volume.orphaned {
        Some(format!("its pipeline or environment was removed (--volume {})", volume.id))
    } else if !volume.in_use {
        Some(format!("not in use (--volume {})", volume.id))
    } else if volume.exempt {
        Some("backup = false".to_owned())
    } else {
        None
    }
}

/// A running transfer in a phrase, such as `move to web-2: stopping the service`.
pub fn in_progress(transfer: &DataTransferView) -> String {
    format!("{} to {}: {}", transfer.kind, transfer.to, transfer.summary)
}

fn facts(context: &Context, volume: &VolumeView) -> String {
    let now = context.now_ms();
    let transfer = volume.transfer.as_ref().map(|transfer| {
        let began = human::date_time(transfer.started_at, &context.zone);
        let text = human::one_line(&in_progress(transfer), 2 * PHRASE_CHARS_MAX);
        format!("{text} (begun {began} by {})", transfer.by)
    });
    let zone = &context.zone;
    let mut lines = vec![
        ("volume", volume.id.clone()),
        ("service", format!("{} of {} in {}", volume.service, volume.pipeline, volume.environment)),
        ("directories", volume.directories.join(", ")),
        ("target", volume.target.clone()),
        ("time zone", zone.iana_name().map_or_else(|| human::offset(now, zone), str::to_owned)),
        ("safe copy", age(volume.safe_until, now)),
        ("backup", volume.test.as_ref().map(|test| tested(test, now)).unwrap_or_default()),
        ("note", standing(volume).unwrap_or_default()),
        ("taking", volume.taking.map(|number| format!("snapshot {number}")).unwrap_or_default()),
        ("transfer", transfer.unwrap_or_default()),
    ];
    let trouble = volume.trouble.iter().map(|text| human::one_line(text, 2 * PHRASE_CHARS_MAX));
    lines.extend(trouble.map(|text| ("trouble", text)));
    let said = volume.test.iter().flat_map(|test| test.clone_output.lines());
    lines.extend(said.map(|line| ("its test", human::one_line(line, 2 * PHRASE_CHARS_MAX))));
    info(lines)
}

fn snapshots(context: &Context, volume: &VolumeView) -> String {
    let time = |at| human::date_time(at, &context.zone);
    let row = |snapshot: &SnapshotView| {
        let safe = match (&snapshot.damage, snapshot.safe_until) {
            (Some(_), _) => "damaged".to_owned(),
            (None, None) => "no".to_owned(),
            (None, Some(until)) if until < snapshot.until() => format!("until {}", time(until)),
            (None, Some(_)) => "yes".to_owned(),
        };
        [
            snapshot.number.to_string(),
            time(snapshot.at),
            or_dash(snapshot.wal_until.map(time)),
            snapshot.cause.clone(),
            snapshot.method.to_string(),
            human::bytes(snapshot.size_bytes),
            or_dash((snapshot.pause_ms > 0).then(|| human::duration(snapshot.pause_ms))),
            or_dash(snapshot.release.clone()),
            safe,
        ]
    };
    let header =
        ["SNAPSHOT", "TAKEN", "WAL UNTIL", "CAUSE", "METHOD", "SIZE", "PAUSE", "RELEASE", "SAFE"];
    table(header, volume.snapshots.iter().map(row), "no snapshots")
}

/// The table of restore points, newest first. Empty if there are none.
fn restore_points(context: &Context, volume: &VolumeView) -> String {
    let mut points = Vec::from_iter(volume.snapshots.iter().flat_map(|it| &it.restore_points));
    if points.is_empty() {
        return String::new();
    }
    // While a base backup takes over from the one before it, both have the same restore points.
    points.sort_by_key(|point| std::cmp::Reverse(point.at));
    points.dedup_by(|a, b| a.rollout == b.rollout);
    let rows = points.iter().map(|point| {
        [format!("before {}", point.rollout), human::date_time(point.at, &context.zone)]
    });
    format!("\n{}", table(["RESTORE POINT", "TIME"], rows, ""))
}
