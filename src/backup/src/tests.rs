//! Tests with intact, damaged and forged backup files.

use std::{fs, path::PathBuf, sync::Arc};

use crate::{
    Backup, BackupError, Recipients, RecoveryKey, ServerData,
    create::write_events,
    format::{MAGIC, Section, Writer},
};
use swell_artifacts::store::{Embedded, EmbeddedOptions};
use swell_raft::offline::OfflineFolder;
use swell_records::{
    backup::{BackupManifest, RecoveryPoint},
    cluster::Cluster,
    event::{Event, EventKind},
    tables::Table,
};
use swell_storage::{EventStore, dump};
use swell_values::{digest::Digest, event_seq::EventSeq, principal::Principal, subject::Subject};

const RECORD: &[u8] = b"\0\0\0\x01k\0\0\0\x01v";

struct Fixture {
    folder: tempfile::TempDir,
    key: RecoveryKey,
    recipients: Recipients,
}

impl Fixture {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let public = RecoveryKey::generate(&folder.path().join("key")).unwrap();
        Self {
            key: RecoveryKey::read(&folder.path().join("key")).unwrap(),
            recipients: Recipients::read(&[public]).unwrap(),
            folder,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// A backup of one record and one object.
    fn backup(&self, digest: Digest, size: u64, content: &[u8]) -> Vec<u8> {
        let mut file = Vec::new();
        let mut writer =
            Writer::new(&mut file, &self.recipients, &RecoveryPoint::default()).unwrap();
        writer.frame(Section::SealKey, b"seal").unwrap();
        writer.frame(Section::State(Table::Refs), RECORD).unwrap();
        writer.value(Section::Object, &(digest, size)).unwrap();
        writer.frame(Section::Content, content).unwrap();
        writer.totals.objects = 1;
        writer.finish().unwrap();
        file
    }

    fn read(&self, file: &[u8], into: Option<&ServerData>) -> Result<BackupManifest, BackupError> {
        fs::write(self.path("backup"), file).unwrap();
        Backup::open(&self.path("backup"), &self.key)?.read(into)
    }

    fn refusal(&self, file: &[u8]) -> String {
        self.read(file, None).unwrap_err().to_string()
    }
}

#[test]
fn file_that_is_changed_cut_or_extended_anywhere_is_refused() {
    let fixture = Fixture::new();
    let content: Vec<u8> =
        (0..2200_u32).flat_map(|number| Digest::of(&number.to_le_bytes()).0).collect();
    let file = fixture.backup(Digest::of(&content), content.len() as u64, &content);
    fixture.read(&file, None).unwrap();
    for place in [0, 30, 900, 1650, 2500, file.len() / 2, file.len() - 17, file.len() - 1] {
        let mut flipped = file.clone();
        flipped[place] ^= 1;
        assert!(
            fixture.read(&flipped, None).is_err() && fixture.read(&file[..place], None).is_err(),
            "at {place}"
        );
    }
    assert!(fixture.refusal(&[&file[..], b"x"].concat()).contains("damaged"));
    assert!(matches!(Fixture::new().read(&file, None), Err(BackupError::WrongKey)));
}

#[test]
fn file_that_was_forged_with_the_public_key_is_refused_within_bounds() {
    let fixture = Fixture::new();
    let forged = |plain: &[u8]| {
        fixture.refusal(
            &age::encrypt(&fixture.recipients.0[0], &zstd::encode_all(plain, 1).unwrap()).unwrap(),
        )
    };
    let whole =
        age::decrypt(&fixture.key.0, &fixture.backup(Digest::of(b"abc"), 3, b"abc")).unwrap();
    let whole = zstd::decode_all(&whole[..]).unwrap();
    let mut changed = whole.clone();
    changed[whole.windows(RECORD.len()).position(|bytes| bytes == RECORD).unwrap() + 4] ^= 1;

    let endless_header = [&b"age-encryption.org/v1\n-> "[..], &vec![b'a'; 1 << 20]].concat();
    for (said, expected) in [
        (forged(&changed), "do not match its manifest"),
        (forged(&[&whole[..], b"x"].concat()), "data after the manifest"),
        (
            forged(&[&MAGIC[..], b"\x06.point\xff\xff\xff\xff"].concat()),
            "a frame has an invalid size of 4294967295 bytes",
        ),
        (forged(&[&MAGIC[..], b"\x06../etc"].concat()), "does not know"),
        (
            fixture.refusal(&fixture.backup(Digest::of(b"abc"), 3, b"abd")),
            "does not match its digest",
        ),
        (
            fixture.refusal(&fixture.backup(Digest::of(b"abc"), 2, b"abc")),
            "is larger than its recorded size",
        ),
        (fixture.refusal(&endless_header), "`age` encryption header"),
    ] {
        assert!(said.contains(expected), "{said}");
    }
}

#[tokio::test]
async fn comparison_finds_a_byte_that_changed_after_it_was_restored() {
    let fixture = Fixture::new();
    let content = Arc::new(
        Embedded::open(fixture.path("content"), EmbeddedOptions::default()).await.unwrap(),
    );
    let restore = move || {
        let into =
            ServerData { folder: OfflineFolder::open(&fixture.path("data")).unwrap(), content };
        let manifest =
            fixture.read(&fixture.backup(Digest::of(b"abc"), 3, b"abc"), Some(&into)).unwrap();
        into.compare(&manifest).unwrap();
        let state = into.folder.state().current();
        dump::import(&state, Table::Refs, b"\0\0\0\x01k\0\0\0\x01w").unwrap();
        assert!(into.compare(&manifest).unwrap_err().to_string().contains("table refs"));
        assert!(dump::import(&state, Table::Refs, &RECORD[..9]).is_err());
        let huge = fixture.read(&fixture.backup(Digest::of(b"abc"), u64::MAX, b"abc"), Some(&into));
        assert!(matches!(huge, Err(BackupError::Space(_))), "{huge:?}");
    };
    tokio::task::spawn_blocking(restore).await.unwrap();
}

fn event(index: u64, previous: Digest) -> Event {
    Event {
        seq: EventSeq { index, ordinal: 0 },
        at: Default::default(),
        principal: Principal::system("test"),
        subject: Subject::Cluster,
        kind: EventKind::PipelineCreated,
        from: None,
        to: None,
        why: None,
        rejection: None,
        data: Default::default(),
        previous,
    }
}

#[test]
fn events_that_were_archived_after_the_view_was_taken_fail_the_backup() {
    let fixture = Fixture::new();
    let first = event(1, Digest::default());
    let second = event(2, first.chain_hash());
    let third = event(3, second.chain_hash());
    let store = EventStore::open(&fixture.path("events")).unwrap();

    // This server never had the second event.
    store
        .append([&first])
        .and_then(|()| store.skip_to(second.seq))
        .and_then(|()| store.append([&third]))
        .unwrap();
    store.show_up_to(third.seq);

    let write = |events_archived_to: EventSeq| {
        let cluster = Cluster {
            last_event: third.seq,
            event_head: third.chain_hash(),
            events_archived_to,
            ..Cluster::default()
        };
        let mut writer =
            Writer::new(Vec::new(), &fixture.recipients, &RecoveryPoint::default()).unwrap();
        write_events(&mut writer, &store, &cluster)
            .map(|()| (writer.totals.events, writer.totals.event_gaps))
    };

    assert_eq!(write(EventSeq::default()).unwrap(), (2, 1));
    store.forget_up_to(first.seq, || true).unwrap();
    assert!(write(EventSeq::default()).unwrap_err().to_string().contains("try again"));
    assert_eq!(write(first.seq).unwrap(), (1, 1));
}

#[test]
fn events_that_a_restore_would_refuse_fail_the_backup() {
    let fixture = Fixture::new();
    let first = event(1, Digest::default());
    let other = Digest::of(b"another history");
    let second = event(2, first.chain_hash());
    let foreign = event(2, other);
    let store = EventStore::open(&fixture.path("events")).unwrap();
    store.append([&first]).unwrap();

    let write = |last: &Event, event_head| {
        store.discard_after(first.seq).and_then(|()| store.append([last])).unwrap();
        store.show_up_to(last.seq);
        let mut writer =
            Writer::new(Vec::new(), &fixture.recipients, &RecoveryPoint::default()).unwrap();
        write_events(
            &mut writer,
            &store,
            &Cluster { last_event: last.seq, event_head, ..Cluster::default() },
        )
    };

    write(&second, second.chain_hash()).unwrap();
    assert!(matches!(write(&second, other), Err(BackupError::BrokenChain(_))));
    assert!(matches!(write(&foreign, foreign.chain_hash()), Err(BackupError::BrokenChain(_))));
}

#[test]
fn recovery_key_is_never_overwritten_or_taken_for_its_public_half() {
    let fixture = Fixture::new();
    let before = fs::read(fixture.path("key")).unwrap();
    assert!(RecoveryKey::generate(&fixture.path("key")).is_err());
    assert_eq!(fs::read(fixture.path("key")).unwrap(), before);
    assert!(
        RecoveryKey::read(&fixture.path("key.pub")).is_err()
            && Recipients::read(&[fixture.path("key")]).is_err()
    );
}
