//! Streams and the WAL, which both are lists of chunks.

use std::fs;

use swell_wire::data::WalPiece;

use super::*;
use crate::{is_damage, key::Kind, stream::for_each_object, wal};

#[test]
fn stream_of_any_length_is_read_back() {
    let bytes = noise(30 << 20);
    for length in [0, 1, 300 << 10, 24 << 20, bytes.len()] {
        let objects = InMemory::default();
        let stream = write(&key(), &objects, &bytes[..length]).unwrap();
        assert_eq!(stream.bytes, length as u64);
        assert!(read(&key(), &objects, stream.root).unwrap() == bytes[..length], "{length}");

        let mut listed = BTreeSet::new();
        let visit = |digest| {
            listed.insert(digest);
            Ok(())
        };
        for_each_object(&key(), &objects, stream.root, visit).unwrap();
        assert_eq!(listed, objects.digests());
    }
}

#[test]
fn insertion_at_the_start_stores_few_objects_again() {
    let objects = InMemory::default();
    let bytes = noise(40 << 20);
    write(&key(), &objects, &bytes).unwrap();
    assert!(objects.puts.swap(0, Relaxed) > 20);

    write(&key(), &objects, &[b"inserted", &bytes[..]].concat()).unwrap();
    assert_eq!(objects.puts.load(Relaxed), 3, "the first chunk, the page and the root");
}

#[test]
fn each_lost_or_changed_object_is_damage() {
    let objects = InMemory::default();
    let root = write(&key(), &objects, &noise(3 << 20)).unwrap().root;
    for digest in objects.digests() {
        let intact = objects.objects.lock().remove(&digest).unwrap();
        assert!(is_damage(&read(&key(), &objects, root).unwrap_err()));
        objects.put(digest, key().seal(b"other").unwrap().1).unwrap();
        assert!(is_damage(&read(&key(), &objects, root).unwrap_err()));
        objects.put(digest, intact).unwrap();
    }
}

#[test]
fn writer_cannot_finish_after_it_has_lost_a_batch() {
    let key = key();
    let objects = InMemory::default();
    objects.is_full.store(true, Relaxed);
    let mut writer = Writer::new(&key, &objects);
    let error = writer.write_all(&vec![0; 64 << 20]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert!(!is_damage(&error));

    objects.is_full.store(false, Relaxed);
    assert!(writer.finish().is_err());
}

#[test]
fn chunk_cannot_pose_as_a_list_and_a_list_cannot_lie() {
    let key = key();
    let objects = InMemory::default();
    let save = |kind, plain: &[u8]| key.save(&objects, kind, plain).unwrap();
    let entry = |digest: Digest, bytes: u64| [&digest.0[..], &bytes.to_le_bytes()].concat();
    let chunk = save(Kind::Chunk, b"rows");
    let stream = |root_kind, page: Vec<u8>, bytes| {
        read(&key, &objects, save(root_kind, &entry(save(Kind::StreamPage, &page), bytes)))
    };

    assert_eq!(stream(Kind::StreamRoot, entry(chunk, 4), 4).unwrap(), b"rows");
    for forged in [
        stream(Kind::Chunk, entry(chunk, 4), 4),
        stream(Kind::StreamRoot, entry(chunk, 4), 5),
        stream(Kind::StreamRoot, entry(chunk, 5), 5),
        stream(Kind::StreamRoot, entry(chunk, 4).repeat(2), 8),
    ] {
        assert!(is_damage(&forged.unwrap_err()));
    }
}

/// Stores `bytes` as pieces of `piece_bytes`, from the position `start` on.
fn pieces(objects: &InMemory, start: u64, bytes: &[u8], piece_bytes: usize) -> Vec<WalPiece> {
    let piece = |(place, plain): (usize, &[u8])| WalPiece {
        timeline: 2,
        start: start + (place * piece_bytes) as u64,
        bytes: plain.len() as u32,
        object: key().save(objects, Kind::Chunk, plain).unwrap(),
    };
    bytes.chunks(piece_bytes).enumerate().map(piece).collect()
}

#[test]
fn wal_of_several_pages_becomes_whole_segment_files() {
    let objects = InMemory::default();
    let bytes = noise(3 << 19);
    let all = pieces(&objects, (1 << 32) - (1 << 20), &bytes, 2500);
    let append = |head, some| Some(wal::append(&key(), &objects, head, some).unwrap());
    let head = all.chunks(100).fold(None, append);

    let mut listed = BTreeSet::new();
    let visit = |digest| {
        listed.insert(digest);
        Ok(())
    };
    wal::for_each_object(&key(), &objects, head, visit).unwrap();
    assert_eq!(listed.len(), all.len() + 3, "the pieces, two pages and the head");
    objects.objects.lock().retain(|digest, _| listed.contains(digest));

    let folder = tempfile::tempdir().unwrap();
    wal::write_files(&key(), &objects, head, folder.path(), 1 << 20).unwrap();
    let file = |name| fs::read(folder.path().join(name)).unwrap();
    assert!(file("000000020000000000000FFF") == bytes[..1 << 20]);
    assert!(file("000000020000000100000000") == [&bytes[1 << 20..], &vec![0; 1 << 19]].concat());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 2);
}

#[test]
fn wal_takes_no_gap_and_no_overlap() {
    let objects = InMemory::default();
    let all = pieces(&objects, 0, b"abcdef", 2);
    let head = wal::append(&key(), &objects, None, &all[..1]).unwrap();
    for wrong in [&all[..1], &all[2..]] {
        let error = wal::append(&key(), &objects, Some(head), wrong).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
    }
    assert_eq!(wal::end_of(0, &all), Some(6));
    assert_eq!(wal::end_of(u64::MAX, &[WalPiece { start: u64::MAX, ..all[0].clone() }]), None);
}
