//! `swell data snapshot` and `swell data rm`: take and delete snapshots.

use super::{select::VolumeArgs, wait};
use crate::{
    commands::choose,
    context::Context,
    failure::{Exit, Result},
    follow::FollowArgs,
    human,
};
use swell_api::data::{SnapshotRemovalQuery, SnapshotView, VolumeView};
use swell_client::api;

/// `swell data snapshot PIPELINE`
#[derive(Debug, clap::Args)]
pub struct SnapshotArgs {
    #[command(flatten)]
    pub volume: VolumeArgs,
    #[command(flatten)]
    pub follow: FollowArgs,
}

/// `swell data rm PIPELINE`
#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    pub volume: VolumeArgs,
    /// Delete only the snapshot with this number [default: all snapshots]
    #[arg(long, value_name = "N")]
    pub snapshot: Option<u64>,
    /// Reason, recorded in the event log
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// Asks for a snapshot, and waits until it is stored.
pub async fn take(context: &Context, args: SnapshotArgs) -> Result<Exit> {
    let selected = args.volume.find(context).await?;
    let requested = selected.client.send(api::create_snapshot(&selected.volume)).await?;
    let number = requested.view.number;
    let taking = format!("taking snapshot {number} of {}", selected.name());
    if args.follow.detach {
        context.output.result(&requested.value, || taking + "\n")?;
        return Ok(Exit::Done);
    }

    context.output.progress(taking);
    let taken = wait::snapshot(context, &selected, number, args.follow.timeout).await?;
    context.output.result(&taken.value, || {
        let SnapshotView { method, size_bytes, pause_ms, .. } = &taken.view;
        let pause = match pause_ms {
            0 => "no pause".to_owned(),
            _ => format!("paused for {}", human::duration(*pause_ms)),
        };
        format!("took snapshot {number}: {}, {method}, {pause}\n", human::bytes(*size_bytes))
    })?;
    Ok(Exit::Done)
}

/// Says what would be lost, asks, and deletes the snapshots.
pub async fn remove(context: &Context, args: RemoveArgs) -> Result<Exit> {
    let selected = args.volume.find(context).await?;
    let volume = selected.client.send(api::get_volume(&selected.volume)).await?.view;
    let query = SnapshotRemovalQuery { why: args.why };
    let (which, request) = match args.snapshot {
        Some(number) => {
            selected.snapshot(&volume, number)?;
            (format!("snapshot {number}"), api::remove_snapshot(&volume, number, &query))
        }
        None => {
            let count = human::count(volume.snapshots.len() as u64, "snapshot");
            (count, api::remove_snapshots(&volume, &query))
        }
    };

    let object = format!("{which} of {}", selected.name());
    if !args.yes {
        let left = what_is_left(context, &volume, args.snapshot);
        context.output.error_line(format!(
            "about to delete {object}\n  - {left}\n  - the files on {} are not touched",
            volume.target
        ));
    }
    choose::confirm(&format!("delete {object}"), args.yes)?;
    let answer = selected.client.send(request).await?;
    context.output.result(&answer.value, || format!("deleted {object}\n"))?;
    Ok(Exit::Done)
}

/// What can still be restored without the snapshot `removed`, or without all of them.
fn what_is_left(context: &Context, volume: &VolumeView, removed: Option<u64>) -> String {
    let stays = |it: &&SnapshotView| it.damage.is_none() && removed.is_some_and(|n| n != it.number);
    match volume.snapshots.iter().filter(stays).map(SnapshotView::until).max() {
        Some(at) => {
            format!(
                "the newest data that remains is from {}",
                human::zoned_date_time(at, &context.zone)
            )
        }
        None => "no snapshot remains, so this data cannot be restored".to_owned(),
    }
}
