//! The seal key, which every server has and state does not: it encrypts the secrets in state. Knows nothing of what they are.

use std::path::Path;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use zeroize::Zeroizing;

use crate::{error::IdentityError, identity_files, tokens::TokensError};

const FILE: &str = "seal.key";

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

    /// The key itself, for a server that joins or an encrypted backup.
    pub fn to_hex(&self) -> String {
        hex::encode(self.0.as_slice())
    }

    /// Reads the key of the server whose data folder is `data`. Blocking.
    pub fn load(data: &Path) -> Result<Self, IdentityError> {
        Self::from_hex(&identity_files::read(data, FILE)?.ok_or(IdentityError::SealKey)?)
    }

    pub(crate) fn save(&self, data: &Path) -> Result<(), IdentityError> {
        identity_files::write(data, FILE, &Zeroizing::new(self.to_hex()))
    }

    /// Encrypts `secret` so that it opens only for the same `purpose`.
    pub fn seal(&self, purpose: &str, secret: &[u8]) -> Result<Vec<u8>, IdentityError> {
        let mut sealed = secret.to_vec();
        let nonce =
            self.cipher()?.seal_in_place_append_tag(Aad::from(purpose), &mut sealed).map_err(|_| IdentityError::SealKey)?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        sealed.extend_from_slice(nonce);
        Ok(sealed)
    }

    /// Decrypts what [`seal`](Self::seal) made. Fails if key, purpose or any byte differs.
    pub fn open(&self, purpose: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, IdentityError> {
        let (sealed, nonce) = sealed.split_last_chunk::<NONCE_LEN>().ok_or(IdentityError::SealKey)?;
        let mut buffer = Zeroizing::new(sealed.to_vec());
        let opened =
            self.cipher()?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(purpose), buffer.as_mut_slice());
        Ok(Zeroizing::new(opened.map_err(|_| IdentityError::SealKey)?.to_vec()))
    }

    fn cipher(&self) -> Result<RandomizedNonceKey, IdentityError> {
        RandomizedNonceKey::new(&AES_256_GCM, self.0.as_slice()).map_err(|_| IdentityError::SealKey)
    }
}
