//! The job that puts staged directories in the place of the present ones.

use std::{fs, os::unix::fs::MetadataExt, path::PathBuf};

use super::{
    directories::{Directories, Directory},
    error::DataError,
    places::{Places, Purpose, check_no_mounts_below},
    progress::{Ending, Install, Progress, State, Step},
    site::Site,
    swap::Swap,
    users::wait_until_unused,
};
use crate::{
    context::Context,
    isolation::data_dirs::{Owner, locate, make_folder},
    state::layout::full_name,
};
use swell_records::data::VolumeKey;

/// Records the install of the staged directories, after which [`complete`] carries it out. Does
/// nothing if that has happened. A failure has changed no data.
pub(super) fn begin(site: &Site, are_saved: bool) -> Result<(), DataError> {
    let places = site.places();
    let progress = Progress::load(&places)?;
    let Some(Progress { transfer, state }) =
        progress.filter(|progress| Some(progress.transfer) == site.orders.transfer)
    else {
        return Err(not_staged());
    };
    let State::Staged { directories: staged, .. } = state else { return Ok(()) };

    let present = replaceable(site)?;
    if staged.paths() != present.paths() || !staged.iter().all(|one| one.real.is_dir()) {
        return Err(not_staged());
    }
    site.context.data_use.close(&site.volume, present.paths());
    wait_until_unused(site, &present)?;

    places.clear(Purpose::Old)?;
    let swaps = plan(site, &present, &staged, are_saved)?;
    let paths = site.all_paths();
    Install { paths, swaps, step: Step::Prepare }.record(Step::Prepare, transfer, &places)
}

/// Completes the recorded install, if there is one, and lets processes start on the data again.
///
/// # Errors
/// When the data may be half installed. Nothing can start on it until another call succeeds.
pub(super) fn complete(context: &Context, volume: &VolumeKey) -> Result<Option<Ending>, DataError> {
    let places = Places::of(context, volume);
    let accept = |paths: &[PathBuf]| {
        Ok(context.host.confinement.data.note_installed(&volume.deployment, paths)?)
    };
    let ending = match Progress::load(&places)? {
        Some(Progress { transfer, state: State::Installing(install) }) => {
            Some(install.complete(transfer, &places, &accept)?)
        }
        _ => None,
    };
    context.data_use.open(volume);
    Ok(ending)
}

/// Keeps processes off the data if the last agent may have left it half installed.
pub(super) fn close_if_interrupted(context: &Context, volume: &VolumeKey) {
    match Progress::load(&Places::of(context, volume)) {
        Ok(Some(Progress { state: State::Installing(install), .. })) => {
            context.data_use.close(volume, install.paths);
        }
        Ok(_) => {}
        Err(_) => context.data_use.close(volume, Vec::new()),
    }
}

/// The volume's directories with their real paths, whether they exist or not. Fails if the policy
/// does not grant them, or if they are somebody else's.
pub(super) fn replaceable(site: &Site) -> Result<Directories, DataError> {
    let id = &site.volume.deployment;
    let confinement = &site.context.host.confinement;
    let owner = site.owner()?;
    site.check_granted()?;

    let mut directories = site.named_directories();
    for directory in &mut directories.0 {
        directory.real = locate(&directory.path)?;
        confinement.data.check_replaceable(id, &directory.path)?;
        check_no_mounts_below(&directory.real)?;
        // Below `${data}`, files of another user are this deployment's from another machine.
        if !directory.path.starts_with(confinement.layout.data(id)) {
            check_not_foreign(directory, owner)?;
        }
    }
    if directories.by_name().len() < directories.0.len() {
        return Err(DataError::other(
            "two directories in `data` have the same name in a snapshot; rename one",
        ));
    }
    Ok(directories)
}

/// Refuses the directory of another user, unless it is an unused one of root, such as a new disk.
fn check_not_foreign(directory: &Directory, owner: Option<Owner>) -> Result<(), DataError> {
    let Some(owner) = owner else { return Ok(()) };
    let Ok(found) = directory.real.metadata() else { return Ok(()) };
    let is_empty = fs::read_dir(&directory.real)
        .is_ok_and(|mut all| all.all(|one| one.is_ok_and(|one| one.file_name() == "lost+found")));
    if owner.includes(found.uid()) || found.uid() == 0 && is_empty {
        return Ok(());
    }
    Err(DataError::other(format!(
        "the data directory {} belongs to another user; move it away, or choose another target",
        directory.path.display()
    )))
}

fn plan(
    site: &Site,
    present: &Directories,
    staged: &Directories,
    are_saved: bool,
) -> Result<Vec<Swap>, DataError> {
    let places = site.places();
    let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H%M%S%.3fZ");
    let label = format!("{}~{time}", full_name(&site.volume.deployment));

    let mut swaps = Vec::new();
    for (index, (present, staged)) in present.iter().zip(staged.iter()).enumerate() {
        let real = &present.real;
        if !real.exists() {
            make_folder(real, site.owner()?)?;
        }
        let folder = if are_saved {
            places.near(real, Purpose::Old)?
        } else {
            places.aside(real)?.join(&label)
        };
        let old =
            folder.join(format!("{index}-{}", real.file_name().unwrap_or_default().display()));
        swaps.push(Swap::new(real.clone(), staged.real.clone(), old, !are_saved));
    }
    Ok(swaps)
}

fn not_staged() -> DataError {
    DataError::other("the data that was downloaded to this target is gone; run the command again")
}
