//! The files of a destination, whether it is a directory or a bucket. Blocking.

use std::{
    io::{self, ErrorKind},
    path::Path,
};

use swell_artifacts::store::{BucketAddress, BucketFiles, Entry};
use swell_records::data::{BucketAccess, Destination, DestinationSettings};
use swell_security::SealKey;
use swell_values::digest::Digest;
use tokio::runtime::Handle;
use zeroize::Zeroizing;

use super::directory::{Directory, MARKER, unmarked};

const CREDENTIALS: &str = "credentials of the destination";
const CREDENTIALS_BYTES_MAX: usize = 8 << 10;
const ADDRESS_BYTES_MAX: usize = 1024;
/// The depth to which a directory is removed. Ours have less.
const DEPTH_MAX: usize = 4;

/// Where a destination is, with all that is needed to reach it.
#[derive(Clone)]
pub struct Address {
    /// An absolute directory, or `s3://BUCKET/PREFIX`.
    pub location: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    /// The text of a credentials file.
    pub credentials: Option<Zeroizing<String>>,
}

impl Address {
    pub(super) fn of(destination: &Destination, seal_key: &SealKey) -> io::Result<Self> {
        let BucketAccess { endpoint, region, sealed_credentials } =
            destination.bucket.clone().unwrap_or_default();
        let mut credentials = None;
        if destination.bucket.is_some() {
            let text = seal_key.open(CREDENTIALS, &sealed_credentials).map_err(io::Error::other)?;
            credentials = Some(Zeroizing::new(String::from_utf8_lossy(&text).into_owned()));
        }
        Ok(Self { location: destination.location.clone(), endpoint, region, credentials })
    }

    fn access(&self, seal_key: &SealKey) -> io::Result<Option<BucketAccess>> {
        let Some(credentials) = &self.credentials else { return Ok(None) };
        let sealed = seal_key.seal(CREDENTIALS, credentials.as_bytes());
        Ok(Some(BucketAccess {
            endpoint: self.endpoint.clone(),
            region: self.region.clone(),
            sealed_credentials: sealed.map_err(io::Error::other)?,
        }))
    }

    fn is_plain(&self) -> bool {
        let mut parts = [&self.location].into_iter().chain(&self.endpoint).chain(&self.region);
        parts.all(|part| part.len() <= ADDRESS_BYTES_MAX && !part.contains(char::is_control))
            && self.credentials.as_ref().is_none_or(|text| text.len() <= CREDENTIALS_BYTES_MAX)
    }
}

/// An opened destination.
pub(super) struct Place {
    address: Address,
    kind: Kind,
}

enum Kind {
    Directory(Directory),
    Bucket(BucketFiles, Handle),
}

impl Place {
    /// Checks the address, and does not reach for it yet. Must run on a thread of the runtime.
    pub fn open(mut address: Address) -> io::Result<Self> {
        let invalid = |why: &str| io::Error::new(ErrorKind::InvalidInput, why);
        if !address.is_plain() {
            return Err(invalid("a part of its address is too long, or has a control character"));
        }
        address.location.truncate(address.location.trim_end_matches('/').len());

        let Address { location, endpoint, region, credentials } = &address;
        let kind = if let Some(path) = location.strip_prefix("s3://") {
            let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
            let endpoint = endpoint.as_deref();
            let at = BucketAddress { endpoint, region: region.as_deref(), bucket, prefix };
            let credentials =
                credentials.as_ref().ok_or_else(|| invalid("a bucket needs credentials"))?;
            Kind::Bucket(BucketFiles::new(at, credentials)?, Handle::current())
        } else if !Path::new(location).is_absolute() {
            return Err(invalid("it must be an absolute directory, or `s3://BUCKET/PREFIX`"));
        } else if endpoint.is_some() || region.is_some() || credentials.is_some() {
            return Err(invalid("a directory has no endpoint, region or credentials"));
        } else {
            Kind::Directory(Directory::new(location.into()))
        };
        Ok(Self { address, kind })
    }

    pub fn location(&self) -> &str {
        &self.address.location
    }

