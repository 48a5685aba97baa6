//! A place that keeps objects, and the errors that trying again does not mend.

use std::io;

use swell_values::digest::Digest;

/// Keeps objects under their digests: a content store, the servers as an agent sees them, or a
/// destination. Several threads call it at once.
pub trait Objects: Sync {
    /// Those of `digests` that have to be put. This crate asks for at most 256 at a time.
    fn missing(&self, digests: &[Digest]) -> io::Result<Vec<Digest>>;

    /// Stores an object durably.
    fn put(&self, digest: Digest, bytes: Vec<u8>) -> io::Result<()>;

    /// Reads an object. Fails with [`io::ErrorKind::NotFound`] only if there certainly is none.
    fn get(&self, digest: Digest) -> io::Result<Vec<u8>>;
}

#[derive(Debug, thiserror::Error)]
#[error("the object {} {why}", digest.short())]
struct Damage {
    digest: Digest,
    why: &'static str,
}

/// The error for an object of which no intact copy exists.
pub fn lost(digest: Digest) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, Damage { digest, why: "is missing or damaged" })
}

/// The error for an object that is not what its place in a snapshot calls for.
pub(crate) fn damaged(digest: Digest, why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, Damage { digest, why })
}

/// Whether `error` says that an object is missing, or has the wrong digest, key or form.
pub fn is_damage(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<Damage>())
}
