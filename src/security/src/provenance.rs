//! Signs in-toto statements in DSSE envelopes with Ed25519, and verifies them.

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use serde_json::json;

use crate::{
    bundle::{ED25519_PREFIX, key_in_pem},
    error::IdentityError,
    seal::SealKey,
};
use swell_values::digest::Digest;

const PAYLOAD_TYPE: &str = "application/vnd.in-toto+json";

/// The largest envelope, in bytes.
pub const ENVELOPE_BYTES_MAX: u64 = 1 << 20;

/// Why an envelope could not be verified.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    #[error("the key is not an Ed25519 public key in PEM format")]
    Key,
    #[error("the provenance is not a DSSE envelope with an in-toto statement")]
    Form,
    #[error("the provenance was changed, or signed with another key")]
    Signature,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    payload_type: String,
    payload: String,
    /// Exactly one signature, which bounds the work of verifying.
    signatures: [Signature; 1],
}

#[derive(Deserialize)]
struct Signature {
    sig: String,
}

/// The cluster's signing key. It is derived from the seal key, so every server and every backup has
/// it.
pub struct SigningKey(Ed25519KeyPair);

impl SigningKey {
    /// Derives the signing key from the seal key.
    pub fn of(seal_key: &SealKey) -> Result<Self, IdentityError> {
        let seed = seal_key.derive("key that signs provenance");
        Ed25519KeyPair::from_seed_unchecked(&seed).map(Self).map_err(|_| IdentityError::SealKey)
    }

    fn public_der(&self) -> Vec<u8> {
        [&ED25519_PREFIX[..], self.0.public_key().as_ref()].concat()
    }

    /// SHA-256 of the public key in DER.
    pub fn id(&self) -> Digest {
        Digest::of(&self.public_der())
    }

    /// The public key, as OpenSSL reads it.
    pub fn public_pem(&self) -> String {
        format!(
            "-----BEGIN PUBLIC KEY-----\n{}\n-----END PUBLIC KEY-----\n",
            STANDARD.encode(self.public_der())
        )
    }

    /// Returns the envelope of `statement`, as one line of JSON.
    pub fn sign(&self, statement: &[u8]) -> String {
        let signature = json!({ "keyid": self.id(), "sig": STANDARD.encode(self.0.sign(&signed_bytes(statement))) });
        format!(
            "{}\n",
            json!({ "payloadType": PAYLOAD_TYPE, "payload": STANDARD.encode(statement), "signatures": [signature] })
        )
    }
}

/// Returns the statement in `envelope`, if the owner of the key signed it.
pub fn open_envelope(envelope: &[u8], public_pem: &[u8]) -> Result<Vec<u8>, EnvelopeError> {
    let key = key_in_pem(public_pem).ok_or(EnvelopeError::Key)?;
    let envelope = serde_json::from_slice::<Envelope>(envelope)
        .ok()
        .filter(|envelope| envelope.payload_type == PAYLOAD_TYPE);
    let Envelope { payload, signatures: [Signature { sig }], .. } =
        envelope.ok_or(EnvelopeError::Form)?;
    let statement = STANDARD.decode(payload).map_err(|_| EnvelopeError::Form)?;
    let signature = STANDARD.decode(sig).map_err(|_| EnvelopeError::Form)?;
    UnparsedPublicKey::new(&ED25519, key)
        .verify(&signed_bytes(&statement), &signature)
        .map_err(|_| EnvelopeError::Signature)?;
    Ok(statement)
}

/// DSSE's pre-authentication encoding.
fn signed_bytes(statement: &[u8]) -> Vec<u8> {
    [
        format!("DSSEv1 {} {PAYLOAD_TYPE} {} ", PAYLOAD_TYPE.len(), statement.len()).as_bytes(),
        statement,
    ]
    .concat()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn provenance_opens_only_unchanged_and_with_the_key_of_its_cluster() {
        let key =
            |digit: &str| SigningKey::of(&SealKey::from_hex(&digit.repeat(64)).unwrap()).unwrap();
        let open = |envelope: &str, digit: &str| {
            open_envelope(envelope.as_bytes(), key(digit).public_pem().as_bytes())
        };
        let envelope = key("1").sign(b"good");
        assert_eq!(open(&envelope, "1").unwrap(), b"good");
        assert_eq!(open(&envelope, "2"), Err(EnvelopeError::Signature));
        assert_eq!(
            open(&envelope.replace(&STANDARD.encode("good"), &STANDARD.encode("evil")), "1"),
            Err(EnvelopeError::Signature)
        );
        assert_eq!(open(&envelope.replace("in-toto", "other"), "1"), Err(EnvelopeError::Form));
        assert_eq!(open_envelope(envelope.as_bytes(), b"no key"), Err(EnvelopeError::Key));
    }
}
