//! Verifies an unpacked bundle from `cargo xtask dist`. A bundle consists of files, their hashes in
//! `SHA256SUMS`, and an Ed25519 signature of that list. Blocking.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use aws_lc_rs::{
    digest::{Context, SHA256},
    signature::{ED25519, UnparsedPublicKey},
};
use rustls::pki_types::{SubjectPublicKeyInfoDer, pem::PemObject as _};
use swell_system::files::{FileError, failed};
use swell_values::digest::Digest;

/// The bytes that precede the key in the DER encoding of every Ed25519 public key (RFC 8410).
pub(crate) const ED25519_PREFIX: [u8; 12] =
    [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];
const SMALL_FILE_BYTES_MAX: u64 = 1 << 20;

/// Why a bundle is not trusted.
#[derive(Debug, thiserror::Error)]
pub enum BundleError {
    #[error("{} is not an Ed25519 public key in PEM format", .0.display())]
    Key(PathBuf),
    #[error("the bundle was changed, or not signed with the key in {}", .0.display())]
    Signature(PathBuf),
    #[error("{0} in the bundle is not the file that was signed")]
    Changed(String),
    #[error(transparent)]
    File(#[from] FileError),
}

/// The signed hashes of a bundle's files, by name.
pub struct SignedFiles(BTreeMap<String, String>);

impl SignedFiles {
    /// Checks the signature and every listed file of the bundle in `folder`.
    pub fn verify(folder: &Path, public_key: &Path) -> Result<Self, BundleError> {
        let key =
            key_in_pem(&read_small(public_key)?).ok_or(BundleError::Key(public_key.to_owned()))?;
        let sums = read_small(&folder.join("SHA256SUMS"))?;
        let signature = read_small(&folder.join("SHA256SUMS.sig"))?;
        UnparsedPublicKey::new(&ED25519, key)
            .verify(&sums, &signature)
            .map_err(|_| BundleError::Signature(public_key.to_owned()))?;
        let sums = String::from_utf8_lossy(&sums);
        let lines = sums.lines().filter_map(|line| line.split_once("  "));
        let signed = Self(lines.map(|(hash, name)| (name.to_owned(), hash.to_owned())).collect());
        signed.0.keys().try_for_each(|name| signed.check(name, &folder.join(name)))?;
        Ok(signed)
    }

    /// Checks that the file at `path` is the one that was signed as `name`.
    pub fn check(&self, name: &str, path: &Path) -> Result<(), BundleError> {
        let found = digest_of_file(path).map_err(failed("read", path))?.hex();
        if self.0.get(name) == Some(&found) {
            Ok(())
        } else {
            Err(BundleError::Changed(name.to_owned()))
        }
    }
}

/// Extracts the raw bytes of an Ed25519 public key from PEM.
pub(crate) fn key_in_pem(pem: &[u8]) -> Option<Vec<u8>> {
    SubjectPublicKeyInfoDer::from_pem_slice(pem)
        .ok()?
        .strip_prefix(&ED25519_PREFIX[..])
        .map(<[u8]>::to_vec)
}

/// Opens only a regular file, because reading a pipe or a device might never end.
fn open(path: &Path) -> io::Result<File> {
    if fs::metadata(path)?.is_file() {
        File::open(path)
    } else {
        Err(io::Error::other("not a regular file"))
    }
}

fn read_small(path: &Path) -> Result<Vec<u8>, FileError> {
    let mut bytes = Vec::new();
    open(path)
        .and_then(|file| file.take(SMALL_FILE_BYTES_MAX).read_to_end(&mut bytes))
        .map_err(failed("read", path))?;
    Ok(bytes)
}

/// Hashes a regular file.
pub fn digest_of_file(path: &Path) -> io::Result<Digest> {
    let mut file = open(path)?;
    let mut hash = Context::new(&SHA256);
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => {
                return <[u8; 32]>::try_from(hash.finish().as_ref())
                    .map(Digest)
                    .map_err(io::Error::other);
            }
            read => hash.update(&buffer[..read]),
        }
    }
}
