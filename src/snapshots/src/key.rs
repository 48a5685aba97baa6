//! The key of a volume, and the format of one object.
//!
//! | Bytes | Content |
//! |---|---|
//! | 8 | `swellda1` |
//! | 16 | identifies the key |
//! | 1 | the [`Kind`] |
//! | 12 | the nonce |
//! | the rest | one frame of Zstandard, encrypted with AES-256-GCM, and the tag |
//!
//! The tag also covers the first 25 bytes. The nonce is an HMAC of those and of the frame, so equal
//! chunks of one volume become equal objects, and different ones never share a nonce. It must not
//! be computed before compression: two versions of zstd may make different frames of one chunk.

use std::io;

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use swell_records::data::VolumeId;
use swell_security::SealKey;
use swell_values::digest::Digest;
use zeroize::Zeroizing;

use crate::objects::{Objects, damaged, lost};

/// The most bytes that one object holds, before compression.
pub const PLAIN_BYTES_MAX: usize = 4 << 20;

/// The size of the largest object. Compression adds a little to bytes that it cannot shorten.
pub const OBJECT_BYTES_MAX: usize = PLAIN_BYTES_MAX + (64 << 10);

const MAGIC: &[u8] = b"swellda1";
const KEY_ID_BYTES: usize = 16;
const COMPRESSION_LEVEL: i32 = 3;

/// What an object holds. A service chooses the bytes of its chunks, so without a kind it could make
/// one that reads as a list.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Kind {
    Chunk = 0,
    StreamRoot = 1,
    StreamPage = 2,
    WalHead = 3,
    WalPage = 4,
}

/// Encrypts the objects of one volume, or of one other purpose.
#[derive(Clone)]
pub struct DataKey(Zeroizing<[u8; 32]>);

impl DataKey {
    /// The key that [`Self::to_bytes`] was called on.
    pub fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// The raw key, for an agent that works on the volume.
    pub fn to_bytes(&self) -> [u8; 32] {
        *self.0
    }

    /// The key of a volume's snapshots and WAL.
    pub fn of_volume(seal: &SealKey, volume: VolumeId) -> Self {
        Self::derived(seal, &format!("data of volume {volume}"))
    }

    /// A key that differs from that of every volume, and of every other purpose.
    pub fn of_purpose(seal: &SealKey, purpose: &str) -> Self {
        Self::derived(seal, &format!("data for {purpose}"))
    }

    fn derived(seal: &SealKey, purpose: &str) -> Self {
        let mut key = Zeroizing::new([0; 32]);
        key.copy_from_slice(&seal.derive(purpose));
        Self(key)
    }

    /// Compresses and encrypts up to [`PLAIN_BYTES_MAX`] bytes. Returns the object and its digest.
    pub fn seal(&self, plain: &[u8]) -> io::Result<(Digest, Vec<u8>)> {
        self.seal_as(Kind::Chunk, plain)
    }

    /// Checks an object that [`Self::seal`] made, and returns the bytes that it holds.
    pub fn open(&self, digest: Digest, object: &[u8]) -> io::Result<Vec<u8>> {
        self.open_as(Kind::Chunk, digest, object.to_vec())
    }

    /// Checks that an object of any kind is intact, and was made with this key.
    pub fn check(&self, digest: Digest, object: &[u8]) -> io::Result<()> {
        let lists = [Kind::StreamRoot, Kind::StreamPage, Kind::WalHead, Kind::WalPage];
        let list = lists.into_iter().find(|kind| object.starts_with(&self.header(*kind)));
        self.open_as(list.unwrap_or(Kind::Chunk), digest, object.to_vec()).map(drop)
    }

    /// The bytes with which all objects of this key begin, and no others.
    pub fn prefix(&self) -> Vec<u8> {
        [MAGIC, &self.subkey("id")[..KEY_ID_BYTES]].concat()
    }

    /// Whether `object` begins as those of this key do. Only opening it shows that it is intact.
    pub fn owns(&self, object: &[u8]) -> bool {
        object.starts_with(&self.prefix())
    }

