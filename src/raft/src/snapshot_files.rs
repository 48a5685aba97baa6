//! Reads and writes the files of a snapshot as one stream of bytes, a chunk at a time.

use std::{io, path::PathBuf};

use futures::{StreamExt as _, stream};
use swell_peers::ByteStream;
use swell_storage::{
    StorageError,
    checkpoint::{Manifest, SnapshotDir},
};
use tokio::{
    fs::File,
    io::{AsyncReadExt as _, BufWriter},
    task::spawn_blocking,
};
use tokio_util::io::{ReaderStream, StreamReader};

/// Bytes that are read or written at once.
const CHUNK_BYTES: usize = 256 << 10;

/// Streams the bytes of all files. The files are opened first, since newer snapshots may replace
/// this one before a slow server has received it.
pub async fn read(snapshot: &SnapshotDir) -> io::Result<ByteStream> {
    let mut files = Vec::new();
    for record in &snapshot.manifest().files {
        files.push(File::open(snapshot.file(&record.name)).await?.take(record.size));
    }
    Ok(stream::iter(files).flat_map(|file| ReaderStream::with_capacity(file, CHUNK_BYTES)).boxed())
}

/// Stores the files in a new directory, syncs them, and verifies their checksums.
pub async fn write(
    folder: PathBuf,
    manifest: Manifest,
    bytes: ByteStream,
) -> io::Result<SnapshotDir> {
    let snapshot = spawn_blocking(move || SnapshotDir::create(&folder, &manifest)).await??;
    let mut bytes = StreamReader::new(bytes);
    for record in &snapshot.manifest().files {
        let mut file = BufWriter::with_capacity(
            CHUNK_BYTES,
            File::create_new(snapshot.file(&record.name)).await?,
        );
        tokio::io::copy_buf(&mut (&mut bytes).take(record.size), &mut file).await?;
        file.get_ref().sync_all().await?;
    }

    let stored = spawn_blocking(move || {
        snapshot.verify().and_then(|()| snapshot.sync_folders()).map(|()| snapshot)
    })
    .await?;
    stored.map_err(|error| match error {
        StorageError::Damaged { path, cause } => {
            let hint = "the leader's snapshot or the receiver's disk is damaged; the leader logs an error if its snapshot is the cause";
            io::Error::new(io::ErrorKind::InvalidData, format!("failed to verify {}: {cause}; {hint}", path.display()))
        }
        error => error.into(),
    })
}

/// Verifies the checksums of a local snapshot, and logs a file that differs. A snapshot that a
/// newer one has replaced does not count as damaged.
pub async fn is_damaged(snapshot: SnapshotDir) -> bool {
    if let Ok(Err(StorageError::Damaged { path, cause })) =
        spawn_blocking(move || snapshot.verify()).await
    {
        let hint = "check this server's disk, and let another voter send its snapshot: `swell cluster transfer-leader`";
        tracing::error!(file = %path.display(), %cause, hint, "snapshot is damaged, no server can catch up from it");
        return true;
    }
    false
}

#[cfg(test)]
mod tests {
    use swell_storage::checkpoint::FileRecord;
    use swell_values::digest::Digest;

    use super::*;

    #[tokio::test]
    async fn snapshot_with_other_bytes_or_a_path_as_a_name_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let cases = [
            ("a", "state", true),
            ("a", "stale", false),
            ("a", "sta", false),
            ("../../a", "state", false),
        ];
        for (number, (name, sent, is_accepted)) in cases.into_iter().enumerate() {
            let files =
                vec![FileRecord { name: name.to_owned(), size: 5, sha256: Digest::of(b"state") }];
            let bytes = stream::iter([Ok(bytes::Bytes::from(sent))]).boxed();
            let written = write(
                dir.path().join(number.to_string()),
                Manifest { format: 1, applied: 1, files },
                bytes,
            )
            .await;
            assert_eq!(written.is_ok(), is_accepted, "{name}: {sent}: {written:?}");
        }
        assert!(!dir.path().join("a").exists());
    }

    #[tokio::test]
    async fn snapshot_with_other_bytes_is_blamed_on_either_server() {
        let dir = tempfile::tempdir().unwrap();
        let files =
            vec![FileRecord { name: "7.sst".to_owned(), size: 5, sha256: Digest::of(b"state") }];
        let bytes = stream::iter([Ok(bytes::Bytes::from("stale"))]).boxed();
        let written =
            write(dir.path().join("received"), Manifest { format: 1, applied: 1, files }, bytes)
                .await;
        let error = written.unwrap_err().to_string();
        assert!(
            ["7.sst", "leader's snapshot", "receiver's disk"]
                .iter()
                .all(|word| error.contains(word)),
            "{error}"
        );
        assert!(!error.contains("join the server again"), "{error}");
    }
}
