//! The format of one object.

use swell_records::data::VolumeId;
use swell_security::SealKey;

use super::*;
use crate::{OBJECT_BYTES_MAX, PLAIN_BYTES_MAX, is_damage, key::Kind};

#[test]
fn equal_chunks_are_equal_objects_only_within_a_volume() {
    let seal = SealKey::from_hex(&"07".repeat(32)).unwrap();
    let sealed = |volume| DataKey::of_volume(&seal, VolumeId(volume)).seal(b"rows").unwrap();
    assert_eq!(sealed(1), sealed(1));
    assert_ne!(sealed(1), sealed(2));

    let (digest, object) = sealed(1);
    for other in [DataKey::of_volume(&seal, VolumeId(2)), DataKey::of_purpose(&seal, "1")] {
        assert!(!other.owns(&object));
        assert!(is_damage(&other.open(digest, &object).unwrap_err()));
    }
}

#[test]
fn different_chunks_and_kinds_have_different_nonces() {
    let nonce = |kind, plain| key().seal_as(kind, plain).unwrap().1[25..37].to_vec();
    assert_ne!(nonce(Kind::Chunk, b"one"), nonce(Kind::Chunk, b"two"));
    assert_ne!(nonce(Kind::Chunk, b"one"), nonce(Kind::StreamRoot, b"one"));
}

#[test]
fn object_opens_only_whole_even_under_a_fitting_digest() {
    let (digest, object) = key().seal(b"rows").unwrap();
    assert_eq!(key().open(digest, &object).unwrap(), b"rows");
    assert!(is_damage(&key().open(Digest::default(), &object).unwrap_err()));

    for place in 0..object.len() {
        let mut flipped = object.clone();
        flipped[place] ^= 1;
        for forged in [&flipped[..], &object[..place]] {
            assert!(is_damage(&key().open(Digest::of(forged), forged).unwrap_err()), "{place}");
        }
    }
}

#[test]
fn largest_chunk_fits_into_an_object_and_is_not_readable_there() {
    let plain = noise(PLAIN_BYTES_MAX + 1);
    assert!(key().seal(&plain).is_err());
    let (digest, object) = key().seal(&plain[1..]).unwrap();
    assert!(object.len() <= OBJECT_BYTES_MAX);
    assert!(!object[..4096].windows(16).any(|window| window == &plain[100..116]));
    assert!(key().open(digest, &object).unwrap() == plain[1..]);
}

/// Snapshots outlive releases. If this fails, earlier ones can no longer be read.
#[test]
fn object_of_the_first_format_can_be_read() {
    let hex = "7377656c6c6461316c66f31bf1400aa616e5dc1c870022a500eceebbf8d581a7fd9b51a59280477bbf\
               de35c5f45d96bbd101febc958d992a9c7327917016349af348";
    let byte = |place| u8::from_str_radix(&hex[2 * place..][..2], 16).unwrap();
    let key = DataKey::of_volume(&SealKey::from_hex(&"07".repeat(32)).unwrap(), VolumeId(1));
    let object: Vec<u8> = (0..hex.len() / 2).map(byte).collect();
    assert_eq!(key.open(Digest::of(&object), &object).unwrap(), b"rows");
}
