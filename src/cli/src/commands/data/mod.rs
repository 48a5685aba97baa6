//! `swell data`: the data of services, its snapshots, and the ways to get it back.
//!
//! - `select`: finds the volume that a command means
//! - `list`: `ls` and `show`
//! - `snapshots`: `snapshot` and `rm`
//! - `transfers`: `restore`, `move` and `cancel`
//! - `files`: `import` and `export`
//! - `open`: runs a command on a copy
//! - `rebind`: `reset` and `confirm`, which copy nothing
//! - `password`: `rotate-password`
//! - `wait`: follows a snapshot or a transfer until it ends
//! - `safety`: what `swell status` and `swell doctor` say about data

mod files;
mod list;
mod open;
mod password;
mod rebind;
pub(super) mod safety;
mod select;
mod snapshots;
mod transfers;
mod wait;

use self::select::VolumeArgs;
pub use self::{
    rebind::{FormerMoveArgs, former_move},
    wait::follow_transfer,
};
use crate::{
    context::Context,
    failure::{Exit, Result},
};

/// Subcommands of `swell data`.
#[derive(Debug, clap::Subcommand)]
pub enum DataCommand {
    /// Lists volumes, each with its newest snapshot and its newest safe copy
    Ls(list::ListArgs),
    /// Shows the snapshots of a volume, and its running or last restore or move
    Show(VolumeArgs),
    /// Takes a snapshot now
    Snapshot(snapshots::SnapshotArgs),
    /// Brings back the data of an earlier moment, or the data of a lost target
    Restore(transfers::RestoreArgs),
    /// Opens a prompt, or runs a command, on a sealed copy of the data of an earlier moment
    Open(open::OpenArgs),
    /// Copies the data to another target while the service runs, and then switches over
    Move(transfers::MoveArgs),
    /// Ends a running restore or move, and keeps the present data
    Cancel(VolumeArgs),
    /// Replaces the data with the content of a tar file
    Import(files::ImportArgs),
    /// Writes the data to a tar file
    Export(files::ExportArgs),
    /// Deletes one snapshot of a volume, or all of them
    Rm(snapshots::RemoveArgs),
    /// Changes the password of a PostgreSQL accessory, and restarts the application with it
    RotatePassword(password::RotatePasswordArgs),
    /// Starts a service without its data, if that is lost
    Reset(rebind::ResetArgs),
    /// Confirms that a target already has a service's current data, and starts the service there
    Confirm(rebind::ConfirmArgs),
}

/// Runs `swell data`.
pub async fn run(context: &Context, command: DataCommand) -> Result<Exit> {
    match command {
        DataCommand::Ls(args) => list::list(context, args).await,
        DataCommand::Show(args) => list::show(context, args).await,
        DataCommand::Snapshot(args) => snapshots::take(context, args).await,
        DataCommand::Restore(args) => transfers::restore(context, args).await,
        DataCommand::Open(args) => open::open(context, args).await,
        DataCommand::Move(args) => transfers::move_data(context, args).await,
        DataCommand::Cancel(args) => transfers::cancel(context, args).await,
        DataCommand::Import(args) => files::import(context, args).await,
        DataCommand::Export(args) => files::export(context, args).await,
        DataCommand::RotatePassword(args) => password::rotate(context, args).await,
        DataCommand::Rm(args) => snapshots::remove(context, args).await,
        DataCommand::Reset(args) => rebind::reset(context, args).await,
        DataCommand::Confirm(args) => rebind::confirm(context, args).await,
    }
}
