//! The files of one generation in a destination, below `generations/NUMBER/`.
//!
//! | File | Content |
//! |---|---|
//! | `key.age` | the seal key, encrypted for the recipients |
//! | `head` | a [`Head`] |
//! | `volumes/ID` | a *catalog*: the record of a volume, with only what is completely there |
//! | `backups/INDEX` | a [`BackupEntry`] |
//! | `objects/AB/DIGEST` | the encrypted objects that catalogs and backups name |
//!
//! The three in the middle are sealed with the seal key and their own path, so that none can take
//! the place of another. Each is written only after all that it names.

use std::{
    collections::BTreeSet,
    io::{self, ErrorKind, Read as _, Write as _},
    sync::Arc,
};

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use swell_records::{
    backup::RecoveryPoint,
    data::{Volume, VolumeId},
};
use swell_security::SealKey;
use swell_snapshots::{DataKey, OBJECT_BYTES_MAX, Objects, is_damage, lost, parallel, stream};
use swell_storage::codec;
use swell_values::{digest::Digest, units::Timestamp};
use zeroize::Zeroizing;

use super::{machine::MachineFiles, place::Place};
use crate::{
    error::{BackupError, Result},
    keys::{Recipients, RecoveryKey},
};

const GENERATIONS: &str = "generations";
const SEALED_BYTES_MAX: usize = 16 << 20;
const WRAPPED_KEY_BYTES_MAX: usize = 64 << 10;

/// Says when a generation was written, and which catalogs it must have.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub began_at: Timestamp,
    /// The leader renews it for as long as it runs.
    pub alive_at: Timestamp,
    /// The generations from which this one was restored, nearest first.
    pub ancestors: Vec<u64>,
    /// Whether it has had everything at some time, so that it needs no ancestor.
    pub is_complete: bool,
    /// The volumes whose catalogs are there, so that the loss of one is noticed.
    #[serde(default)]
    pub catalogs: BTreeSet<VolumeId>,
}

/// One backup of the cluster. Its streams are encrypted with [`Generation::backup_key`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct BackupEntry {
    pub at: Timestamp,
    pub point: RecoveryPoint,
    /// The root of a stream with the frames of a backup, without any object.
    pub state: Digest,
    /// The root of a stream with the list of its [`Content`].
    pub contents: Digest,
    pub content_bytes: u64,
    pub missing_objects: u64,
    pub machine: MachineFiles,
}

/// An artifact, a layer or a bundle. It is a stream of its own, which all backups share.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Content {
    /// Its name in the content store.
    pub digest: Digest,
    pub stream_root: Digest,
    pub bytes: u64,
    /// All objects of the stream, so that the sweep need not read its lists.
    pub objects: Vec<Digest>,
}

/// The numbers of the generations in `place`, newest first.
pub(super) fn numbers_in(place: &Place) -> io::Result<Vec<u64>> {
    numbered(place, GENERATIONS)
}

fn numbered(place: &Place, folder: &str) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in place.list(folder)? {
        let number = entry.name.parse::<u64>().ok();
        numbers.extend(number.filter(|number| number.to_string() == entry.name));
    }
    numbers.sort_unstable_by(|one, other| other.cmp(one));
    Ok(numbers)
}

/// Opens the seal key that the generation `number` has stored.
pub(super) fn unwrap_key(place: &Place, number: u64, key: &RecoveryKey) -> Result<SealKey> {
    let wrapped = place.get(&format!("{GENERATIONS}/{number}/key.age"), WRAPPED_KEY_BYTES_MAX)?;
    let mut text = Zeroizing::new(String::with_capacity(WRAPPED_KEY_BYTES_MAX));
    key.decrypt(&wrapped[..])?.read_to_string(&mut text)?;
    SealKey::from_hex(&text).map_err(|error| BackupError::Damaged(error.to_string()))
}

/// Whether a read found the destination in order, but the file missing or spoiled.
pub(super) fn is_spoiled(error: &io::Error) -> bool {
    is_damage(error) || matches!(error.kind(), ErrorKind::NotFound | ErrorKind::InvalidData)
}

/// Turns the error for a missing or spoiled file into None.
pub(super) fn if_intact<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if is_spoiled(&error) => Ok(None),
        read => read.map(Some),
    }
}

/// One generation in a destination.
#[derive(Clone)]
pub(super) struct Generation {
    pub place: Arc<Place>,
    pub number: u64,
    pub seal_key: SealKey,
}

impl Generation {
    /// Another generation of the same cluster.
    pub fn beside(&self, number: u64) -> Self {
        Self { number, ..self.clone() }
    }

    pub fn folder(&self) -> String {
        format!("{GENERATIONS}/{}", self.number)
    }

