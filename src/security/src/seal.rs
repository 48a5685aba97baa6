//! The seal key, which encrypts the secrets in the replicated state. Every server has the key, but
//! it is not part of that state. A target has a key of the same kind for the secrets on its disk.

use std::path::Path;

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey},
    hmac,
};
use parking_lot::Mutex;
use swell_values::digest::Digest;
use zeroize::Zeroizing;

use crate::{error::IdentityError, identity_files, tokens::TokensError};

const FILE: &str = "seal.key";
const HOST_FILE: &str = "host.key";
/// Length of a sealed key: the key, its tag and its nonce.
const SEALED_KEY_BYTES: usize = 32 + 16 + NONCE_LEN;

/// A key of AES-256-GCM.
#[derive(Clone)]
pub struct SealKey(Zeroizing<[u8; 32]>);

impl SealKey {
    pub(crate) fn generate() -> Result<Self, IdentityError> {
        let mut key = Zeroizing::new([0; 32]);
        getrandom::fill(&mut *key).map_err(TokensError::Random)?;
        Ok(Self(key))
    }

    /// Reads what [`to_hex`](Self::to_hex) wrote.
    pub fn from_hex(text: &str) -> Result<Self, IdentityError> {
        let mut key = Zeroizing::new([0; 32]);
        hex::decode_to_slice(text, &mut *key).map_err(|_| IdentityError::SealKey)?;
        Ok(Self(key))
    }

    /// The raw key in hexadecimal, for a joining server or an encrypted backup.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0.as_slice())
    }

    /// Reads the key of the server whose data directory is `data`. Blocking.
    pub fn load(data: &Path) -> Result<Self, IdentityError> {
        Self::from_hex(&identity_files::read(data, FILE)?.ok_or(IdentityError::SealKey)?)
    }

    /// Reads the key of the target whose data directory is `data`. Creates a new key if it is
    /// missing or damaged. Blocking.
    pub fn of_host(data: &Path) -> Result<Self, IdentityError> {
        static MAKING: Mutex<()> = Mutex::new(());
        let _one_at_a_time = MAKING.lock();
        if let Some(key) =
            identity_files::read(data, HOST_FILE)?.and_then(|text| Self::from_hex(&text).ok())
        {
            return Ok(key);
        }
        let key = Self::generate()?;
        identity_files::write(data, HOST_FILE, &Zeroizing::new(key.to_hex()))?;
        Ok(key)
    }

    pub(crate) fn save(&self, data: &Path) -> Result<(), IdentityError> {
        identity_files::write(data, FILE, &Zeroizing::new(self.to_hex()))
    }

    /// Encrypts `secret` so that it opens only for the same `purpose`.
    pub fn seal(&self, purpose: &str, secret: &[u8]) -> Result<Vec<u8>, IdentityError> {
        let mut sealed = secret.to_vec();
        let nonce = self
            .cipher()?
            .seal_in_place_append_tag(Aad::from(purpose), &mut sealed)
            .map_err(|_| IdentityError::SealKey)?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        sealed.extend_from_slice(nonce);
        Ok(sealed)
    }

    /// Decrypts what [`seal`](Self::seal) made. Fails if key, purpose or any byte differs.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, IdentityError> {
        let (sealed, nonce) =
            sealed.split_last_chunk::<NONCE_LEN>().ok_or(IdentityError::SealKey)?;
        let mut buffer = Zeroizing::new(sealed.to_vec());
        let opened = self.cipher()?.open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            Aad::from(purpose),
            buffer.as_mut_slice(),
        );
        Ok(Zeroizing::new(opened.map_err(|_| IdentityError::SealKey)?.to_vec()))
    }

    /// Encrypts `secret` with a fresh key, and prepends that key sealed with this one.
    pub fn seal_envelope(&self, purpose: &str, secret: &[u8]) -> Result<Vec<u8>, IdentityError> {
        let own = Self::generate()?;
        Ok([self.seal(purpose, own.0.as_slice())?, own.seal(purpose, secret)?].concat())
    }

    /// Decrypts what [`seal_envelope`](Self::seal_envelope) made.
    pub fn open_envelope(
        &self,
        purpose: &str,
        envelope: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, IdentityError> {
        let (own, sealed) =
            envelope.split_at_checked(SEALED_KEY_BYTES).ok_or(IdentityError::SealKey)?;
        let own = <[u8; 32]>::try_from(self.open(purpose, own)?.as_slice())
            .map_err(|_| IdentityError::SealKey)?;
        Self(Zeroizing::new(own)).open(purpose, sealed)
    }

    /// Turns the digest of a secret into a keyed digest, so that nobody can test guesses against it
    /// without this key.
    pub fn blind(&self, digest: Digest) -> Digest {
        Digest::of(
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.as_slice()), &digest.0).as_ref(),
        )
    }

    /// Derives 32 bytes that are specific to `purpose` and do not reveal this key.
    pub fn derive(&self, purpose: &str) -> Zeroizing<Vec<u8>> {
        Zeroizing::new(
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.as_slice()), purpose.as_bytes())
                .as_ref()
                .to_vec(),
        )
    }

    fn cipher(&self) -> Result<RandomizedNonceKey, IdentityError> {
        RandomizedNonceKey::new(&AES_256_GCM, self.0.as_slice()).map_err(|_| IdentityError::SealKey)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn envelope_opens_only_whole_and_with_its_key_and_purpose() {
        let data = tempfile::tempdir().unwrap();
        let envelope = SealKey::of_host(data.path()).unwrap().seal_envelope("a", b"value").unwrap();
        let key = SealKey::of_host(data.path()).unwrap();
        let other = SealKey::generate().unwrap();
        assert_eq!(key.open_envelope("a", &envelope).unwrap().as_slice(), b"value");
        assert!(
            key.open_envelope("b", &envelope).is_err()
                && other.open_envelope("a", &envelope).is_err()
        );

        for place in 0..envelope.len() {
            let mut flipped = envelope.clone();
            flipped[place] ^= 1;
            assert!(
                key.open_envelope("a", &flipped).is_err()
                    && key.open_envelope("a", &envelope[..place]).is_err()
            );
        }
        assert_ne!(key.blind(Digest::default()), other.blind(Digest::default()));
    }
}
