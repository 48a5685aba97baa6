//! Encodes keys and values as bytes. Any change here changes the format on disk, which the golden
//! bytes in the tests detect.
//!
//! A value is the version of its format (one byte, 1), followed by MessagePack with field names. A
//! field with a default can therefore be added without a new version.
//!
//! A key is the concatenation of its parts. Encoded keys sort in the same order as their parts:
//! - A number is the byte 1, followed by eight bytes in big-endian order.
//! - A text is the byte 2, its bytes, and a terminating 0, so a text sorts before every longer text
//!   that begins with it. A 0 within the text is written as 0 and 255. This is unambiguous, because
//!   255 never follows a terminator.
//! - No part begins with a byte above 2, so appending a 3 gives the end of the range of all keys
//!   with that prefix.
//!
//! Every key can be encoded. If storage refused a key, the command would already be in the log, and
//! would stop each server that applies it.

use serde::{Serialize, de::DeserializeOwned};

use swell_records::tables::{Key, KeyPart};

/// The version of the format of values that is written.
pub const FORMAT: u8 = 1;

/// Initial size of the buffer for encoding a value. Most values are smaller.
const VALUE_BYTES_USUAL: usize = 640;

const NUMBER: u8 = 1;
const TEXT: u8 = 2;
const TEXT_END: u8 = 0;
/// The byte that follows a 0 within a text, to distinguish it from the terminator.
const ESCAPED: u8 = 255;
const AFTER_ALL_PARTS: u8 = 3;

/// Why a value cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The value is empty, without even a version byte.
    #[error("the value is empty")]
    Empty,
    /// The value was written by a newer program.
    #[error(
        "the value has format {0}, but this version of swell reads format {FORMAT}; run a newer version"
    )]
    UnknownFormat(u8),
    /// The bytes are not a valid value of this type.
    #[error("the value cannot be decoded: {0}")]
    Undecodable(String),
    /// The value cannot be represented in MessagePack.
    #[error("the value cannot be encoded: {0}")]
    Unencodable(String),
}

/// Encodes `value` with the version of its format.
///
/// # Errors
/// When the value holds something that MessagePack cannot represent.
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, CodecError> {
    let mut bytes = Vec::with_capacity(VALUE_BYTES_USUAL);
    bytes.push(FORMAT);
    rmp_serde::encode::write_named(&mut bytes, value)
        .map_err(|error| CodecError::Unencodable(error.to_string()))?;
    Ok(bytes)
}

/// Decodes a value from `bytes`.
///
/// # Errors
/// When the bytes were not written by [`encode`], or were written by a newer program.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    match bytes.split_first() {
        None => Err(CodecError::Empty),
        Some((&FORMAT, value)) => {
            rmp_serde::from_slice(value).map_err(|error| CodecError::Undecodable(error.to_string()))
        }
        Some((&format, _)) => Err(CodecError::UnknownFormat(format)),
    }
}

/// Encodes `key`, preserving the order of keys.
pub fn encode_key(key: &Key) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(24 * key.0.len());
    for part in &key.0 {
        match part {
            KeyPart::Number(number) => {
                bytes.push(NUMBER);
                bytes.extend(number.to_be_bytes());
            }
            KeyPart::Text(text) => {
                bytes.push(TEXT);
                for &byte in text.as_bytes() {
                    bytes.push(byte);
                    if byte == TEXT_END {
                        bytes.push(ESCAPED);
                    }
                }
                bytes.push(TEXT_END);
            }
        }
    }
    bytes
}

/// The exclusive upper bound of all keys that begin with the parts of `prefix`, which is an encoded
/// key.
pub fn end_of_prefix(mut prefix: Vec<u8>) -> Vec<u8> {
    prefix.push(AFTER_ALL_PARTS);
    prefix
}

#[cfg(test)]
mod tests;