    /// Makes the sizes of the chunks depend on the key, so that they do not give away known files.
    pub(crate) fn chunker_seed(&self) -> u64 {
        let bytes = self.subkey("chunker");
        u64::from_le_bytes(std::array::from_fn(|place| bytes[place]))
    }

    pub(crate) fn seal_as(&self, kind: Kind, plain: &[u8]) -> io::Result<(Digest, Vec<u8>)> {
        if plain.len() > PLAIN_BYTES_MAX {
            return Err(io::Error::other("an object cannot hold more than 4 MiB"));
        }
        let header = self.header(kind);
        let mut body = zstd::bulk::compress(plain, COMPRESSION_LEVEL)?;
        let nonce = self.nonce(&header, &body);
        let tag = self
            .cipher()?
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(&header),
                &mut body,
            )
            .map_err(|_| io::Error::other("failed to encrypt an object"))?;
        let object = [&header[..], &nonce, &body, tag.as_ref()].concat();
        Ok((Digest::of(&object), object))
    }

    fn open_as(&self, kind: Kind, digest: Digest, mut object: Vec<u8>) -> io::Result<Vec<u8>> {
        if object.len() > OBJECT_BYTES_MAX || Digest::of(&object) != digest {
            return Err(damaged(digest, "does not match its digest"));
        }
        if !self.owns(&object) {
            return Err(damaged(digest, "was not encrypted with this key"));
        }
        let header = self.header(kind);
        if !object.starts_with(&header) {
            return Err(damaged(digest, "is of the wrong kind"));
        }

        let forged = || damaged(digest, "cannot be decrypted");
        let (nonce, body) =
            object[header.len()..].split_first_chunk_mut::<NONCE_LEN>().ok_or_else(forged)?;
        let frame = self
            .cipher()?
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(&header), body)
            .map_err(|_| forged())?;
        zstd::bulk::decompress(frame, PLAIN_BYTES_MAX)
            .map_err(|_| damaged(digest, "cannot be decompressed"))
    }

    /// Reads an object from `objects`, and opens it.
    pub(crate) fn load(
        &self,
        objects: &dyn Objects,
        kind: Kind,
        digest: Digest,
    ) -> io::Result<Vec<u8>> {
        match objects.get(digest) {
            Ok(object) => self.open_as(kind, digest, object),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(lost(digest)),
            Err(error) => Err(error),
        }
    }

    /// Reads a chunk of which a list says that it holds `bytes` bytes.
    pub(crate) fn load_chunk(
        &self,
        objects: &dyn Objects,
        digest: Digest,
        bytes: u64,
    ) -> io::Result<Vec<u8>> {
        let chunk = self.load(objects, Kind::Chunk, digest)?;
        if chunk.len() as u64 != bytes {
            return Err(damaged(digest, "does not have the length that its list states"));
        }
        Ok(chunk)
    }

    /// Seals `plain`, and puts the object into `objects`.
    pub(crate) fn save(
        &self,
        objects: &dyn Objects,
        kind: Kind,
        plain: &[u8],
    ) -> io::Result<Digest> {
        let (digest, object) = self.seal_as(kind, plain)?;
        objects.put(digest, object)?;
        Ok(digest)
    }

    fn header(&self, kind: Kind) -> Vec<u8> {
        let mut header = self.prefix();
        header.push(kind as u8);
        header
    }

    fn nonce(&self, header: &[u8], frame: &[u8]) -> [u8; NONCE_LEN] {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.subkey("nonce"));
        let mut context = hmac::Context::with_key(&key);
        context.update(header);
        context.update(frame);
        let tag = context.sign();
        std::array::from_fn(|place| tag.as_ref()[place])
    }

    fn cipher(&self) -> io::Result<LessSafeKey> {
        let key = UnboundKey::new(&AES_256_GCM, &self.subkey("cipher"));
        key.map(LessSafeKey::new).map_err(|_| io::Error::other("failed to set up AES-256-GCM"))
    }

    fn subkey(&self, purpose: &str) -> Zeroizing<Vec<u8>> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, self.0.as_slice());
        Zeroizing::new(hmac::sign(&key, purpose.as_bytes()).as_ref().to_vec())
    }
}
