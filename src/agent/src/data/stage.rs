//! The jobs that download a snapshot, and build its directories beside the present ones.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

use super::{
    contents::check_room,
    directories::{Directories, Directory},
    dump,
    error::{DataError, failed},
    install::replaceable,
    places::{Places, Purpose, remove},
    postgres,
    progress::{Progress, State},
    site::Site,
};
use crate::isolation::data_dirs::make_folder;
use swell_records::data::{Method, Source};
use swell_snapshots::{Objects, stream, tree};
use swell_system::crash;
use swell_values::digest::Digest;

/// Downloads the objects of the stream `root`, which has `bytes` once it is unpacked.
pub(super) fn prefetch(site: &Site, root: Digest, bytes: u64) -> Result<(), DataError> {
    let present = replaceable(site)?;
    let cache = Cache::of(site, &present)?;
    check_room_in(&site.places(), &present, bytes)?;
    stream::for_each_object(&site.key, &cache, root, |digest| {
        site.check_wanted()?;
        if cache.read(digest).is_none() {
            let object = site.objects.get(digest)?;
            site.key.check(digest, &object)?;
            check_room(&cache.folder, object.len() as u64)?;
            fs::write(cache.folder.join(digest.hex()), object)?;
            crash::point("agent::data_prefetching");
        }
        Ok(())
    })?;
    Ok(())
}

/// Builds the directories of `source`, and records that they are complete.
pub(super) fn stage(site: &Site, source: &Source) -> Result<(), DataError> {
    let transfer = site.orders.transfer;
    let transfer = transfer.ok_or_else(|| DataError::other("the restore or move has ended"))?;
    let places = site.places();
    if let Some(progress) = Progress::load(&places)?
        && progress.transfer == transfer
        && matches!(&progress.state, State::Staged { source: staged, .. } if staged == source)
    {
        return Ok(());
    }

    Progress::forget(&places)?;
    places.clear(Purpose::Staged)?;
    let directories = build(site, source, &replaceable(site)?)?;
    for Directory { real, .. } in directories.iter() {
        let synced = fs::File::open(real).and_then(|folder| Ok(nix::unistd::syncfs(folder)?));
        synced.map_err(failed("write", real))?;
    }
    crash::point("agent::data_built");
    let state = State::Staged { source: source.clone(), directories };
    Progress { transfer, state }.save(&places)?;
    crash::point("agent::data_staged");
    Ok(())
}

/// Builds the directories of a clone, with the data of `source` or else empty.
pub(super) fn stage_copy(site: &Site, source: Option<&Source>) -> Result<Directories, DataError> {
    let named = site.named_directories();
    if let Some(source) = source {
        return build(site, source, &named);
    }
    let staged = make_empty(site, &named)?;
    make_nested(site, &staged)?;
    Ok(staged)
}

fn build(site: &Site, source: &Source, present: &Directories) -> Result<Directories, DataError> {
    check_room_in(&site.places(), present, source.bytes)?;
    let staged = make_empty(site, present)?;
    if source.method == Method::Dump {
        make_nested(site, &staged)?;
        dump::load(site, source, &staged)?;
    } else {
        unpack(site, source, &Cache::of(site, present)?, &staged)?;
    }
    crash::point("agent::data_unpacked");
    make_nested(site, &staged)?;
    postgres::recover(site, source, &staged)?;
    Ok(staged)
}

/// Fails early if `bytes` cannot fit. How they are spread over several disks is not known yet.
fn check_room_in(places: &Places, present: &Directories, bytes: u64) -> Result<(), DataError> {
    let near = |directory: &Directory| places.near(&directory.real, Purpose::Staged);
    let mut folders = present.iter().map(near).collect::<Result<Vec<_>, _>>()?;
    folders.dedup();
    match &folders[..] {
        [only] => check_room(only, bytes),
        _ => Ok(()),
    }
}

fn make_empty(site: &Site, present: &Directories) -> Result<Directories, DataError> {
    let mut staged = present.clone();
    for (index, directory) in staged.0.iter_mut().enumerate() {
        let folder = site.places().near(&directory.real, Purpose::Staged)?;
        directory.real = make_folder(&folder.join(index.to_string()), site.owner()?)?;
    }
    Ok(staged)
}

fn unpack(
    site: &Site,
    source: &Source,
    cache: &Cache<'_>,
    staged: &Directories,
) -> Result<(), DataError> {
    let dropped = make_dropped(site, source, staged)?;
    let mut folders = staged.by_name();
    folders.extend(dropped.clone());
    let check = |bytes| {
        site.check_wanted()?;
        crash::point("agent::data_unpacking");
        Ok(staged.iter().try_for_each(|directory| check_room(&directory.real, bytes))?)
    };

    let owners = site.owner()?.map(|_| site.owners()).transpose()?;
    let mut tar = stream::Reader::open(&site.key, cache, source.root)?;
    tree::unpack(&mut tar, &folders, owners, &check)?;
    // The objects after the end of the archive are checked too.
    io::copy(&mut tar, &mut io::sink())?;
    dropped.values().try_for_each(|folder| remove(folder))
}

/// Creates a place for each directory of the snapshot that is no longer part of the volume.
fn make_dropped(
    site: &Site,
    source: &Source,
    staged: &Directories,
) -> Result<BTreeMap<String, PathBuf>, DataError> {
    let Some(first) = staged.iter().next() else { return Ok(BTreeMap::new()) };
    let root = site.context.layout().data(&site.volume.deployment);
    let mut dropped = BTreeMap::new();
    for Directory { name, path, .. } in Directories::named(&root, &source.directories).0 {
        if !staged.iter().any(|kept| kept.name == name || path.starts_with(&kept.path)) {
            let folder = first.real.with_file_name(format!("dropped-{}", dropped.len()));
            dropped.insert(name, make_folder(&folder, None)?);
        }
    }
    Ok(dropped)
}

/// Creates the nested directories that the snapshot lacks, because the cluster will expect all of
/// them. Fails now if a start would refuse one, such as a link.
fn make_nested(site: &Site, staged: &Directories) -> Result<(), DataError> {
    let owner = site.owner()?;
    for path in site.all_paths() {
        for outer in staged.iter() {
            if let Ok(rest) = path.strip_prefix(&outer.path) {
                make_folder(&outer.real.join(rest), owner)?;
            }
        }
    }
    Ok(())
}

/// The servers' objects, and in front of them those that [`prefetch`] has kept.
struct Cache<'c> {
    folder: PathBuf,
    servers: &'c dyn Objects,
}

impl<'c> Cache<'c> {
    fn of(site: &'c Site, present: &Directories) -> Result<Self, DataError> {
        let places = site.places();
        let first: &Path = present.iter().next().map_or(&places.service_data, |it| &it.real);
        Ok(Self { folder: places.near(first, Purpose::Chunks)?, servers: &site.objects })
    }

    /// A crash may have left a part of an object, which counts as none.
    fn read(&self, digest: Digest) -> Option<Vec<u8>> {
        fs::read(self.folder.join(digest.hex())).ok().filter(|bytes| Digest::of(bytes) == digest)
    }
}

impl Objects for Cache<'_> {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        self.servers.missing(digests)
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.servers.put(digest, bytes)
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        self.read(digest).map_or_else(|| self.servers.get(digest), Ok)
    }
}