    /// The settings with which the server whose data directory is `data` records this place.
    pub fn settings(
        &self,
        seal_key: &SealKey,
        recipients: Vec<String>,
        data: &Path,
    ) -> io::Result<DestinationSettings> {
        let is_on_server = match &self.kind {
            Kind::Directory(directory) => directory.is_beside(data)?,
            Kind::Bucket(..) => false,
        };
        let bucket = self.address.access(seal_key)?;
        Ok(DestinationSettings {
            location: self.location().into(),
            bucket,
            recipients,
            is_on_server,
        })
    }

    /// Marks the place for the cluster of `seal_key`, unless another cluster has marked it.
    pub fn claim(&self, seal_key: &SealKey) -> io::Result<()> {
        if let Kind::Directory(directory) = &self.kind {
            directory.create()?;
        }
        if self.marker()?.is_some() {
            self.check_marker(Some(seal_key))?;
        }
        self.put(MARKER, marker_of(seal_key))
    }

    /// Fails unless the place is a destination, and that of the cluster of `seal_key` if given.
    pub fn check_marker(&self, seal_key: Option<&SealKey>) -> io::Result<()> {
        let marker = self.marker()?.ok_or_else(unmarked)?;
        if seal_key.is_some_and(|key| marker != marker_of(key)) {
            let why = "it holds the backups of another cluster; name an empty directory or prefix";
            return Err(io::Error::other(why));
        }
        Ok(())
    }

    fn marker(&self) -> io::Result<Option<Vec<u8>>> {
        match self.get(MARKER, ADDRESS_BYTES_MAX) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    /// Fails if the place is known to have no room for `bytes`.
    pub fn check_room(&self, bytes: u64) -> io::Result<()> {
        match &self.kind {
            Kind::Directory(directory) => directory.check_room(bytes),
            Kind::Bucket(..) => Ok(()),
        }
    }

    /// Writes a file, and reads it back.
    pub fn put(&self, name: &str, bytes: Vec<u8>) -> io::Result<()> {
        match &self.kind {
            Kind::Directory(directory) => directory.put(name, bytes.clone())?,
            Kind::Bucket(files, runtime) => runtime.block_on(files.put(name, bytes.clone()))?,
        }
        // The kind of the error must not say that data is damaged, because the source is intact.
        let read = self.get(name, bytes.len());
        match read.map_err(|error| io::Error::other(format!("failed to read back: {error}")))? {
            read if read == bytes => Ok(()),
            _ => Err(io::Error::other("it returns other bytes than it was given")),
        }
    }

    /// Reads a file. The error is `NotFound` only if the place answers, and lacks the file.
    pub fn get(&self, name: &str, bytes_max: usize) -> io::Result<Vec<u8>> {
        match &self.kind {
            Kind::Directory(directory) => directory.get(name, bytes_max),
            Kind::Bucket(files, runtime) => runtime.block_on(files.get(name, bytes_max)),
        }
    }

    /// Lists the names directly in `folder`.
    pub fn list(&self, folder: &str) -> io::Result<Vec<Entry>> {
        match &self.kind {
            Kind::Directory(directory) => directory.list(folder),
            Kind::Bucket(files, runtime) => runtime.block_on(files.list(folder)),
        }
    }

    /// Removes a file, if it exists.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        match &self.kind {
            Kind::Directory(directory) => directory.remove(name),
            Kind::Bucket(files, runtime) => runtime.block_on(files.remove(name)),
        }
    }

    /// Removes a directory with all that it holds. It stops when `check` fails.
    pub fn remove_all(&self, folder: &str, check: &dyn Fn() -> io::Result<()>) -> io::Result<()> {
        self.remove_below(folder, check, DEPTH_MAX)
    }

    fn remove_below(
        &self,
        folder: &str,
        check: &dyn Fn() -> io::Result<()>,
        depth: usize,
    ) -> io::Result<()> {
        check()?;
        for Entry { name, is_folder } in self.list(folder)? {
            let path = format!("{folder}/{name}");
            if is_folder && depth > 0 {
                self.remove_below(&path, check, depth - 1)?;
            } else {
                self.remove(&path)?;
            }
        }
        match &self.kind {
            Kind::Directory(directory) => directory.remove(folder),
            Kind::Bucket(..) => Ok(()),
        }
    }
}

/// Names the cluster in all of its generations, and reveals nothing of its key.
fn marker_of(seal_key: &SealKey) -> Vec<u8> {
    let cluster = seal_key.blind(Digest::of(MARKER.as_bytes())).hex();
    format!("Groundswell destination 1\ncluster {cluster}\n").into_bytes()
}