    pub fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder())
    }

    pub fn backup_key(&self) -> DataKey {
        DataKey::of_purpose(&self.seal_key, "backups of the cluster")
    }

    pub fn wrap_key(&self, recipients: &Recipients) -> io::Result<()> {
        let mut out = recipients.encrypt(Vec::new())?;
        out.write_all(Zeroizing::new(self.seal_key.to_hex()).as_bytes())?;
        self.place.put(&self.path("key.age"), out.finish()?)
    }

    fn write_sealed(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let path = self.path(name);
        let plain = Zeroizing::new(codec::encode(value).map_err(io::Error::other)?);
        let sealed = self.seal_key.seal_envelope(&path, &plain).map_err(io::Error::other)?;
        if sealed.len() > SEALED_BYTES_MAX {
            return Err(io::Error::other(format!("{path} is too large to be read back")));
        }
        self.place.put(&path, sealed)
    }

    fn read_sealed<T: DeserializeOwned>(&self, name: &str) -> io::Result<T> {
        let path = self.path(name);
        let sealed = self.place.get(&path, SEALED_BYTES_MAX)?;
        let spoiled = |_| io::Error::new(ErrorKind::InvalidData, format!("{path} is damaged"));
        let plain = self.seal_key.open_envelope(&path, &sealed).map_err(spoiled)?;
        codec::decode(&plain).map_err(io::Error::other)
    }

    pub fn head(&self) -> io::Result<Head> {
        self.read_sealed("head")
    }

    pub fn write_head(&self, head: &Head) -> io::Result<()> {
        self.write_sealed("head", head)
    }

    /// The volumes that have catalogs.
    pub fn volumes(&self) -> io::Result<Vec<VolumeId>> {
        let entries = self.place.list(&self.path("volumes"))?;
        Ok(entries.iter().filter_map(|entry| entry.name.parse().ok()).collect())
    }

    pub fn catalog(&self, id: VolumeId) -> io::Result<Volume> {
        self.read_sealed(&format!("volumes/{id}"))
    }

    /// Writes the catalog of a volume, or with None removes it.
    pub fn write_catalog(&self, id: VolumeId, catalog: Option<&Volume>) -> io::Result<()> {
        let name = format!("volumes/{id}");
        match catalog {
            Some(catalog) => self.write_sealed(&name, catalog),
            None => self.place.remove(&self.path(&name)),
        }
    }

    /// The log indexes of the backups, newest first.
    pub fn backups(&self) -> io::Result<Vec<u64>> {
        numbered(&self.place, &self.path("backups"))
    }

    pub fn backup(&self, index: u64) -> io::Result<BackupEntry> {
        self.read_sealed(&format!("backups/{index}"))
    }

    pub fn write_backup(&self, entry: &BackupEntry) -> io::Result<()> {
        self.write_sealed(&format!("backups/{}", entry.point.index), entry)
    }

    pub fn remove_backup(&self, index: u64) -> io::Result<()> {
        self.place.remove(&self.path(&format!("backups/{index}")))
    }

    pub fn contents_of(&self, entry: &BackupEntry) -> io::Result<Vec<Content>> {
        let key = self.backup_key();
        let mut bytes = Vec::new();
        stream::Reader::open(&key, self, entry.contents)?.read_to_end(&mut bytes)?;
        codec::decode(&bytes).map_err(io::Error::other)
    }

    /// Calls `visit` with each object that a backup needs.
    pub fn for_each_object_of(
        &self,
        entry: &BackupEntry,
        mut visit: impl FnMut(Digest) -> io::Result<()>,
    ) -> io::Result<()> {
        let key = self.backup_key();
        stream::for_each_object(&key, self, entry.contents, &mut visit)?;
        for content in self.contents_of(entry)? {
            content.objects.into_iter().try_for_each(&mut visit)?;
        }
        stream::for_each_object(&key, self, entry.state, visit)
    }

    fn object_path(&self, digest: Digest) -> String {
        let hex = digest.hex();
        self.path(&format!("objects/{}/{hex}", &hex[..2]))
    }
}

impl Objects for Generation {
    /// Reads the objects, so that a damaged one counts as missing.
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        let lacking = parallel::map(digests.to_vec(), parallel::TRANSFERS, |digest| {
            Ok(if_intact(self.get(digest))?.is_none().then_some(digest))
        })?;
        Ok(lacking.into_iter().flatten().collect())
    }

    /// Only objects leave the disk's reserve alone. Catalogs need it, because they must change
    /// before anything can be deleted.
    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.place.check_room(bytes.len() as u64)?;
        self.place.put(&self.object_path(digest), bytes)
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        let found = if_intact(self.place.get(&self.object_path(digest), OBJECT_BYTES_MAX))?;
        found.filter(|bytes| Digest::of(bytes) == digest).ok_or_else(|| lost(digest))
    }
}

/// A generation, with those from which it descends. It writes only to the first.
pub(super) struct Lineage {
    pub own: Generation,
    pub ancestors: Vec<u64>,
}

impl Objects for Lineage {
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>> {
        self.own.missing(digests)
    }

    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()> {
        self.own.put(digest, bytes)
    }

    fn get(&self, digest: Digest) -> io::Result<Vec<u8>> {
        for number in [&self.own.number].into_iter().chain(&self.ancestors) {
            if let Some(bytes) = if_intact(self.own.beside(*number).get(digest))? {
                return Ok(bytes);
            }
        }
        Err(lost(digest))
    }
}
