//! `swell data import` and `export`: data that comes from, or goes to, a file.

use std::{
    fs::File,
    path::{Path, PathBuf},
};

use serde_json::json;

use super::{
    select::{Selected, VolumeArgs},
    transfers::{self, ReplaceArgs},
    wait,
};
use crate::{
    context::Context,
    failure::{Exit, Failure, Result, file_error},
    human,
    new_file::NewFile,
};
use swell_api::data::{CreateRestore, SnapshotView};
use swell_client::api;
use swell_records::data::Method;

/// `swell data import PIPELINE FILE`
#[derive(Debug, clap::Args)]
pub struct ImportArgs {
    #[command(flatten)]
    pub volume: VolumeArgs,
    /// Tar file with one top-level directory for each entry of `data`, as `swell data export`
    /// writes
    pub file: PathBuf,
    #[command(flatten)]
    pub replace: ReplaceArgs,
}

/// `swell data export PIPELINE FILE`
#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    #[command(flatten)]
    pub volume: VolumeArgs,
    /// New file for the tar archive, or for the dump of a service with `backup.command`
    pub file: PathBuf,
    /// Export the snapshot with this number [default: take a new one]
    #[arg(long, value_name = "N")]
    pub snapshot: Option<u64>,
}

/// Uploads the file as a snapshot, and restores that.
pub async fn import(context: &Context, args: ImportArgs) -> Result<Exit> {
    let request = args.replace.request()?;
    let (file, size) = open(&args.file)?;
    let selected = args.volume.find(context).await?;

    context.output.progress(format!("sending {}", human::bytes(size)));
    let upload = api::import_snapshot(&selected.volume);
    let number = selected.client.upload(upload, Some(&file)).await?.view.number;
    context.output.progress(format!("stored {} as snapshot {number}", args.file.display()));

    let request = CreateRestore { snapshot: Some(number), ..request };
    let confirmed =
        transfers::confirm_restore(context, &selected, &request, args.replace.yes).await;
    confirmed.map_err(|failure| {
        let restore = format!("swell data restore {} --snapshot {number}", selected.arguments);
        failure.and_detail(&format!("the file is stored, and `{restore}` puts it in place"))
    })?;
    transfers::carry_out_restore(context, &selected, &request, &args.replace.transfer.follow).await
}

/// Opens a regular file, which can be sent again if a server fails, and returns it with its size.
fn open(path: &Path) -> Result<(File, u64)> {
    let unreadable = |error| file_error("read", path, &error);
    let metadata = path.metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(Failure::usage(format!("`{}` is not a regular file", path.display()))
            .hint("write the data to a file first, as with `tar -cf data.tar DIRECTORY`"));
    }
    Ok((File::open(path).map_err(unreadable)?, metadata.len()))
}

/// Writes a snapshot to a new file, which gets its name once it is complete.
pub async fn export(context: &Context, args: ExportArgs) -> Result<Exit> {
    let selected = args.volume.find(context).await?;
    let written = async {
        let mut out = NewFile::create(&args.file)?;
        let snapshot = match args.snapshot {
            Some(number) => existing(&selected, number).await?,
            None => fresh(context, &selected).await?,
        };
        let request = api::get_snapshot_content(&selected.volume, snapshot.number);
        let size = out.receive(selected.client.download(request).await?, "snapshot").await?;
        out.finish()?;
        Ok((snapshot, size))
    };
    let (snapshot, size) = context.interrupt.cancelable(written).await?;

    let SnapshotView { number, at, method, .. } = snapshot;
    let format = if method == Method::Dump { "dump" } else { "tar" };
    let value = json!({
        "file": args.file.to_string_lossy(), "format": format, "size_bytes": size,
        "snapshot": number, "at": at,
    });
    context.output.result(&value, || {
        let file = args.file.display();
        let size = human::bytes(size);
        let at = human::zoned_date_time(at, &context.zone);
        format!("wrote {file} ({format}, {size}): snapshot {number}, taken {at}\n")
    })?;
    Ok(Exit::Done)
}

async fn existing(selected: &Selected, number: u64) -> Result<SnapshotView> {
    let volume = selected.client.send(api::get_volume(&selected.volume)).await?.view;
    selected.snapshot(&volume, number).cloned()
}

async fn fresh(context: &Context, selected: &Selected) -> Result<SnapshotView> {
    let taken = async {
        let requested = selected.client.send(api::create_snapshot(&selected.volume)).await?;
        let number = requested.view.number;
        context.output.progress(format!("taking snapshot {number} of {}", selected.name()));
        wait::snapshot(context, selected, number, None).await
    };
    let taken = taken.await.map_err(|failure| match &selected.volume.newest {
        Some(SnapshotView { number, .. }) if failure.exit() != Exit::NotAllowed => {
            failure.and_detail(&format!("`--snapshot {number}` exports the newest one"))
        }
        _ => failure,
    })?;
    Ok(taken.view)
}
